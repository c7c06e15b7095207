"""The interface between an experiment and the system under test (the target): kind, GKE or a DSN.

A history is the log of all events of one run. To heal a fault is to undo it.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from kube_flask.base.waiting import WaitTimeout, attempts, wait_for
from kube_flask.chaos.events import Present
from kube_flask.chaos.history import History

if TYPE_CHECKING:
    from kube_flask.chaos.experiment import Experiment, LoadKind, PgbenchLoad


MARK = "chaos"
"""The prefix of every run ID, and therefore of every value that the clients write."""
POLL_S = 0.25
BulkWork = Callable[[threading.Event], object]
"""Runs a bulk load to completion, or until the event is set."""


class TargetError(Exception):
    """The target cannot be used. The message says why and what to do."""


class RestoreFailed(TargetError):
    """A restore did not reach its recovery target. This fails the run instead of invalidating it."""


def wait_until[T](
    probe: Callable[[], T], within_s: float, stop: threading.Event | None = None, every_s: float = POLL_S
) -> T:
    """Poll until the result is true, the time is up or `stop` is set. Return the last result, even a false one."""
    for _ in attempts(within_s, every_s, stop):
        if result := probe():
            break
    return result


def retry_call[T](
    call: Callable[[], T],
    on: type[Exception] | tuple[type[Exception], ...],
    within_s: float,
    every_s: float = POLL_S,
) -> T:
    """Retry `call` while it raises `on`, and return its result. When the time is up, raise its last error."""
    try:
        return wait_for(call, timeout_s=within_s, interval_s=every_s, until=lambda _: True, retry_on=on)
    except WaitTimeout as timeout:
        error = timeout.error or timeout
    raise error


@dataclass(frozen=True)
class TargetFacts:
    """The description of a target that goes into the first line of a history."""

    members: tuple[str, ...]
    sync_standbys: int
    version: str
    """The deployed release. Only runs of the same release are aggregated."""
    profile: str
    expected_pods: int
    durability: str = ""
    """With --dsn: the server's durability settings, such as synchronous_commit."""
    code: str = ""
    """The code hash (chaos/code_hash.py), if the cluster was checked to run it with default settings."""


class Fault(Protocol):
    """A fault that can be injected and healed. What it hits is already resolved."""

    name: str
    """Its kind, such as `pod-lost`."""
    on: str
    """What it hits, such as `postgres-1`."""
    isolates: tuple[str, ...]
    """Instances that are unreachable from outside during the fault, and so need a recorder on their node."""

    def inject(self) -> float:
        """Inject the fault and return the time of the injection on the monotonic clock."""

    def heal(self) -> None:
        """Undo the fault. This is safe if it was never injected, partly injected or already healed."""


@runtime_checkable
class Timed(Protocol):
    """A fault that can end by itself, if it learns its duration before it is injected."""

    def end_after(self, hold_s: float) -> None:
        """Set the duration; 0 means that it is not known. `heal` must still be called."""


class Observer(Protocol):
    """Samples the target periodically and writes the samples to the history."""

    @property
    def name(self) -> str:
        """The name used in error messages."""

    def observe(self, history: History, stop: threading.Event) -> None:
        """Sample until `stop` is set. A failure of the target must not raise an exception."""


class Recorder(Observer, Protocol):
    """An observer that runs on an instance's own node. It is started before a fault makes that node unreachable."""

    begun: threading.Event
    """Set after the first sample."""


class Load(AbstractContextManager["Load"], Protocol):
    """All clients of a run. Entering starts them, and after exiting all their operations are in the history."""

    @property
    def rates(self) -> Mapping[str, float]:
        """Operations per second, by workload."""

    def counts(self) -> Mapping[str, int]:
        """Return the number of acknowledged operations per workload. If the clients crashed, raise their error."""


class Target(AbstractContextManager["Target"], Protocol):
    """A running system under test. Entering prepares it and can raise TargetError. Exiting removes the test data."""

    name: str
    """`kind`, `gke`, `dsn`."""

    def facts(self) -> TargetFacts:
        """Describe the target. Raises TargetError."""

    def workload_kinds(self) -> Mapping[str, str]:
        """Return a one-line description of each supported workload, by name."""

    def unserved(self) -> Collection[str]:
        """Return the workloads to skip because the component that serves them is not installed."""
        return ()

    def load(self, experiment: Experiment, run: str) -> Callable[[History], Load]:
        """Return a factory for the experiment's clients. Raises TargetError."""

    def observers(self) -> Sequence[Observer]:
        """Return the observers that run for the whole experiment."""

    def status_observer(self, members: Sequence[str], load: Load) -> Observer | None:
        """Return an observer that records `ha status` while these clients fail, if the target has that command."""
        return None

    def on_node(self, member: str, run: str) -> Recorder:
        """Return a recorder that samples an instance from its own node, and writes to it on an open connection."""

    def fault_kinds(self) -> Mapping[str, str]:
        """Return a one-line description of each supported fault, by name."""

    def fault(self, kind: str, on: str) -> Fault:
        """Create a fault. `on` is a name or a role (`primary`, `standby`, `candidate`, ...), which is resolved now.

        Raises TargetError for an unknown kind, or if nothing matches `on`.
        """

    def troubles(self) -> list[str]:
        """Check the target's health. Return one message per problem, and none if it is healthy."""

    def present(self, run: str) -> Iterator[Present]:
        """Read back the run's rows from every instance. Raises TargetError if one cannot be queried."""

    def heal(self) -> list[str]:
        """Undo the faults that any earlier run, of any release, left behind. Return a message for each."""


@runtime_checkable
class RunsPgbench(Protocol):
    """A target that can also run pgbench."""

    def pgbench(self, load: PgbenchLoad, seconds: float, history: History) -> AbstractContextManager[None]:
        """Run pgbench during the block. Its scripts split `seconds` equally. Raises TargetError."""


@runtime_checkable
class Loadable(Protocol):
    """A target that can run background loads, such as long transactions, that make recovery harder."""

    def under_load(self, load: LoadKind, run: str, history: History) -> AbstractContextManager[None]:
        """Keep the load in progress during the block. Raises TargetError."""

    def bulk_load(
        self, load: LoadKind, size_mb: int, run: str, history: History
    ) -> AbstractContextManager[BulkWork]:
        """Prepare a bulk load and yield the function that runs it. Raises TargetError."""


@runtime_checkable
class HasDisks(Protocol):
    """A target whose volumes must be prepared for disk faults."""

    def on_loop_devices(self) -> AbstractContextManager[None]:
        """Keep the volumes on loop devices during the block. Raises TargetError."""
