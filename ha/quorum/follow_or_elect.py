"""Decide whether to follow a primary, start an election or step down (failover.md, rules 10, 11, 15 and 20).

The agent calls `next_action` in every iteration of its loop and carries out the result.

A hold is a vote in an election that may still be won; it forbids the voter to follow an older primary.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from ha.quorum.candidacy import EpochState, epoch_state
from ha.quorum.record import NEVER, Epoch, Lost, Memory, Quorum, Record, Sizes, Term
from ha.quorum.recovery import rebuilt_record
from ha.quorum.sizes import largest, largest_known, newest, proposed
from ha.quorum.vote import Bound, Facts, Peer

__all__ = [
    "Follow",
    "NextAction",
    "Reclone",
    "Release",
    "StartElection",
    "Stay",
    "StepDown",
    "adopt",
    "follow",
    "may_take_over",
    "next_action",
    "release",
    "why_not_follow",
]


@dataclass(frozen=True)
class Stay:
    """Nothing to do."""

    why: str


@dataclass(frozen=True)
class StepDown:
    """Stop this primary immediately. It restarts as a standby without an upstream, and can then vote."""

    why: str


@dataclass(frozen=True)
class Release:
    """The candidates of these epochs have given up: call `release` to drop the holds on them."""

    closed: tuple[tuple[Epoch, EpochState], ...]


@dataclass(frozen=True)
class Follow:
    """Replicate from this primary: call `follow`."""

    ordinal: int
    epoch: Epoch


@dataclass(frozen=True)
class StartElection:
    """Become a candidate: call `start_election`."""

    why: str


@dataclass(frozen=True)
class Reclone:
    """Store this record in place of the lost one, then clone from the instance with this ordinal."""

    record: Record
    ordinal: int


NextAction = Stay | StepDown | Release | Follow | StartElection | Reclone


def next_action(
    quorum: Quorum, record: Memory, facts: Facts, peers: Sequence[Peer], *, election_due: bool
) -> NextAction:
    """Decide the action for one iteration of the agent's loop.

    election_due: this instance has been without a primary for longer than its random back-off.
    """
    known = largest_known(quorum, record, {peer.ordinal: peer.vote_record for peer in peers})
    leader = max(
        (p for p in peers if p.primary_in_epoch is not None and p.ordinal < known),
        key=_primary_epoch,
        default=None,
    )
    if isinstance(record, Lost):
        return _reclone(quorum, record, peers, leader)
    if facts.primary:
        return _primary(quorum, record, facts, peers)
    if closed := _closed(quorum, record, peers):
        return Release(closed)
    why = "no instance reports that it is primary"
    if leader is not None:
        forbidden = why_not_follow(record, _primary_epoch(leader))
        if forbidden is None and facts.following == leader.primary_in_epoch:
            return Stay(f"following the primary of epoch {leader.primary_in_epoch}")
        if (forbidden := forbidden or _why_not_yet(quorum, leader)) is None:
            return Follow(leader.ordinal, _primary_epoch(leader))
        why = forbidden
    if record.asking is not None:
        return Stay(f"its election for epoch {record.asking} is open")
    if not election_due or not facts.has_complete_data or proposed(quorum, record) is None:
        return Stay(why if facts.has_complete_data else "a clone or rewind is unfinished")
    return StartElection(why)


def _why_not_yet(quorum: Quorum, leader: Peer) -> str | None:
    """Return why a non-voting instance must wait before it follows this primary, or None (rule 20).

    The voting standbys must follow first. Otherwise a non-voting instance could be the only standby that has the new
    primary's first WAL record.
    """
    theirs = quorum.resized(newest(leader.vote_record) or quorum.members)
    if quorum.ordinal < theirs.members or leader.confirming >= theirs.sync_standbys:
        return None
    return f"this instance does not vote, and the primary of epoch {leader.primary_in_epoch} lacks synchronous standbys"


def _primary_epoch(peer: Peer) -> Epoch:
    return NEVER if peer.primary_in_epoch is None else peer.primary_in_epoch


def _primary(quorum: Quorum, record: Record, facts: Facts, peers: Sequence[Peer]) -> NextAction:
    if record.promise != record.leading:
        return StepDown(
            f"this primary of epoch {record.leading} has promised the higher epoch {record.promise}"
        )
    known = [p.vote_record for p in peers if isinstance(p.vote_record, Record) and p.ordinal < quorum.members]
    latest = max((max(r.leading, r.floor) for r in known), default=NEVER)
    if latest > record.leading:
        return StepDown(f"a peer knows a primary of epoch {latest}, newer than this epoch {record.leading}")
    held = max((hold for r in known for hold in r.holds), default=NEVER)
    if held > record.leading and facts.confirming < quorum.sync_standbys:
        return StepDown(
            f"{facts.confirming} standbys acknowledge commits, and a peer has voted for epoch {held}"
        )
    return Stay("this instance is primary")


def _closed(quorum: Quorum, record: Record, peers: Sequence[Peer]) -> tuple[tuple[Epoch, EpochState], ...]:
    """Return the holds whose candidates have given up, according to their last polled records (rule 10)."""
    owners = {peer.ordinal: peer.vote_record for peer in peers}
    members = largest(record) or quorum.members
    states = [
        (hold, epoch_state(owners[hold.owner(members)], hold))
        for hold in sorted(record.holds)
        if hold.owner(members) in owners
    ]
    return tuple((hold, state) for hold, state in states if state is EpochState.CLOSED)


def _reclone(quorum: Quorum, record: Lost, peers: Sequence[Peer], leader: Peer | None) -> NextAction:
    if leader is None:
        return Stay(f"{record.why}; no primary to clone from yet")
    lsns = {peer.ordinal: peer.lsn for peer in peers if peer.has_complete_data}
    lost = {peer.ordinal for peer in peers if peer.lost_earlier}
    updated = rebuilt_record(quorum, {peer.ordinal: peer.vote_record for peer in peers}, lsns, lost)
    if isinstance(updated, str):
        return Stay(updated)
    why = why_not_follow(updated, _primary_epoch(leader)) or _why_not_yet(quorum, leader)
    return Stay(why) if why else Reclone(updated, leader.ordinal)


def may_take_over(record: Memory, handoff: Epoch) -> bool:
    """Return whether to accept a switchover request from the stopped primary of epoch `handoff` (rule 14).

    A normal election follows. This check only keeps a late request from disturbing a newer primary.
    """
    return isinstance(record, Record) and record.floor == handoff


def release(record: Record, states: Mapping[Epoch, EpochState]) -> Record:
    """Return the record without the holds on epochs that their candidates report as closed (rule 10)."""
    done = {epoch for epoch, state in states.items() if state is EpochState.CLOSED}
    return replace(record, holds=record.holds - done)


def why_not_follow(record: Memory, epoch: Epoch) -> str | None:
    """Return why this instance must not replicate from the primary of `epoch`, or None if it may (rule 11)."""
    if isinstance(record, Lost):
        return record.why
    if epoch < record.floor:
        return f"this instance was or followed the primary of epoch {record.floor}, newer than epoch {epoch}"
    if higher := [hold for hold in record.holds if hold > epoch]:
        return f"this instance voted for epoch {max(higher)}, which may still win, and epoch {epoch} is older"
    if epoch == record.leading:
        return f"this instance was the primary of epoch {epoch} itself"
    return None


def follow(record: Memory, epoch: Epoch, history: tuple[Term, ...] | None, sizes: Sizes = ()) -> Bound | str:
    """Return the record to store before connecting to the primary of `epoch`, or the reason not to follow it.

    The record rules out all older primaries, and closes this instance's own open election. history: the primary's
    history if the local data is a prefix of it (Way.STREAM). Pass None if a rewind or clone must come first, and call
    `adopt` afterwards. sizes: the primary's cluster sizes, which include all that still count (rule 18).
    """
    why = why_not_follow(record, epoch)
    if why is not None or isinstance(record, Lost):
        return why or ""
    updated = replace(
        record.without_candidacy(),
        floor=epoch,
        promise=max(record.promise, epoch),
        holds=frozenset(),
        sizes=sizes,
    )
    return Bound(updated if history is None else adopt(updated, history))


def adopt(record: Record, history: tuple[Term, ...]) -> Record:
    """Return the record with `history` adopted. The local data must be a prefix of that history by now."""
    return replace(record, history=history)
