"""The agent's classes that would touch PostgreSQL or Kubernetes.

Each acts on the node whose agent calls it. patches.py says what each one replaces.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psycopg2

from ha.base.process import IMMEDIATE_STOP_S, CommandFailed
from ha.base.settings import Settings
from ha.postgres.monitoring import login_check, progress
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.monitoring.status_query import upstream_name
from ha.postgres.server import FAST_STOP_S, LOGIN_S, STATUS_TIMEOUT_S
from ha.postgres.sessions.sql import QueryFailed
from ha.postgres.wal.wal_names import show_lsn
from ha.quorum.record import NEVER, Epoch
from ha.tests.simulation.network import here
from ha.tests.simulation.postgres import RECORD_BYTES, Postgres
from ha.tests.simulation.primitives import sleep
from ha.tests.simulation.scheduler import Scheduler, Violation
from ha.tests.simulation.steps import failure_of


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


def step(name: str, error: Callable[[str], Exception] = OSError) -> None:
    """Raise the error if this step of a procedure fails now."""
    if here().fails(name):
        raise error(failure_of(name))


def program_error(message: str) -> CommandFailed:
    """Return the error of a program, for `step`."""
    return CommandFailed(["program"], 1, message)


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
            step("own checkpoint", psycopg2.OperationalError)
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
        step("start")
        if node.postgres is not None and node.postgres.phase != "exited":
            raise Violation("two postmasters", node.name)
        if node.disk.wal is None or node.disk.is_rewinding or node.disk.upgraded:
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

    kill_and_wait = kill

    def reload(self) -> None:
        """Have the startup process reread primary_conninfo."""
        if self._child is not None:
            self._child.must_reload = True

    def connect(self, dbname: str = "") -> Session:
        """Open a session."""
        step("login", psycopg2.OperationalError)
        try:
            return Session(self._log_in(object(), LOGIN_S))
        except QueryFailed as error:
            raise psycopg2.OperationalError(str(error)) from error

    def query(self, sql: str) -> list[tuple[Any, ...]]:
        """Run a statement in a session of its own. It returns no rows."""
        self.connect().execute(sql)
        return []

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
        step("configuration")
        self._epoch, self.is_open = NEVER, False

    def publish(self, epoch: Epoch, *, is_open: bool | None = None) -> bool:
        """Reload if anything has changed."""
        wanted = (epoch, self.is_open if is_open is None else is_open)
        if wanted == (self._epoch, self.is_open):
            return False
        step("admission")
        self._epoch, self.is_open = wanted
        self._node.postgres.is_open = self.is_open
        self._server.reload()
        return True


def parse_upstream(upstream: Mapping[str, str]) -> tuple[str, int]:
    """Return the primary's name and epoch."""
    return str(upstream_name(upstream["primary_conninfo"])), int(upstream["primary_slot_name"].split("_")[-1])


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
            self._postgres.agent_upstream = parse_upstream(self._upstream)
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


class DeclaredSource:
    """The configured number of instances, as last read from the API server."""

    api = Inert()

    def __init__(self, *_: Any, **__: Any) -> None:
        self.now = SimpleNamespace(instances=None, parameters={}, growth=None)

    def refresh(self) -> None:
        """Read the settings."""
        self.now.instances = (here().cluster.members, 0)
