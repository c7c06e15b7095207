"""The agent's classes that would touch PostgreSQL, the volume or Kubernetes.

Each acts on the node whose agent calls it. patches.py says what each one replaces.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psycopg2

from ha.base.process import IMMEDIATE_STOP_S
from ha.base.settings import Settings
from ha.postgres.data_directory import Acknowledged, LocalData
from ha.postgres.data_removal import NoKnownCopy, Reason
from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.monitoring import disk_activity, login_check, progress
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.monitoring.status_query import upstream_name
from ha.postgres.server import FAST_STOP_S, LOGIN_S, STATUS_TIMEOUT_S
from ha.postgres.sessions.sql import QueryFailed
from ha.postgres.wal.wal_names import show_lsn
from ha.quorum.record import NEVER, Epoch, Lost, Memory, Record
from ha.tests.simulation.ledger import Wal
from ha.tests.simulation.network import here
from ha.tests.simulation.postgres import RECORD_BYTES, VOLUME_BYTES, Postgres
from ha.tests.simulation.primitives import sleep
from ha.tests.simulation.scheduler import Scheduler, Violation

MAJOR = 17


class Inert:
    """Replaces a part that has no bearing on failover. It accepts every call, and is false and empty."""

    def __init__(self, *_: Any, **__: Any) -> None: ...

    def __getattr__(self, _: str) -> Any:
        return self

    def __call__(self, *_: Any, **__: Any) -> Any:
        """Do nothing."""
        return self

    def __len__(self) -> int:
        return 0

    def __iter__(self) -> Any:
        return iter(())

    def __ror__(self, other: Any) -> Any:
        return other


def take(low_s: float, high_s: float) -> None:
    """Let a random time pass."""
    sleep(Scheduler.active.random.uniform(low_s, high_s))


def work(is_done: Callable[[], object], timeout_s: float, beat: Callable[[], None]) -> bool:
    """Wait for another program, with heartbeats."""
    return Scheduler.active.poll(lambda: beat() or is_done(), timeout_s)


class Session:
    """A psycopg2 connection and its cursor. Only CHECKPOINT has an effect."""

    def __init__(self, postgres: Postgres) -> None:
        self.postgres = postgres

    @property
    def closed(self) -> bool:
        """Whether the server has closed the connection."""
        return self.postgres.phase in ("stopping", "exited")

    def cursor(self) -> Any:
        """Return the cursor."""
        return nullcontext(self)

    def execute(self, sql: str, *_: Any) -> None:
        """Run a statement."""
        if sql == "CHECKPOINT":
            take(0.05, 0.5)
            self.commit()

    def commit(self) -> None:
        """Commit a write without waiting for standbys. No timeout interrupts an fsync."""
        if self.postgres.phase != "primary" or not self.postgres.flush(None):
            raise psycopg2.OperationalError(f"PostgreSQL is {self.postgres.phase}")

    def close(self) -> None:
        """Do nothing."""


class Server:
    """Starts, stops and queries the simulated PostgreSQL."""

    socket = Path()

    def __init__(self, settings: Settings, volume: Any, beat: Callable[[], None]) -> None:
        self._node, self._beat = here(), beat
        self._child: Postgres | None = None
        self._logins: dict[Any, tuple[Postgres, float]] = {}
        self.refusal = ""
        self.exited: Callable[[], None] = lambda: None

    @property
    def running(self) -> bool:
        """Whether the postmaster runs."""
        return self._child is not None and self._child.phase != "exited"

    @property
    def has_exited(self) -> bool:
        """Whether the postmaster has exited, and is not forgotten yet."""
        return self._child is not None and not self.running

    @property
    def paused(self) -> bool:
        """Whether the postmaster has got SIGSTOP."""
        return self.running and self._child.is_paused

    @property
    def pids(self) -> set[int]:
        """The postmaster's pid."""
        return {self._child.pid} if self._child else set()

    def forget(self) -> int | None:
        """Forget the postmaster, and return its exit code."""
        code, self._child = -9 if self.has_exited else None, None
        return code

    def start(self) -> None:
        """Start the postmaster."""
        take(0.005, 0.02)
        node, scheduler, agent = self._node, Scheduler.active, self._node.agent
        if node.fails("start"):
            raise OSError("Resource temporarily unavailable")
        if node.postgres is not None and node.postgres.phase != "exited":
            raise Violation("two postmasters", node.name)
        if node.disk.wal is None or node.disk.is_rewinding:
            raise Violation("start on unfinished data", node.name)
        ready_at = scheduler.now + scheduler.random.uniform(0.1, 0.6) + 5 * agent.lag_s + node.recovery_s
        node.disk.replayed = max(0, node.disk.replayed - 20 * RECORD_BYTES)
        self.refusal, node.postgres = (
            "",
            Postgres(
                node,
                next(node.cluster.pids),
                ready_at,
                node.listed_members,
                lambda: scheduler.spawn(agent, "exit", self.exited),
            ),
        )
        self._child = node.postgres

    def stop(self, *, immediate: bool = False) -> None:
        """Stop PostgreSQL, and kill it if that takes too long."""
        if (child := self._child) is None:
            return
        if immediate:
            take(0.005, 0.05)
            work(lambda: not (child.is_paused or child.node.disk.is_stalled), IMMEDIATE_STOP_S, self._beat)
        elif self.running:
            child.shut_down()
            work(lambda: child.phase == "exited", FAST_STOP_S, self._beat)
        child.exit("immediate shutdown")
        self._child = None

    def kill(self) -> None:
        """Kill all PostgreSQL processes."""
        if self._child is not None:
            self._child.exit("SIGKILL")

    def reload(self) -> None:
        """Have the startup process reread primary_conninfo."""
        if self._child is not None:
            self._child.must_reload = True

    def connect(self, dbname: str = "") -> Session:
        """Open a session."""
        try:
            return Session(self._log_in(object(), LOGIN_S))
        except QueryFailed as error:
            raise psycopg2.OperationalError(str(error)) from error

    def status(self, talk: Any) -> NodeStatus:
        """Query the status."""
        try:
            status = self._log_in(talk, STATUS_TIMEOUT_S).status()
        except QueryFailed as error:
            self.refusal = str(error)
            raise
        self.refusal = ""
        if self._node.agent.lag_s:
            sleep(0)
        return status

    def ask(self, talk: Any, sql: str, within_s: float) -> tuple[Any, ...]:
        """Answer the queries of the prober and of the login check."""
        postgres = self._log_in(talk, within_s)
        if sql == login_check.MISSING:
            del self._logins[talk]
            return postgres.phase == "standby", "todo" if self._node.disk.is_damaged else None
        if sql == progress.PROBE and not postgres.flush(within_s):
            raise QueryFailed("no answer in time", ended=postgres.phase == "exited")
        if sql == progress.PROBE:
            return (show_lsn(postgres.wal.end),)
        assert sql == progress.POSITIONS, sql
        senders = postgres.senders.items()
        rows = [[name, "streaming", show_lsn(s.acknowledged), s.pid, s.replied_at] for name, s in senders]
        return show_lsn(postgres.wal.end), rows

    def _log_in(self, talk: Any, within_s: float) -> Postgres:
        """Use or open a session. Like SqlSession, this continues a login that an earlier call has begun."""
        scheduler, child = Scheduler.active, self._child
        sleep(0)
        if child is not None and child.phase in ("standby", "primary"):
            deadline = scheduler.now + within_s
            if self._logins.get(talk, (None,))[0] is not child:
                if not scheduler.poll(lambda: not child.is_paused or child.phase == "exited", within_s, 0.2):
                    raise QueryFailed("no answer in time")
                self._logins[talk] = (child, scheduler.now + self._node.login_s)
            if (ready_at := self._logins[talk][1]) > scheduler.now:
                sleep(max(0.0, min(ready_at, deadline) - scheduler.now))
                if ready_at > deadline:
                    raise QueryFailed("no answer in time")
        if child is None or child.phase == "exited":
            raise QueryFailed("No such file or directory", ended=True)
        if child.phase in ("starting", "stopping"):
            what = "starting up" if child.phase == "starting" else "shutting down"
            raise QueryFailed(f"the database system is {what}", answered=True, ended=True)
        return child


