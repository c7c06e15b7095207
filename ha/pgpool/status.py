"""The facts of one round: pgpool's view, each instance's own answer, and which instance is really the primary.

A round is one pass of the pooler agent's loop. pgpool's view is its list of backends, read over its control port (PCP).
"""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Any

from ha.base.settings import MAX_VOTERS

__all__ = ["UNKNOWN_EPOCH", "Backend", "Node", "PoolFacts", "view_primary"]

UNKNOWN_EPOCH = -1
"""Lower than every election epoch; those begin at 0."""
ATTACHED = ("up", "waiting")
"""The statuses of a backend that pgpool sends sessions to. `waiting` means `up`, but not yet connected to."""


@dataclass(frozen=True)
class Node:
    """One instance's answer to the agent's query. `error` is set if there was no answer.

    epoch: the election epoch in which it is primary or standby, or -1 if unknown.
    streaming: its WAL receiver is streaming.
    replicas: the standbys that stream from it and do not lag.
    gone: it is down, not slow: its pod is gone, it refuses connections, or it has become unreachable.
    refuses: it is alive, but refuses the agent's password or privileges.
    full: it is alive, but has no connection slot for the agent.
    members: the length of its list of synchronous standbys.
    upstream: the instance from which it streams.
    is_open: it accepts clients.
    replayed: a standby's replay position.
    connected: the standbys that have a WAL sender, however far behind.
    has_module: it has loaded ha/module, which keeps PgBouncer's clients apart.
    silent_s: for how long not even a late answer has arrived.
    login_s: how long a new login takes, as its agent reports; None if that is unknown (login_times.py).
    is_login_pending: that time is still growing.
    """

    name: str
    in_recovery: bool | None = None
    epoch: int = UNKNOWN_EPOCH
    timeline: int = 0
    streaming: bool = False
    replicas: tuple[str, ...] = ()
    error: str = ""
    gone: bool = False
    refuses: bool = False
    full: bool = False
    members: int = 0
    upstream: str = ""
    is_open: bool = True
    address: str = ""
    replayed: str = ""
    connected: tuple[str, ...] = ()
    has_module: bool = True
    silent_s: float = 0.0
    login_s: float | None = None
    is_login_pending: bool = False

    @property
    def is_alive(self) -> bool:
        """Whether it answered, even if only by refusing the agent's login."""
        return not self.error or self.refuses or self.full

    @property
    def is_primary(self) -> bool:
        """Whether it answered and is not in recovery. It may still be a deposed primary."""
        return self.in_recovery is False

    @property
    def role(self) -> str:
        """The role as a word: primary, standby or unknown."""
        return "unknown" if self.error else "primary" if self.is_primary else "standby"

    @property
    def rank(self) -> tuple[int, int]:
        """The sort key for finding the newest primary: the epoch first, then the timeline.

        The timeline alone is not enough: two standbys promoted from the same parent get the same timeline number.
        """
        return self.epoch, self.timeline


@dataclass(frozen=True)
class Backend:
    """One backend as pgpool sees it."""

    index: int
    name: str
    status: str
    role: str

    @property
    def attached(self) -> bool:
        """Whether pgpool uses this backend for new sessions."""
        return self.status in ATTACHED


