"""A model of one PostgreSQL and its volume: WAL, streaming, quorum commit, replay, promotion and shutdown.

Clients write all the time to every primary that admits them, also to a deposed one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from ha.postgres.data_directory import Acknowledged
from ha.postgres.monitoring.status import NodeStatus, Replica
from ha.quorum.record import NEVER, Record
from ha.tests.simulation.ledger import Branch, Wal
from ha.tests.simulation.scheduler import Scheduler, Task, Violation

if TYPE_CHECKING:
    from ha.tests.simulation.cluster import Node

RECORD_BYTES = 100
VOLUME_BYTES = 10 << 30
WALSENDER_TIMEOUT_S = 60.0
STEP_S = 0.05
"""The mean time between two steps."""
FENCED_S = 10.0
TCP_WINDOW_S = 0.5
"""How long WAL keeps arriving over a connection whose other direction is cut."""


@dataclass(frozen=True)
class Version:
    """The data's major version and system identifier. After an upgrade: the WAL before and after it."""

    major: int = 17
    system_id: str = "1"
    upgrade: tuple[Wal, Wal] | None = None


@dataclass
class Disk:
    """What survives a crash, and how fast it is written. `replayed` is where the next recovery begins."""

    wal: Wal | None = None
    vote: Record | None = None
    acknowledged: Acknowledged | None = None
    version: Version = field(default_factory=Version)
    upgraded: Version | None = None
    """The next version's data, being linked. Until that is swapped in or removed, the old data must not start."""
    restore_target: object = None
    replayed: int = 0
    checkpoint: int = 0
    is_rewinding: bool = False
    is_standby: bool = True
    is_corrupt: bool = False
    is_damaged: bool = False
    upstream: tuple[str, int] | None = None
    slots_epoch: int = NEVER
    free_bytes: int = VOLUME_BYTES // 2
    fsync_s: float = 0.0
    is_stalled: bool = False

    def has_synced(self, began: float) -> bool:
        """Return whether an fsync that began at that time has returned."""
        return not self.is_stalled and Scheduler.active.now >= began + self.fsync_s

    def sync(self) -> None:
        """Block for one fsync."""
        scheduler = Scheduler.active
        began = scheduler.now
        scheduler.block(0.01 * scheduler.random.random())
        while not self.has_synced(began):
            scheduler.block(0.1)


@dataclass(eq=False)
class Link:
    """A replication connection. Each end notices by itself that it is closed."""

    primary: Postgres
    standby: Postgres
    pid: int
    upstream: tuple[str, int]
    in_agent: bool
    heard_at: float
    replied_at: float
    acknowledged: int = 0
    unflushed: tuple[Wal, float] | None = None