class Admission(Inert):
    """Lets clients in or keeps them out, and sets synchronous_standby_names."""

    limits = (100,)

    def __init__(self, settings: Settings, server: Server) -> None:
        self._node, self._server, self._epoch, self.is_open = here(), server, NEVER, False

    def resize(self, members: int) -> None:
        """Set the number of voting instances for the next start."""
        self._node.listed_members = members

    def reset(self, *_: Any) -> None:
        """Keep clients out."""
        self._epoch, self.is_open = NEVER, False

    def publish(self, epoch: Epoch, *, is_open: bool | None = None) -> bool:
        """Reload if anything has changed."""
        wanted = (epoch, self.is_open if is_open is None else is_open)
        if wanted == (self._epoch, self.is_open):
            return False
        self._epoch, self.is_open = wanted
        self._node.postgres.is_open = self.is_open
        self._server.reload()
        return True


class Volume(Inert):
    """The data directory and its marks."""

    def __init__(self, root: Path) -> None:
        self.root, self.pgdata, self._disk = root, root / "pgdata", here().disk
        self.reserve = Inert()
        self.incoming: Wal | None = None

    @property
    def empty(self) -> bool:
        """Whether there is no data."""
        return self._disk.wal is None

    @property
    def whole(self) -> bool:
        """Whether there is data, and no rewind or clone of it is unfinished."""
        return self._disk.wal is not None and not self._disk.is_rewinding

    def note(self, *, rewinding: bool) -> None:
        """Mark the data as unfinished, or clear that mark."""
        self._disk.sync()
        self._disk.is_rewinding = rewinding

    def disown(self) -> None:
        """Mark the data as unfinished, and remove the vote record."""
        self.note(rewinding=True)
        self._disk.vote = self._disk.acknowledged = None

    @property
    def acknowledged(self) -> Acknowledged | None:
        """How much WAL is known to be acknowledged."""
        return self._disk.acknowledged

    def note_acknowledged(self, known: Acknowledged) -> None:
        """Store how much WAL is acknowledged."""
        self._disk.acknowledged = known

    def drop_data(self, reason: Reason, _: Any) -> None:
        """Check that only `ha unlock` makes an instance set its data aside: no volume is rolled back here."""
        if isinstance(reason, NoKnownCopy) and not here().cluster.ledger.may_have_lost:
            raise Violation("data set aside", f"{here().name}: {reason}")
        self._disk.acknowledged = None

    def adopt_incoming(self, *, is_clone: bool) -> None:
        """Replace the data with the clone."""
        assert self.incoming is not None
        self._disk.sync()
        replace_data(self.incoming)
        self._disk.is_corrupt, self._disk.is_damaged, self._disk.acknowledged = False, False, None

    def give_up(self, *_: Any) -> None:
        """Make this an empty volume."""
        disk = self._disk
        disk.wal, disk.vote, disk.acknowledged, disk.is_rewinding, disk.slots_epoch = (
            None,
            None,
            None,
            False,
            NEVER,
        )

    def inspect(self) -> LocalData:
        """Describe the data."""
        return LocalData(present=not self.empty, damaged=not self.empty and not self.whole)

    def disk_space(self) -> DiskSpace:
        """Return the free space."""
        return DiskSpace(self._disk.free_bytes, VOLUME_BYTES)

    def release_reserve_if_full(self) -> bool:
        """Return whether the volume is full. The simulation has no reserve."""
        return self.disk_space().is_full

    def old_bytes(self, _: Any) -> int:
        """Return the size of the data."""
        return 1

    def checkpoint(self) -> int:
        """Return the LSN of the last shutdown checkpoint."""
        take(0.01, 0.03)
        return self._disk.checkpoint

    def make_standby(self) -> None:
        """Start as a standby without an upstream, and without the slots of a primary."""
        self._disk.is_standby, self._disk.upstream, self._disk.slots_epoch = True, None, NEVER

    def make_primary(self) -> None:
        """Start as primary."""
        self._disk.is_standby = False

    def set_upstream(self, upstream: Mapping[str, str]) -> None:
        """Write primary_conninfo and primary_slot_name."""
        self._disk.upstream = _parse_upstream(upstream) if upstream else None


