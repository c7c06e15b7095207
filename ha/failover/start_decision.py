"""Decide how PostgreSQL starts: as a new cluster, as the primary that it was, as a standby, or not yet."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from ha.base.timeouts import ELECTION_GRACE_S, SWITCHOVER_GRACE_S
from ha.postgres.data_directory import LocalData
from ha.postgres.monitoring.status import NodeStatus, is_confirmed, witnesses
from ha.quorum.record import NEVER, Lost, Memory, Quorum, Record
from ha.quorum.recovery import restart

__all__ = ["Bootstrap", "Resume", "Start", "StartStandby", "Wait", "decide_start"]


@dataclass(frozen=True)
class Wait:
    """Start nothing yet."""

    why: str


@dataclass(frozen=True)
class Bootstrap:
    """Start the cluster for the first time, with initdb on this instance."""


@dataclass(frozen=True)
class Resume:
    """Resume as the primary of the same epoch, without an election (failover.md, rule 13)."""

    record: Record
    promoted: bool
    """Whether PostgreSQL's promotion was completed. If not, it starts as a standby and is promoted again."""


@dataclass(frozen=True)
class StartStandby:
    """Start as a standby without an upstream, replay all local WAL, and vote. The primary to follow is chosen later."""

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
    switched: bool = False,
) -> Start:
    """Decide how PostgreSQL starts. It never starts read-write while most peers are unreachable.

    After Wait the next tick decides again. How to refill an empty or damaged volume, or one without a vote record, is
    decided by `next_action`.

    peers: None for an unreachable peer. waited_s: how long PostgreSQL has been down.
    yielding: this instance is in a switchover or terminating. It starts only as a standby, when its vote is needed or
    the switchover is over.
    missed: during scaling, the others need this instance's vote for a majority of the old or the new size.
    switched: PostgreSQL was shut down for a switchover, and this pod stays.
    """
    answers = [answer for answer in peers.values() if answer is not None]
    if not local.present:
        return _start_empty(quorum, memory, peers)
    if local.damaged:
        return Wait("a rewind or clone did not finish; waiting for a primary to clone from")
    bound = restart(memory)
    if isinstance(bound, Lost):
        return Wait(bound.why)
    record = bound.record
    voting = [answer for answer in answers if isinstance(answer.vote_record, Record)]
    voters, patient = sum(one.role == "standby" for one in voting), waited_s < ELECTION_GRACE_S
    electors = sum(one.role in ("standby", "primary") and not _is_sick(one) for one in voting)
    is_needed = missed or not patient or (switched and waited_s >= SWITCHOVER_GRACE_S)
    is_replaced = any(answer.primary_in_epoch is not None and is_confirmed(answer) for answer in answers)
    makes_way = yielding or (record.floor == record.leading and not is_replaced)
    if makes_way and record.leading != NEVER and electors >= quorum.needed and not is_needed:
        # A start, and above all a crash recovery, would slow down the promotion that clients are waiting for.
        return Wait(f"{electors} instances can replace this primary without it")
    if record.leading == NEVER or record.promise != record.leading:
        return StartStandby(record)
    if any(_knows_newer(answer, record) for answer in answers):
        return StartStandby(record)
    if witnesses(record, peers) + 1 < quorum.members // 2 + 1:
        # This instance is cut off. As a standby it can vote when the network returns, and needs an election to be
        # primary.
        return StartStandby(record)
    if voters >= quorum.needed and patient:
        return Wait(f"{voters} standbys can elect a primary without this instance")
    if yielding:
        return StartStandby(record)
    return Resume(record, promoted=bool(record.history and record.history[-1].timeline))


def _is_sick(peer: NodeStatus) -> bool:
    """Return whether a peer may be unable to vote, or to acknowledge the commits of a new primary."""
    return peer.has_slow_logins or (peer.disk_space is not None and peer.disk_space.is_full)


def _start_empty(quorum: Quorum, memory: Memory, peers: Mapping[str, NodeStatus | None]) -> Start:
    silent = sorted(name for name, peer in peers.items() if peer is None)
    if quorum.ordinal != 0:
        return Wait("this volume is empty; waiting for a primary to clone from")
    if silent:
        return Wait(f"this volume is empty and {', '.join(silent)} did not respond")
    if any(peer and not _is_blank(peer) for peer in peers.values()):
        return Wait("this volume is empty and a peer has data; waiting for a primary to clone from")
    led = isinstance(memory, Record) and memory.highest > 0
    return (
        Wait("this instance has lost data that it once had, and no other instance has any")
        if led
        else Bootstrap()
    )


def _is_blank(peer: NodeStatus) -> bool:
    """Return whether a peer has no data and never had any."""
    return peer.role == "empty" and isinstance(peer.vote_record, Lost) and peer.vote_record.blank


def _knows_newer(peer: NodeStatus, record: Record) -> bool:
    return isinstance(peer.vote_record, Record) and peer.vote_record.highest > record.leading
