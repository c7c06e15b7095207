"""What a system under test must offer: kind, GKE, or any PostgreSQL by its DSN."""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol, TypeVar, runtime_checkable

from chaos.events import Present
from chaos.history import History
from cluster.waiting import WaitTimeout, attempts, wait_for

if TYPE_CHECKING:
    from chaos.experiment import LoadKind, PgbenchLoad


MARK = "chaos"
"""How the names of all runs begin, and so every value that is written."""
POLL_S = 0.25
T = TypeVar("T")
BulkWork = Callable[[threading.Event], object]
"""Runs a bulk load to its end, or until the event is set."""


class TargetError(Exception):
    """The target cannot be used; one sentence says why and what to do."""


class Unrestorable(TargetError):
    """A moment that is to be restored is not, which is a finding."""


def wait_until(
    look: Callable[[], T], within_s: float, stop: threading.Event | None = None, every_s: float = POLL_S
) -> T:
    """Poll until the result is true, the time is up or `stop` is set. Return the last result, even a false one."""
    for _ in attempts(within_s, every_s, stop):
        if result := look():
            break
    return result


def insist(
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
    """What a target is, for the first line of a history."""

    members: tuple[str, ...]
    sync_standbys: int
    version: str
    """The release that runs; figures of one release may be put together."""
    profile: str
    expected_pods: int
    durability: str = ""
    """What the server waits for before it acknowledges, where the platform's own settings do not tell."""


class Fault(Protocol):
    """One thing that can be broken and put right again, already aimed."""

    name: str
    """Its kind, such as `pod-lost`."""
    on: str
    """What it hits, such as `postgres-1`."""
    isolates: tuple[str, ...]
    """Members that cannot be reached from outside while it lasts: their recorder runs on the node."""

    def inject(self) -> float:
        """Break it and return the moment on the monotonic clock."""

    def heal(self) -> None:
        """Put it right; does no harm when it was never injected, half injected, or healed before."""


class Observer(Protocol):
    """Samples the platform again and again and writes what it sees into the history."""

    @property
    def name(self) -> str:
        """For messages."""

    def observe(self, history: History, stop: threading.Event) -> None:
        """Look until `stop` is set. Never raises because of the system under test."""


class Recorder(Observer, Protocol):
    """An observer on a member's own node, started before the fault makes that unreachable."""

    begun: threading.Event
    """Set when it has seen something."""


class Load(AbstractContextManager["Load"], Protocol):
    """All clients of a run. Used as a context manager: enter lets them begin, exit has all they did in the history."""

    @property
    def rates(self) -> Mapping[str, float]:
        """Operations a second by workload."""

    def counts(self) -> Mapping[str, int]:
        """How many operations of each workload were acknowledged so far. Raises what ended the clients."""


class Target(AbstractContextManager["Target"], Protocol):
    """A running system under test. Used as a context manager: enter prepares it, exit leaves no trace of the runs.

    Enter raises TargetError.
    """

    name: str
    """`kind`, `gke`, `dsn`."""

    def facts(self) -> TargetFacts:
        """What it is. Raises TargetError."""

    def workload_kinds(self) -> Mapping[str, str]:
        """Every kind of workload by name, with one line about it."""

    def unserved(self) -> Collection[str]:
        """Those of them that are left out here: what serves them is no part of this installation."""
        return ()

    def load(self, rates: Mapping[str, float], run: str) -> Callable[[History], Load]:
        """Make the clients; `rates` are operations a second by kind of workload. Raises TargetError."""

    def observers(self) -> Sequence[Observer]:
        """Everything that watches it."""

    def on_node(self, member: str, run: str) -> Recorder:
        """A recorder that runs on a member's own node and also writes there on a pre-opened connection."""

    def fault_kinds(self) -> Mapping[str, str]:
        """Every kind of fault by name, with one line about it."""

    def fault(self, kind: str, on: str) -> Fault:
        """Aim one. `on` is a role (`primary`, `standby`, `candidate`, ...) or a name; roles are resolved now.

        Raises TargetError for a kind or an aim there is not.
        """

    def troubles(self) -> list[str]:
        """Why it is not healthy, one sentence each; empty is healthy."""

    def present(self, run: str) -> Iterator[Present]:
        """Read back what every member holds of a run. Raises TargetError when one cannot be asked."""

    def heal(self) -> list[str]:
        """Undo whatever any run of any version may have left broken; return what was put right."""


@runtime_checkable
class RunsPgbench(Protocol):
    """A target that can also run pgbench."""

    def pgbench(self, load: PgbenchLoad, seconds: float, history: History) -> AbstractContextManager[None]:
        """Keep the servers busy while the block runs; its turns share the seconds. Raises TargetError."""


@runtime_checkable
class Loadable(Protocol):
    """A target whose servers can be given work that is hard to come back from."""

    def under_load(self, load: LoadKind, run: str, history: History) -> AbstractContextManager[None]:
        """Have that work under way while the block runs. Raises TargetError."""

    def bulk_load(
        self, load: LoadKind, size_mb: int, run: str, history: History
    ) -> AbstractContextManager[BulkWork]:
        """Prepare a bulk load, which the block runs. Raises TargetError."""


@runtime_checkable
class HasDisks(Protocol):
    """A target whose volumes must be prepared for disk faults."""

    def on_loop_devices(self) -> AbstractContextManager[None]:
        """Have the volumes on loop devices while the block runs. Raises TargetError."""