def replace_data(wal: Wal) -> None:
    """Give this node a copy of the primary's data."""
    node = here()
    if node.postgres is not None and node.postgres.phase != "exited":
        raise Violation("data replaced under a running PostgreSQL", node.name)
    node.disk.wal, node.disk.replayed = wal, wal.end


def _parse_upstream(upstream: Mapping[str, str]) -> tuple[str, int]:
    return str(upstream_name(upstream["primary_conninfo"])), int(upstream["primary_slot_name"].split("_")[-1])


class Store:
    """The vote record's file. A crash during a write leaves the old or the new record."""

    def __init__(self, *_: Any) -> None:
        self._disk = here().disk

    def read(self) -> Memory:
        """Return the record."""
        return self._disk.vote or Lost("the vote record does not exist", blank=True)

    def write(self, record: Record) -> None:
        """Write and rename the file."""
        self._disk.sync()
        if here().fails("vote record"):
            raise OSError("Input/output error")
        self._disk.vote = record
        take(0.0, 0.005)


class ReceiverShutdown:
    """Waits until the startup process has reloaded its configuration and the walreceiver has exited."""

    def __init__(self, _: Any) -> None:
        self._postgres = here().postgres

    def wait(self, within_s: float) -> bool:
        """Return whether no WAL can arrive any more."""
        postgres = self._postgres
        return Scheduler.active.poll(
            lambda: postgres.phase == "exited" or not (postgres.upstream or postgres.has_walreceiver),
            within_s,
            0.02,
        )


