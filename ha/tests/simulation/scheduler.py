"""Run threads one at a time on a simulated clock, in an order that depends only on a seed.

Each task has a real thread, and the threads pass a baton. A task keeps it until it blocks. The clock then jumps to the
next event, so idle time costs nothing.
"""

from __future__ import annotations

import heapq
import threading
import traceback
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from random import Random
from typing import Any, ClassVar

START = 10_000.0
"""The clock's first value. The agent uses 0 to mean "long ago"."""
JITTER_S = 0.002
"""The longest delay with which a runnable task gets the CPU on an idle node."""
MAX_STEPS = 400_000


class Violation(BaseException):
    """A check has failed. This is no Exception, so that the agent's handlers cannot swallow it."""

    def __init__(self, check: str, detail: str) -> None:
        super().__init__(f"{check}: {detail}")
        self.check = check


class Ended(BaseException):
    """Unwinds the tasks that are still blocked when a schedule ends."""


@dataclass(eq=False)
class Process:
    """Tasks that are paused and killed together. lag_s: how long each may wait for a CPU."""

    name: str
    node: Any = None
    is_alive: bool = True
    is_paused: bool = False
    lag_s: float = 0.0
    watch: Callable[[], None] = lambda: None
    """Called whenever one of the tasks blocks or ends."""
    deferred: list[tuple[Task, int]] = field(default_factory=list)


@dataclass(eq=False)
class Task:
    """A simulated thread. `turn` counts how often it has run, which invalidates its other pending wake-ups."""

    process: Process
    name: str
    run: Callable[[], object]
    turn: int = 0
    worker: Worker | None = None
    holds_vote_lock: bool = False


class Worker:
    """A real thread that runs one task after another."""

    def __init__(self, scheduler: Scheduler) -> None:
        self.task: Task | None = None
        self.baton = threading.Lock()
        self.baton.acquire()
        self.thread = threading.Thread(target=scheduler.work, args=(self,), daemon=True)
        self.thread.start()


class Scheduler:
    """The clock and the event queue of one schedule."""

    active: ClassVar[Scheduler]

    def __init__(self, seed: int) -> None:
        Scheduler.active = self
        self.random = Random(seed)
        self.now = START
        self.outside = Process("world")
        self.task = self._no_task = Task(self.outside, "callback", lambda: None)
        self.trace: list[tuple[float, str, str]] = []
        self.violation: Violation | None = None
        self.steps = 0
        self._queue: list[tuple[float, int, Any, int]] = []
        self._order = count()
        self._workers: list[Worker] = []
        self._idle: list[Worker] = []
        self._is_over = self._is_unwinding = False
        self._over = threading.Lock()

    def note(self, source: str, text: str) -> None:
        """Add a line to the trace."""
        if not self._is_over:
            self.trace.append((self.now - START, source, text))

    def fail(self, violation: Violation) -> None:
        """End the schedule, unless it has ended already."""
        if not self._is_over:
            self.note("VIOLATION", str(violation))
            self.violation, self._is_over = violation, True

    def call_in(self, delay_s: float, callback: Callable[[], object]) -> None:
        """Run a callback that never blocks."""
        heapq.heappush(self._queue, (self.now + delay_s, next(self._order), callback, -1))

    def spawn(self, process: Process, name: str, run: Callable[[], object], delay_s: float = 0.0) -> Task:
        """Start a task."""
        task = Task(process, name, run)
        self.wake(task, delay_s)
        return task

    def wake(self, task: Task, delay_s: float = 0.0) -> None:
        """Let a blocked task continue, as soon after the delay as it gets a CPU."""
        at = self.now + delay_s + self.random.random() * (JITTER_S + task.process.lag_s)
        heapq.heappush(self._queue, (at, next(self._order), task, task.turn))

    def resume(self, process: Process) -> None:
        """Continue a paused process."""
        deferred, process.deferred, process.is_paused = process.deferred, [], False
        for task, turn in deferred:
            if task.turn == turn:
                self.wake(task)

    def block(self, timeout_s: float | None) -> None:
        """Suspend the running task until `wake` or the timeout."""
        if self._is_unwinding:
            raise Ended
        task, worker = self.task, self.task.worker
        assert worker is not None, "a callback must not block"
        task.process.watch()
        if timeout_s is not None:
            self.wake(task, timeout_s)
        self._pass_baton(worker)
        if self._is_unwinding:
            raise Ended

    def wait(self, waiters: list[Task], is_done: Callable[[], object], timeout_s: float | None) -> bool:
        """Block until `is_done` or the timeout, and return whether it is done. `notify(waiters)` makes it check."""
        task, deadline = self.task, None if timeout_s is None else self.now + timeout_s
        while not is_done():
            if deadline is not None and self.now >= deadline:
                return False
            waiters.append(task)
            self.block(None if deadline is None else deadline - self.now)
            waiters.remove(task)
        return True

    def notify(self, waiters: list[Task]) -> None:
        """Wake all tasks that wait in this list."""
        for task in waiters:
            self.wake(task)

    def poll(self, is_done: Callable[[], object], timeout_s: float, every_s: float = 0.05) -> bool:
        """Check `is_done` periodically until the timeout, and return whether it is done."""
        deadline = self.now + timeout_s
        while not is_done():
            if self.now >= deadline:
                return False
            self.block(min(every_s, deadline - self.now))
        return True

    def run(self, main: Callable[[], object]) -> None:
        """Run `main` as a task, until it returns or a check fails. Then end all threads."""

        def until_done() -> None:
            main()
            self._is_over = True

        self._over.acquire()
        self.spawn(self.outside, "scenario", until_done)
        self._pass_baton(None)
        self._over.acquire()
        self._is_unwinding = True
        for worker in self._workers:
            self.task = worker.task or self._no_task
            worker.baton.release()
            worker.thread.join()

    def work(self, worker: Worker) -> None:
        """Run the tasks that this worker is given. This is the body of its thread."""
        worker.baton.acquire()
        while not self._is_unwinding:
            assert worker.task is not None
            self._guarded(worker.task.run)
            if not self._is_unwinding:
                worker.task.process.watch()
                worker.task.turn += 1
                self._idle.append(worker)
                self._pass_baton(worker)

    def _guarded(self, run: Callable[[], object]) -> None:
        try:
            run()
        except Ended:
            return
        except Violation as violation:
            self.fail(violation)
        except Exception:  # noqa: BLE001
            where = f"{self.task.process.name}, thread {self.task.name}"
            self.fail(Violation("uncaught exception", f"{where}\n{traceback.format_exc()}"))

    def _pass_baton(self, mine: Worker | None) -> None:
        task = self._next_task()
        if task is None:
            self._over.release()
        else:
            if task.worker is None:
                if not self._idle:
                    self._workers.append(Worker(self))
                    self._idle.append(self._workers[-1])
                task.worker = self._idle.pop()
                task.worker.task = task
            self.task = task
            if task.worker is mine:
                return
            task.worker.baton.release()
        if mine is not None:
            mine.baton.acquire()

    def _next_task(self) -> Task | None:
        """Run the callbacks that are due, and return the next task to run; None when the schedule is over."""
        self.task = self._no_task
        while not self._is_over:
            self.now, _, item, turn = heapq.heappop(self._queue)
            if turn < 0:
                self._guarded(item)
            elif turn != item.turn or not item.process.is_alive:
                continue
            elif item.process.is_paused:
                item.process.deferred.append((item, turn))
            elif self.steps > MAX_STEPS:
                self.fail(Violation("busy loop", f"{item.process.name}, thread {item.name}"))
            else:
                item.turn += 1
                self.steps += 1
                return item
        return None
