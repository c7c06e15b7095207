"""Cooperative replacements for the modules `time`, `threading` and `random`, and for ThreadPoolExecutor."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from types import SimpleNamespace
from typing import Any

from ha.tests.simulation.scheduler import Scheduler, Task
from ha.tests.simulation.steps import failure_of

PREEMPTED = 0.3
"""The probability that a thread loses the CPU just before it takes a lock."""
OPERATIONS = ("switching-over", "resyncing", "upgrading", "upgrade", "initializing")
"""The threads whose start can fail."""
UNIX_TIME = 1_800_000_000.0


def sleep(seconds: float) -> None:
    """Let simulated time pass."""
    Scheduler.active.block(seconds)


class Lock:
    """threading.Lock. Like the real one, it is not fair."""

    is_reentrant = False

    def __init__(self) -> None:
        self._owner: Task | None = None
        self._depth = 0
        self._waiters: list[Task] = []

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Take the lock, and return whether that succeeded in time."""
        scheduler = Scheduler.active
        if not (self.is_reentrant and self._owner is scheduler.task):
            if scheduler.random.random() < PREEMPTED:
                scheduler.block(0)
            timeout_s = 0 if not blocking else None if timeout < 0 else timeout
            if self._depth and not scheduler.wait(self._waiters, lambda: not self._depth, timeout_s):
                return False
        self._owner, self._depth = scheduler.task, self._depth + 1
        scheduler.task.holds_vote_lock |= self.is_reentrant
        return True

    def release(self, *_: object) -> None:
        """Release the lock."""
        self._depth -= 1
        if not self._depth:
            self._owner.holds_vote_lock &= not self.is_reentrant
            self._owner = None
            Scheduler.active.notify(self._waiters)

    def locked(self) -> bool:
        """Return whether a thread holds the lock."""
        return self._depth > 0

    __enter__, __exit__ = acquire, release


class RLock(Lock):
    """threading.RLock. The vote lock is the only one that is simulated."""

    is_reentrant = True


class Condition:
    """threading.Condition. It needs no lock, as long as its users block only in `wait`."""

    def __init__(self) -> None:
        self._waiters: list[Task] = []
        self._notified = 0

    def acquire(self, *_: object) -> None:
        """Do nothing."""

    __enter__ = __exit__ = release = acquire

    def wait_for(self, predicate: Callable[[], object], timeout: float | None = None) -> bool:
        """Wait until the predicate holds after a notification."""
        return Scheduler.active.wait(self._waiters, predicate, timeout)

    def wait(self, timeout: float | None = None) -> bool:
        """Wait for the next notification."""
        before = self._notified
        return self.wait_for(lambda: self._notified > before, timeout)

    def notify_all(self) -> None:
        """Wake all waiters."""
        self._notified += 1
        Scheduler.active.notify(self._waiters)


class Event:
    """threading.Event."""

    def __init__(self) -> None:
        self._is_set, self._changed = False, Condition()

    def is_set(self) -> bool:
        """Return the flag."""
        return self._is_set

    def set(self) -> None:
        """Set the flag."""
        self._is_set = True
        self._changed.notify_all()

    def clear(self) -> None:
        """Clear the flag."""
        self._is_set = False

    def wait(self, timeout: float | None = None) -> bool:
        """Wait for the flag. This always yields, so that a loop around it lets the clock advance."""
        if self._is_set or (timeout is not None and timeout <= 0):
            was_set = self._is_set
            sleep(0)
            return was_set or self._is_set
        return self._changed.wait(timeout)


class Thread:
    """threading.Thread, in the process of the task that starts it."""

    def __init__(
        self,
        target: Callable[..., object],
        name: str = "thread",
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        daemon: bool = True,
    ) -> None:
        self.name = name
        self._target = lambda: target(*args, **(kwargs or {}))
        self._is_started, self._done = False, Event()

    def start(self) -> None:
        """Start the thread."""
        if self.name in OPERATIONS and Scheduler.active.task.process.node.fails("thread"):
            raise RuntimeError(failure_of("thread"))
        self._is_started = True
        Scheduler.active.spawn(Scheduler.active.task.process, self.name, self._run)

    def _run(self) -> None:
        self._target()
        self._done.set()

    def is_alive(self) -> bool:
        """Return whether the thread has started and not finished."""
        return self._is_started and not self._done.is_set()

    def join(self, timeout: float | None = None) -> None:
        """Wait until the thread has finished."""
        self._done.wait(timeout)


class OrderedFuture(Future[Any]):
    """A future whose place in a set does not depend on its address."""

    def __init__(self) -> None:
        super().__init__()
        self._hash = Scheduler.active.random.getrandbits(32)

    def __hash__(self) -> int:
        return self._hash


class Executor:
    """ThreadPoolExecutor: at most `max_workers` calls run at once."""

    def __init__(self, max_workers: int, thread_name_prefix: str = "pool") -> None:
        self._name, self._free, self._freed = thread_name_prefix, max_workers, Condition()

    def submit(self, call: Callable[..., Any], *args: Any) -> Future[Any]:
        """Run the call in another thread."""
        future = OrderedFuture()

        def run() -> None:
            self._freed.wait_for(lambda: self._free)
            self._free -= 1
            future.set_result(call(*args))
            self._free += 1
            self._freed.notify_all()

        Thread(run, self._name).start()
        return future


TIME = SimpleNamespace(
    monotonic=lambda: Scheduler.active.now, time=lambda: UNIX_TIME + Scheduler.active.now, sleep=sleep
)
THREADING = SimpleNamespace(Lock=Lock, RLock=RLock, Condition=Condition, Event=Event, Thread=Thread)
RANDOM = SimpleNamespace(
    random=lambda: Scheduler.active.random.random(),
    uniform=lambda low, high: Scheduler.active.random.uniform(low, high),
)