class BacklogReceiver:
    """Receives WAL in place of the walreceiver, or fetches it from another standby."""

    def __init__(
        self,
        _: Any,
        upstream: Callable[[], Mapping[str, str]],
        is_same_history: Callable[[int], bool] | None = None,
    ) -> None:
        self._postgres, self._upstream, self.flushed = here().postgres, upstream(), 0
        self._is_same_history, self._is_stopped = is_same_history, False

    def start(self) -> None:
        """Connect to the source."""
        if self._is_same_history is None:
            self._postgres.agent_upstream = _parse_upstream(self._upstream)
        else:
            Scheduler.active.spawn(here().agent, "receiver", self._fetch)

    def _fetch(self) -> None:
        node = here()
        source = node.cluster.named(str(upstream_name(self._upstream["primary_conninfo"])))
        while not self._is_stopped:
            sleep(0.1)
            if (
                source.phase != "standby"
                or not node.cluster.network.connects(node, source)
                or node.fails("fetch")
            ):
                continue
            server, wal = source.postgres, source.disk.wal
            if (
                self._is_same_history(wal.branch.timeline)
                and server.phase != "exited"
                and not self._is_stopped
            ):
                if not wal.contains(node.disk.wal):
                    raise Violation("diverged standby", f"{node.name} fetches {wal} after {node.disk.wal}")
                node.disk.wal = wal
                node.cluster.counts["fetches"] += 1
                return

    def stop(self, within_s: float) -> bool:
        """Disconnect, and return whether that is done."""
        postgres = self._postgres
        postgres.agent_upstream, self._is_stopped = None, True
        postgres.wait(lambda: postgres.link is None, within_s)
        self.flushed = postgres.wal.end
        return postgres.link is None


class WriteCheck(disk_activity.WriteCheck):
    """Times one fsync."""

    def run(self) -> None:
        """Note whether the fsync was quick."""
        began = Scheduler.active.now
        here().disk.sync()
        self._quick_at = began if Scheduler.active.now - began <= disk_activity.QUICK_S else float("-inf")


class WriteRate(Inert):
    """The block device's counters."""

    def is_writing(self, now: float) -> bool:
        """Return whether the disk completes writes."""
        return not here().disk.is_stalled


class ChecksumScan(Inert):
    """Finds corrupt pages at once, and needs two seconds to verify all pages."""

    suspect = ()

    def __init__(self, *_: Any) -> None:
        self._disk, self._began = here().disk, 0.0

    @property
    def corrupt(self) -> tuple[str, ...]:
        """The damaged relations."""
        return ("todos",) if self._disk.is_corrupt else ()

    @property
    def verified_ago_s(self) -> float | None:
        """How long ago the last complete scan began."""
        ago_s = Scheduler.active.now - self._began
        return ago_s if self._began and ago_s > 2 and not self.corrupt else None

    def request_verification(self) -> None:
        """Begin a scan."""
        self._began = Scheduler.active.now


class DeclaredSource:
    """The configured number of instances, as last read from the API server."""

    api = Inert()

    def __init__(self, *_: Any, **__: Any) -> None:
        self.now = SimpleNamespace(instances=None, parameters={})

    def refresh(self) -> None:
        """Read the settings."""
        self.now.instances = (here().cluster.members, 0)