@dataclass(eq=False)
class Postgres:
    """One postmaster, from its start to its exit. `phase` is starting, standby, primary, stopping or exited."""

    node: Node
    pid: int
    ready_at: float
    members: int
    on_exit: Callable[[], None]
    phase: str = "starting"
    is_open: bool = False
    is_paused: bool = False
    """The postmaster has got SIGSTOP. Its other processes keep working."""
    upstream: tuple[str, int] | None = None
    agent_upstream: tuple[str, int] | None = None
    link: Link | None = None
    senders: dict[str, Link] = field(default_factory=dict)
    received: int = 0
    promote_at: float | None = None
    has_unflushed: bool = False
    must_reload: bool = False
    waiters: list[Task] = field(default_factory=list)
    """The tasks that wait for a flush, the next phase or the end of the walreceiver."""
    _deposed_steps: int = 0
    _flush_began: float | None = None
    _commits: deque[int] = field(default_factory=deque)

    @property
    def wal(self) -> Wal:
        """The flushed WAL."""
        assert self.node.disk.wal is not None
        return self.node.disk.wal

    @property
    def is_settled(self) -> bool:
        """Whether all flushed WAL is replayed."""
        return self.node.disk.replayed >= self.wal.end

    @property
    def has_walreceiver(self) -> bool:
        """Whether a walreceiver is connected."""
        return self.link is not None and not self.link.in_agent

    def status(self) -> NodeStatus:
        """Return the result of the agent's status query."""
        name, wal, system_id = self.node.name, self.wal, self.node.disk.version.system_id
        if self.phase == "primary":
            replicas = tuple(
                Replica(name, "streaming", "quorum", wal.end - link.acknowledged)
                for name, link in self.senders.items()
            )
            return NodeStatus(
                name, "primary", wal.branch.timeline, wal.end, True, system_id=system_id, replicas=replicas
            )
        return NodeStatus(
            name,
            "standby",
            wal.branch.timeline,
            self.node.disk.replayed,
            has_replayed_all_wal=self.is_settled,
            received=self.received,
            streaming=self.has_walreceiver,
            receiving_from=self.upstream[0] if self.upstream else None,
            system_id=system_id,
        )

    def exit(self, why: str) -> None:
        """End all processes at once."""
        if self.phase != "exited":
            self._enter("exited", why)
            self.link, self.senders = None, {}
            self.on_exit()

    def shut_down(self) -> None:
        """Begin a fast shutdown."""
        if self.phase != "primary":
            return self.exit("fast shutdown")
        self._enter("stopping")
        self._commits.clear()
        self.node.disk.checkpoint, self.has_unflushed = self.wal.end, True
        return None

    def close_link(self) -> None:
        """Stop receiving. A walreceiver flushes what it has written before it exits."""
        if self.link is not None and self.link.unflushed is not None:
            self._store(self.link.unflushed[0])
        self.link = None
        Scheduler.active.notify(self.waiters)

    def wait(self, is_done: Callable[[], object], timeout_s: float | None) -> bool:
        """Block until `is_done`, the exit or the timeout. Return whether it is done and PostgreSQL runs."""
        has_ended = Scheduler.active.wait(
            self.waiters, lambda: self.phase == "exited" or is_done(), timeout_s
        )
        return has_ended and self.phase != "exited"

    def flush(self, timeout_s: float | None) -> bool:
        """Write a record, and wait until it is flushed."""
        self.has_unflushed = True
        return self.wait(lambda: not self.has_unflushed, timeout_s)

    def step(self, now: float) -> None:
        """Do the work of some tens of milliseconds."""
        if self.phase == "standby":
            self._recover(now)
        elif self.phase in ("primary", "stopping"):
            self._write(now)
            self._commit(now)
            self._check_fencing()
        elif self.phase == "starting" and self.node.disk.has_synced(self.ready_at):
            self.must_reload = False
            self.upstream = self.node.disk.upstream
            self._enter("standby" if self.node.disk.is_standby else "primary")

    def _enter(self, phase: str, why: str = "") -> None:
        self.phase = phase
        Scheduler.active.notify(self.waiters)
        Scheduler.active.note(self.node.name, f"PostgreSQL: {phase} at {self.wal} {why}".rstrip())

    def _write(self, now: float) -> None:
        is_serving = self.is_open and self.phase == "primary"
        if not (is_serving or self.has_unflushed):
            return
        self._flush_began = self._flush_began or now
        if self.node.disk.has_synced(self._flush_began):
            self._flush_began, self.has_unflushed = None, False
            self.node.disk.wal = Wal(self.wal.branch, self.wal.end + RECORD_BYTES)
            self.node.disk.replayed = self.wal.end
            Scheduler.active.notify(self.waiters)
            if is_serving:
                self._commits.append(self.wal.end)

    def _commit(self, now: float) -> None:
        cluster, is_stopping = self.node.cluster, self.phase == "stopping"
        timeout_s = self.node.settings.timing.wal_sender_timeout_s if is_stopping else WALSENDER_TIMEOUT_S
        for name, link in list(self.senders.items()):
            is_reset = link.standby.link is not link and cluster.network.connects(
                self.node, link.standby.node
            )
            if is_reset or now - link.replied_at > timeout_s:
                del self.senders[name]
        lsns = [
            link.acknowledged for link in self.senders.values() if link.standby.node.ordinal < self.members
        ]
        needed, committed = self.members // 2, 0
        if not needed:
            needed, lsns = 1, [self.wal.end]
        while len(lsns) >= needed and self._commits and self._commits[0] <= sorted(lsns)[-needed]:
            committed = self._commits.popleft()
        if committed:
            cluster.ledger.acknowledge(Wal(self.wal.branch, committed))
        is_sent = is_stopping and all(link.acknowledged == self.wal.end for link in self.senders.values())
        if is_sent and not self.has_unflushed:
            self.exit("fast shutdown")

    def _check_fencing(self) -> None:
        """Count steps instead of time, because a frozen node serves no reads."""
        last, node = self.node.cluster.ledger.last, self.node
        is_deposed = last is not None and last.branch.epoch > self.wal.branch.epoch
        if not (is_deposed and self.phase == "primary" and self.is_open) or node.is_impaired:
            return
        self._deposed_steps += 1
        if self._deposed_steps * STEP_S > FENCED_S:
            raise Violation("not fenced", f"the deposed {node.name} has served reads for {FENCED_S:.0f} s")

    def _recover(self, now: float) -> None:
        disk = self.node.disk
        if self.must_reload:
            self.must_reload, self.upstream = False, disk.upstream
        if self.link is not None:
            self._receive(self.link, now)
        elif self.agent_upstream is not None:
            self._connect(*self.agent_upstream, now, in_agent=True)
        elif self.upstream is not None and self.is_settled and self.promote_at is None:
            self._connect(*self.upstream, now, in_agent=False)
        if not disk.is_stalled and Scheduler.active.random.random() < 0.8:
            disk.replayed = min(self.wal.end, disk.replayed + self.node.replay_bytes)
        if self.promote_at is not None and self.is_settled and disk.has_synced(self.promote_at):
            self._promote()

    def _promote(self) -> None:
        self.close_link()
        disk, wal = self.node.disk, self.wal
        assert disk.vote is not None
        branch = Branch(self.node.name, disk.vote.leading, wal.branch.timeline + 1, wal.end, wal.branch)
        disk.wal, disk.is_standby = Wal(branch, wal.end + RECORD_BYTES), False
        self._enter("primary")
        self.node.cluster.ledger.promote(branch)

    def _connect(self, name: str, epoch: int, now: float, *, in_agent: bool) -> None:
        source = self.node.cluster.named(name)
        primary = source.primary_for(self.node)
        if primary is None or source.disk.slots_epoch != epoch or self.node.name in primary.senders:
            return
        if not primary.wal.contains(self.wal) or source.disk.version != self.node.disk.version:
            raise Violation("diverged standby", f"{self.node.name} connects to {name} with {self.wal}")
        self.link = Link(primary, self, next(self.node.cluster.pids), (name, epoch), in_agent, now, now)
        primary.senders[self.node.name] = self.link

    def _receive(self, link: Link, now: float) -> None:
        network, node, source = self.node.cluster.network, self.node, link.primary.node
        hears, is_heard = network.carries(source, node), network.carries(node, source)
        is_sending = link.primary.senders.get(node.name) is link
        if link.unflushed is None:
            is_unwanted = link.upstream != (self.agent_upstream if link.in_agent else self.upstream)
            is_silent = now - link.heard_at > node.settings.timing.wal_sender_timeout_s
            if is_unwanted or is_silent or (hears and not is_sending):
                return self.close_link()
            if hears and (is_heard or now - link.replied_at < TCP_WINDOW_S):
                link.heard_at = now
                # Skip some steps, so that the standbys differ in what they have when the primary fails.
                if link.primary.wal.end > self.wal.end and Scheduler.active.random.random() < 0.85:
                    link.unflushed = (link.primary.wal, now)
        if link.unflushed is not None:
            if not node.disk.has_synced(link.unflushed[1]):
                return None
            self._store(link.unflushed[0])
            link.unflushed, link.heard_at = None, now
        if is_heard:
            link.acknowledged, link.replied_at = self.wal.end, now
        return None

    def _store(self, wal: Wal) -> None:
        self.node.disk.wal, self.received = wal, wal.end
