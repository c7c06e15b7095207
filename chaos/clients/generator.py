"""Open-loop load generator: one thread starts operations on fixed schedules that slow responses cannot delay.

When the clients run on the runner's machine, the generator gets its own process. In the runner's process, any thread
that waits for a CPU while it holds the GIL would delay the clients.

The runner is the process that runs the experiment. A history is the log of all events of one run.
"""

from __future__ import annotations

import asyncio
import gc
import math
import signal
import threading
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from multiprocessing import get_context
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Literal

from kube_flask.chaos.clients.scheduling import (
    prefer_this_process,
    prefer_thread,
    prefer_threads,
    release_threads,
)
from kube_flask.chaos.events import Attempt, Operation, Read
from kube_flask.chaos.history import History
from kube_flask.chaos.observers.recorder import DEADLINE
from kube_flask.chaos.target import TargetError

PRIORITY_REFRESH_S = 0.5
SLOW_DOWN_AFTER_S = 5.0
"""After this long with only timeouts, a workload slows down to one attempt a second.

Each abandoned attempt leaves a pending login on the server. At the full rate, a busy machine would never catch up.
"""


@dataclass(frozen=True, slots=True)
class Task:
    """One operation the generator is to start."""

    value: str
    what: Literal["write", "read"]
    session: str
    start: Callable[[], Coroutine[Any, Any, Attempt]]
    fresh: bool = False
    """For reads: whether the endpoint guarantees that the session sees its own acknowledged writes."""
    suffix: str = ""
    """For a follow-up: what the history appends to the workload's name."""
    delay_s: float = 0.0
    """For a follow-up: the pause before it starts."""


class Workload:
    """A stream of operations on a fixed schedule. All methods are called in the generator's one thread."""

    name: str
    """The name in the history; unique among the workloads of a run."""
    rate: float
    """Operations per second."""
    timeout_s: float
    """The maximum duration of an attempt."""

    def task(self, run: str, number: int) -> Task | None:
        """Return operation `number`, or None if there is nothing to do yet (for example, no write to read back).

        Every written value starts with `<run>-` and is unique within the run.
        """
        raise NotImplementedError

    def done(self, task: Task, attempt: Attempt) -> None:
        """Handle a finished attempt, so that its session can be reused and readers know what was acknowledged."""

    def follow_up(self, task: Task, attempt: Attempt) -> Task | None:
        """Return what the client does next because of a finished attempt or follow-up, such as a retry."""
        return None

    async def prepare(self) -> None:
        """Do background work, such as opening connections. Called at the start and after every attempt.

        The schedule starts when the first call returns, or after `timeout_s`.
        """

    def close(self) -> None:
        """Close all connections. No attempt is in flight any more."""


async def wait_for_fd(fd: int, to: Literal["read", "write"], deadline: float) -> None:
    """Wait until a file descriptor is readable or writable. Raises TimeoutError at the deadline.

    asyncio handles I/O events before expired timers. A response that arrived while the event loop was delayed therefore
    counts as on time.
    """
    loop = asyncio.get_running_loop()
    result: asyncio.Future[bool] = loop.create_future()

    def end(in_time: bool) -> None:
        if not result.done():
            result.set_result(in_time)

    add, remove = (
        (loop.add_reader, loop.remove_reader) if to == "read" else (loop.add_writer, loop.remove_writer)
    )
    add(fd, end, True)
    timer = loop.call_at(deadline, end, False)
    try:
        if not await result:
            raise TimeoutError("no answer in time")
    finally:
        timer.cancel()
        remove(fd)


async def in_thread(call: Callable[[], Attempt], deadline: float, late: Attempt) -> Attempt:
    """Run `call` in a thread and return its result, or `late` at the deadline. Exceptions propagate.

    Every call gets a new thread. In a thread pool, the wait for a free thread would count as the database's latency.
    """
    ended: Future[Attempt] = Future()
    ended.set_running_or_notify_cancel()

    def work() -> None:
        # Otherwise this thread can be preempted while it holds the GIL, which also stalls the event loop.
        prefer_thread()
        try:
            ended.set_result(call())
        except Exception as error:  # noqa: BLE001  raised again in the loop
            ended.set_exception(error)

    threading.Thread(target=work, name="attempt", daemon=True).start()
    try:
        async with asyncio.timeout_at(deadline):
            return await asyncio.wrap_future(ended)
    except TimeoutError:
        return late