@dataclass(frozen=True)
class PoolFacts:
    """The results of one round.

    view: pgpool's backends, or None if PCP did not answer.
    nodes: the instances' answers. They are queried after the view, so they are never older.
    silent_s: seconds since pgpool's last sign of life (probe.py).
    doubt: DNS lookups fail or time out.
    avoided: lagging or slow standbys that get no new sessions.
    moved: attached backends whose address has changed since they were attached.
    stuck: child processes of pgpool that hang on an instance that is gone.
    full: pgpool is silent only because every child process has a client.
    believed: pgpool's primary in the last view that could be read.
    members: the number of voting instances with which pgpool was started.
    view_age_s: seconds since the view was read. On a busy node, the queries after it can take seconds.
    """

    view: tuple[Backend, ...] | None
    nodes: tuple[Node, ...]
    silent_s: float = 0.0
    doubt: bool = False
    avoided: tuple[str, ...] = ()
    moved: tuple[str, ...] = ()
    stuck: tuple[int, ...] = ()
    full: bool = False
    believed: str = ""
    members: int = 0
    view_age_s: float = 0.0

    @property
    def truth(self) -> Node | None:
        """The actual primary: the one with the newest epoch and timeline of all answers. None unless exactly one is.

        A primary whose epoch or timeline is older than a standby's is deposed, even if its successor does not answer.
        """
        newest = max((node.rank for node in self.nodes if not node.error), default=None)
        primaries = [node for node in self.nodes if node.is_primary and node.rank == newest]
        return primaries[0] if len(primaries) == 1 else None

    @property
    def agrees(self) -> bool:
        """Whether there is an actual primary and pgpool sends writes to it."""
        believed = view_primary(self.view or ())
        return believed is not None and self.truth is not None and believed.name == self.truth.name

    @property
    def present_members(self) -> int:
        """The number of voting instances, as the primary reports it.

        Without a primary, a standby that streams from an instance unknown here shows that the cluster has grown to
        five.
        """
        if self.truth is not None:
            return self.truth.members or self.members
        asked = {"", *(node.name for node in self.nodes)}
        return MAX_VOTERS if any(node.upstream not in asked for node in self.nodes) else self.members

    def is_growing(self, node: Node) -> bool:
        """Return whether this standby is already configured for more voting instances than pgpool is.

        With five instances, a standby may show rows that a failover could still lose, so it must not serve reads.
        """
        return node.members > self.members and bool(node.in_recovery) and node in self.nodes[: self.members]

    def is_lost_by_standbys(self, name: str) -> bool:
        """Whether at least one standby answers, and none of those that answer streams from this instance."""
        return any(node.in_recovery for node in self.nodes) and not self.is_streamed_from(name)

    def is_streamed_from(self, name: str) -> bool:
        """Whether a standby reports that it streams from this instance."""
        return any(node.streaming and node.upstream == name for node in self.nodes)

    def deposed(self, name: str) -> bool:
        """Return whether this instance is primary in an older epoch than another instance reports.

        This is certain even if the new primary does not answer. Timelines prove nothing here, because a standby may
        show its own primary's new timeline first.
        """
        node = self.node(name)
        newest = max((other.epoch for other in self.nodes if not other.error), default=UNKNOWN_EPOCH)
        return node.is_primary and UNKNOWN_EPOCH < node.epoch < newest

    def starts_as_up(self, name: str) -> bool:
        """Return whether a starting pgpool should mark this instance as up. Sessions would hang on a frozen backend.

        Without an actual primary all instances are marked up; one that refuses connections delays no client.
        """
        node = self.node(name)
        return (
            self.truth is None or node == self.truth or node.in_recovery is True or node.refuses or node.full
        )

    def node(self, name: str) -> Node:
        """Return this instance's answer, or a Node with an error if it was not queried."""
        return next((node for node in self.nodes if node.name == name), Node(name, error="not queried"))

    def describe(self) -> str:
        """Return one line for the log: the primary, where pgpool sends writes, and what is out of order."""
        truth, believed = self.truth, view_primary(self.view or ())
        writes = f"sends writes to {believed.name}" if believed else "has no primary"
        silent = ", ".join(node.name for node in self.nodes if not node.is_alive)
        detached = ", ".join(backend.name for backend in self.view or () if not backend.attached)
        parts = (
            f"{truth.name} is primary of epoch {truth.epoch}" if truth else "no primary answers",
            f"pgpool {writes if self.view else 'has not reported its backends'}",
            f"no answer from {silent}" if silent else "",
            *(f"{node.name} refuses the agent's login" for node in self.nodes if node.refuses or node.full),
            f"pgpool does not use {detached}" if detached else "",
            "DNS lookups fail" if self.doubt else "",
            "all connection slots are in use" if self.full else "",
        )
        return "; ".join(filter(None, parts))

    def to_json(self) -> dict[str, Any]:
        """Return the facts as JSON, for /status."""
        truth = self.truth
        return {**asdict(self), "truth": truth.name if truth else None}


def view_primary(view: tuple[Backend, ...]) -> Backend | None:
    """Return the backend to which pgpool sends writes."""
    return next((b for b in view if b.attached and b.role == "primary"), None)
