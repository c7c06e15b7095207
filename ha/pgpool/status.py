"""What one round found: pgpool's view, each server's own answer, and which server is really the primary."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Any

from ha.base.settings import MOST_MEMBERS

__all__ = ["UNKNOWN_EPOCH", "Backend", "Node", "PoolFacts", "view_primary"]

UNKNOWN_EPOCH = -1
"""Below every epoch of the vote, which begin at 0."""
ATTACHED = ("up", "waiting")
"""pgpool sends sessions to both; `waiting` is `up` before the first connection."""


@dataclass(frozen=True)
class Node:
    """One PostgreSQL's answer to a direct question; `error` is set when there was none.

    epoch: what it leads or follows, -1 when it does not know. streaming: its walreceiver streams.
    replicas: the standbys that stream from it and keep up. connected: those with a WAL sender, however far behind.
    gone: it is down, not slow: its pod is gone, it refuses connections, or it has become unreachable. refuses: it is
    alive, and this role lacks a privilege or the password. full: it is alive, and has no connection slot for this role.
    members: the length of its list of synchronous standbys. upstream: the instance it streams from. is_open: it accepts
    clients. replayed: a standby's replay position. silent_s: for how long not even a late answer has arrived.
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
    silent_s: float = 0.0

    @property
    def is_alive(self) -> bool:
        """Whether it answered, if only by refusing this role."""
        return not self.error or self.refuses or self.full

    @property
    def is_primary(self) -> bool:
        """It answered and is out of recovery, which alone does not make it the true primary."""
        return self.in_recovery is False

    @property
    def role(self) -> str:
        """In a word."""
        return "unknown" if self.error else "primary" if self.is_primary else "standby"

    @property
    def rank(self) -> tuple[int, int]:
        """Orders histories: by epoch, and by timeline only among those who know no epoch.

        Two winners from one parent write the same timeline number.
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
    """One round: view (None: pgpool did not answer PCP) and nodes (asked after the view, so never older).

    silent_s: seconds since pgpool's last sign of life (probe.py). full: there is none because every
    child has a client. searching: pgpool may still be looking for a primary by itself. doubt: names do not resolve, or
    not in time. avoided: lagging standbys that get no new sessions. moved: attached backends whose address is
    another one than when they were attached. stuck: children of pgpool that hang on a server that is gone. recalled:
    the view is the last round's, because a server was promoted meanwhile. believed: pgpool's primary in the last view
    there was. members: how many voting instances pgpool was started with.
    """

    view: tuple[Backend, ...] | None
    nodes: tuple[Node, ...]
    silent_s: float = 0.0
    searching: bool = True
    doubt: bool = False
    avoided: tuple[str, ...] = ()
    moved: tuple[str, ...] = ()
    stuck: tuple[int, ...] = ()
    recalled: bool = False
    full: bool = False
    believed: str = ""
    members: int = 0

    @property
    def truth(self) -> Node | None:
        """The true primary: the one of the newest history that any server answered with. None for none, or two.

        A primary behind a standby's history is deposed even while its successor is silent.
        """
        newest = max((node.rank for node in self.nodes if not node.error), default=None)
        primaries = [node for node in self.nodes if node.is_primary and node.rank == newest]
        return primaries[0] if len(primaries) == 1 else None

    @property
    def agrees(self) -> bool:
        """Whether pgpool sends writes to the true primary, and there is one."""
        believed = view_primary(self.view or ())
        return believed is not None and self.truth is not None and believed.name == self.truth.name

    @property
    def present_members(self) -> int:
        """How many members there are: as the primary says; five where a standby streams from one not asked."""
        if self.truth is not None:
            return self.truth.members or self.members
        asked = {"", *(node.name for node in self.nodes)}
        return MOST_MEMBERS if any(node.upstream not in asked for node in self.nodes) else self.members

    def is_growing(self, node: Node) -> bool:
        """Whether a standby has restarted for more members, so that what it shows may soon be unacknowledged."""
        return node.members > self.members and bool(node.in_recovery) and node in self.nodes[: self.members]

    def is_lost_by_standbys(self, name: str) -> bool:
        """Whether at least one standby answers, and none of those that answer streams from this instance."""
        return any(node.in_recovery for node in self.nodes) and not self.is_streamed_from(name)

    def is_streamed_from(self, name: str) -> bool:
        """Whether a standby reports that it streams from this instance."""
        return any(node.streaming and node.upstream == name for node in self.nodes)

    def deposed(self, name: str) -> bool:
        """Whether this node leads an epoch below one that another leads or follows: certain without a true primary.

        Not so by timeline: a standby of the same primary may be the first to show its new number.
        """
        node = self.node(name)
        newest = max((other.epoch for other in self.nodes if not other.error), default=UNKNOWN_EPOCH)
        return node.is_primary and UNKNOWN_EPOCH < node.epoch < newest

    def worth_using(self, name: str) -> bool:
        """Whether a starting pgpool should have this node up: one connect to a frozen server hangs its start.

        Without a true primary all are worth a try; a server that refuses connections delays no client.
        """
        node = self.node(name)
        return (
            self.truth is None or node == self.truth or node.in_recovery is True or node.refuses or node.full
        )

    def node(self, name: str) -> Node:
        """The answer of that node; one with an error when it was not asked."""
        return next((node for node in self.nodes if node.name == name), Node(name, error="not asked"))

    def to_json(self) -> dict[str, Any]:
        """For the log and /status."""
        truth = self.truth
        # `held` and `renewing` described pgpool's health check. They stay for clients that read these keys.
        return {**asdict(self), "held": (), "renewing": False, "truth": truth.name if truth else None}


def view_primary(view: tuple[Backend, ...]) -> Backend | None:
    """The backend pgpool sends writes to."""
    return next((b for b in view if b.attached and b.role == "primary"), None)