class Generator:
    """Runs all workloads from `__enter__` to `__exit__` and appends each operation to the history.

    A workload of rate r starts an operation every 1/r seconds, without waiting for earlier ones. It slows down to one a
    second while all its attempts time out. `__exit__` waits for operations in flight, at most their `timeout_s`.

    An error from the system under test is recorded as an outcome. An exception in the generator itself stops the
    schedule and is raised by `counts` and `__exit__`.
    """

    def __init__(self, workloads: Sequence[Workload], history: History, run: str) -> None:
        names = [workload.name for workload in workloads]
        if len(set(names)) != len(names):
            raise ValueError(f"workload names must be unique, but got: {', '.join(sorted(names))}")
        self._workloads, self._history, self._run = workloads, history, run
        self.rates = {workload.name: workload.rate for workload in workloads}
        """Operations per second, by workload."""
        self._counts = dict.fromkeys(names, 0)
        self._timing_out_since: dict[str, float] = {}
        """By workload: the time since which every attempt has timed out."""
        self._attempts: set[asyncio.Task[None]] = set()
        self._background: set[asyncio.Task[None]] = set()
        """The schedule tasks and the running `Workload.prepare` calls."""
        self._stop = asyncio.Event()
        self._error: BaseException | None = None

    def counts(self) -> Mapping[str, int]:
        """Return the number of acknowledged operations by workload. Thread-safe."""
        if self._error is not None:
            raise self._error
        return dict(self._counts)

    def __enter__(self) -> Generator:
        # Exclude the existing objects from garbage collection: a full collection over all imported modules would start
        # operations too late. They are never unfrozen, because the process exits when the clients stop.
        gc.collect()
        gc.freeze()
        self._loop = asyncio.new_event_loop()
        drive, work = self._loop.run_until_complete, (self._drive(),)
        self._thread = threading.Thread(target=drive, args=work, name="generator", daemon=True)
        self._thread.start()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()
        self._loop.close()
        for workload in self._workloads:
            workload.close()
        release_threads()
        if self._error is not None and kind is None:
            raise self._error

    async def _drive(self) -> None:
        self._raise_priority()
        self._spawn(self._schedule(), self._background)
        await self._stop.wait()
        self._cancel()
        while left := self._attempts | self._background:
            await asyncio.wait(left)

    def _cancel(self) -> None:
        for task in self._background:
            task.cancel()

    def _raise_priority(self) -> None:
        """Give all threads real-time priority, and repeat this periodically to cover new threads."""
        prefer_threads()
        # New threads must inherit the priority: blocking attempts run in them, and Thread.start() waits until they run.
        prefer_thread(inherited=True)
        self._loop.call_later(PRIORITY_REFRESH_S, self._raise_priority)

    def _spawn(self, work: Coroutine[Any, Any, None], among: set[asyncio.Task[None]]) -> asyncio.Task[None]:
        """Start a task and track it in `among`. An exception in the task stops the schedule."""
        task = asyncio.create_task(work)
        among.add(task)

        def ended(_: object) -> None:
            among.discard(task)
            if not task.cancelled() and (error := task.exception()):
                self._error = self._error or error
                self._cancel()

        task.add_done_callback(ended)
        return task

    async def _schedule(self) -> None:
        first = [self._spawn(workload.prepare(), self._background) for workload in self._workloads]
        await asyncio.wait(first, timeout=max(workload.timeout_s for workload in self._workloads))
        began = time.monotonic()
        for index, workload in enumerate(self._workloads):
            # Stagger the workloads, so that those with equal rates do not fire at the same time.
            at = began + index / (len(self._workloads) * workload.rate)
            self._spawn(self._run_schedule(workload, at), self._background)

    async def _run_schedule(self, workload: Workload, first: float) -> None:
        """Start the workload's operations at their scheduled times."""
        for number in count():
            intended = first + number / workload.rate
            await asyncio.sleep(intended - time.monotonic())
            timing_out_s = time.monotonic() - self._timing_out_since.get(workload.name, math.inf)
            if timing_out_s > SLOW_DOWN_AFTER_S and number % max(1, round(workload.rate)):
                continue
            if task := workload.task(self._run, number):
                self._spawn(self._attempt(workload, task, intended), self._attempts)

    async def _attempt(self, workload: Workload, task: Task, intended: float) -> None:
        sent = time.monotonic()
        attempt = await task.start()
        self._record(workload, task, attempt, intended, sent)
        self._counts[workload.name] += attempt.outcome == "ok"
        if attempt.error == DEADLINE:
            self._timing_out_since.setdefault(workload.name, sent)
        else:
            self._timing_out_since.pop(workload.name, None)
        workload.done(task, attempt)
        if not self._stop.is_set():
            self._spawn(workload.prepare(), self._background)
        await self._follow_up(workload, task, attempt)

    async def _follow_up(self, workload: Workload, task: Task, attempt: Attempt) -> None:
        """Run an attempt's follow-ups in turn, until there is none or the clients stop."""
        while following := workload.follow_up(task, attempt):
            with suppress(TimeoutError):
                await asyncio.wait_for(self._stop.wait(), following.delay_s)
            if self._stop.is_set():
                return
            task, sent = following, time.monotonic()
            attempt = await task.start()
            self._record(workload, task, attempt, sent, sent)

    def _record(self, workload: Workload, task: Task, attempt: Attempt, intended: float, sent: float) -> None:
        name = workload.name + task.suffix
        ended = (
            intended,
            sent,
            time.monotonic(),
            attempt.outcome,
            attempt.error,
            attempt.server,
            task.session,
        )
        self._history.append(
            Operation(name, attempt.stored or task.value, *ended)
            if task.what == "write"
            else Read(name, task.value, *ended, found=attempt.found, fresh=task.fresh)
        )


