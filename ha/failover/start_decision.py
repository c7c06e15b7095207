"""Decide how PostgreSQL starts on its data: as a new cluster, as the primary it was, as a standby, or not yet."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from ha.postgres.data_directory import LocalData
from ha.postgres.status import NodeStatus
from ha.quorum.record import NEVER, Lost, Memory, Quorum, Record
from ha.quorum.recovery import restart

__all__ = ["Bootstrap", "Resume", "Start", "StartStandby", "Wait", "decide_start"]

ELECTION_GRACE_S = 4.0
"""How long a primary whose PostgreSQL ended stays down while its peers can elect without it: three times what a vote
and a promotion take. After that it resumes in place."""


@dataclass(frozen=True)
class Wait:
    """Start nothing yet."""

    why: str


@dataclass(frozen=True)
class Bootstrap:
    """Start the cluster for the first time, with initdb on this instance."""


@dataclass(frozen=True)
class Resume:
    """Go on in place as the primary of the epoch it led (failover.md, rule 13)."""

    record: Record
    promoted: bool
    """Whether PostgreSQL was seen to be promoted; else it starts as a standby and is promoted again."""


@dataclass(frozen=True)
class StartStandby:
    """Start without an upstream, replay everything, and vote; whom to follow is decided then."""

    record: Record


Start = Wait | Bootstrap | Resume | StartStandby


def decide_start(
    quorum: Quorum,
    memory: Memory,
    local: LocalData,
    peers: Mapping[str, NodeStatus | None],
    waited_s: float,
    *,
    yielding: bool = False,
    missed: bool = False,
) -> Start:
    """Decide how PostgreSQL starts; never read-write on silence. After Wait the next tick asks again.

    A silent peer is None. waited_s: since PostgreSQL was found not running. yielding: this instance hands over, and
    starts only as a standby, when it is needed or the switchover is over. missed: the others lack its vote under
    another number of members that counts. How to fill an empty or damaged volume, or one without its record, is decided
    by `next_action`.
    """
    answers = [answer for answer in peers.values() if answer is not None]
    if not local.present:
        return _start_empty(quorum, memory, peers)
    if local.damaged:
        return Wait("a rewind did not end; waiting for a primary to clone from")
    bound = restart(memory)
    if isinstance(bound, Lost):
        return Wait(bound.why)
    record = bound.record
    roles = [answer.role for answer in answers if isinstance(answer.memory, Record)]
    voters, patient = roles.count("standby"), waited_s < ELECTION_GRACE_S
    electors = voters + roles.count("primary")
    if yielding and record.leading != NEVER and electors >= quorum.needed and patient and not missed:
        # A start and a stop of PostgreSQL would slow down the promotion that clients wait for.
        return Wait(f"{electors} members can settle the handover without this node")
    if record.leading == NEVER or record.promise != record.leading:
        return StartStandby(record)
    if any(_knows_newer(answer, record) for answer in answers):
        return StartStandby(record)
    if len(answers) + 1 < quorum.members // 2 + 1:
        # Cut off, it votes as soon as it is heard again, and leads only after that.
        return StartStandby(record)
    if voters >= quorum.needed and patient:
        return Wait(f"{voters} standbys can elect a primary without this node")
    if yielding:
        return StartStandby(record)
    return Resume(record, promoted=bool(record.history and record.history[-1].timeline))


def _start_empty(quorum: Quorum, memory: Memory, peers: Mapping[str, NodeStatus | None]) -> Start:
    silent = sorted(name for name, peer in peers.items() if peer is None)
    if quorum.ordinal != 0:
        return Wait("this volume is empty; waiting for a primary to clone from")
    if silent:
        return Wait(f"this volume is empty and {', '.join(silent)} did not answer")
    if any(peer and not _is_blank(peer) for peer in peers.values()):
        return Wait("this volume is empty and a peer has data; waiting for a primary to clone from")
    led = isinstance(memory, Record) and memory.highest > 0
    return (
        Wait("the data is gone, and it led once: run `ha unlock` on another member") if led else Bootstrap()
    )


def _is_blank(peer: NodeStatus) -> bool:
    """Return whether a peer has no data and never had any."""
    return peer.role == "empty" and isinstance(peer.memory, Lost) and peer.memory.blank


def _knows_newer(peer: NodeStatus, record: Record) -> bool:
    return isinstance(peer.memory, Record) and peer.memory.highest > record.leading