def build_workloads(
    make: Callable[[str, float], Sequence[Workload]], rates: Mapping[str, float]
) -> list[Workload]:
    """Build the workloads of all kinds. Writers are built first, because each reader refers to a writer."""
    kinds = sorted(rates, key=lambda kind: kind.endswith("-read"))
    return [workload for kind in kinds for workload in make(kind, rates[kind])]


# -- running the generator in a separate process ---------------------------------------------------

COUNT, END = "count", "end"
REPLY_TIMEOUT_S = 60.0
"""Well above the longest attempt, and above the reply time on a very busy machine."""


class LocalLoad:
    """Runs the clients of one run in a child process, which appends to the same history file."""

    def __init__(self, workloads: Sequence[Workload], history: History, run: str) -> None:
        # Do not fork: the child would inherit locks that other threads of the runner hold.
        context = get_context("spawn")
        self._pipe, child_end = context.Pipe()
        self._child_end, self._request_lock = child_end, threading.Lock()
        self._process = context.Process(
            target=_serve, args=(workloads, history.path, run, child_end), name="clients", daemon=True
        )
        self.rates: Mapping[str, float] = {workload.name: workload.rate for workload in workloads}
        """Operations per second, by workload."""

    def counts(self) -> Mapping[str, int]:
        """Return the acknowledged operations by workload. Thread-safe. Raises TargetError if the clients exited."""
        # The runner's threads need real-time priority too, and new ones may have started since the last call.
        prefer_threads()
        return self._request(COUNT)

    def __enter__(self) -> LocalLoad:
        self._process.start()
        self._child_end.close()
        try:
            self._request(COUNT)
        except TargetError:
            self._shut_down()
            raise
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            self._request(END)
        except TargetError:
            # Do not hide an exception that is already propagating: it is more informative.
            if kind is None:
                raise
        finally:
            self._shut_down()

    def _request(self, what: str) -> Mapping[str, int]:
        with self._request_lock:
            with suppress(OSError):  # the process exited, but its last message can still be read
                self._pipe.send(what)
            if not self._pipe.poll(REPLY_TIMEOUT_S):
                raise TargetError(f"The client process did not reply within {REPLY_TIMEOUT_S:g} s.")
            try:
                reply: Mapping[str, int] | str = self._pipe.recv()
            except (EOFError, OSError) as error:
                raise TargetError("The client process exited unexpectedly.") from error
        if isinstance(reply, str):
            raise TargetError(f"The client process failed: {reply}.")
        return reply

    def _shut_down(self) -> None:
        self._pipe.close()
        # Do not wait longer: every needed reply has arrived or was reported as missing.
        self._process.join(REPLY_TIMEOUT_S)
        if self._process.is_alive():
            self._process.kill()
            self._process.join()
        self._process.close()
        release_threads()


def _serve(workloads: Sequence[Workload], path: Path, run: str, pipe: Connection) -> None:
    """Run the clients until the runner stops them or exits."""
    # Ctrl-C reaches the whole process group. Ignore it: the runner heals its faults first, then stops the clients.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    prefer_this_process()
    with suppress(OSError):  # the runner has exited
        try:
            with History(path, joined=True) as history, Generator(workloads, history, run) as generator:
                while pipe.recv() == COUNT:
                    pipe.send(dict(generator.counts()))
            pipe.send({})
        except EOFError:
            pass
        except Exception as error:  # noqa: BLE001  sent to the runner, which aborts the run
            pipe.send(f"{type(error).__name__}: {error}")
