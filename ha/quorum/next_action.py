"""Decide what an instance does next by itself, and whom it may follow (failover.md, rules 10, 11, 15 and 20).

`next_action` is asked at every tick; the agent carries out what it says.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from ha.quorum.candidacy import EpochState, says
from ha.quorum.record import NEVER, Epoch, Lost, Memory, Position, Quorum, Record, Sizes, Term
from ha.quorum.recovery import rebuilt_record
from ha.quorum.sizes import largest, largest_known, merged, newest, proposed
from ha.quorum.vote import Act, Bound, Facts, Peer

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
    "rank",
    "release",
    "why_not_follow",
]


@dataclass(frozen=True)
class Stay:
    """Nothing to do."""

    why: str


@dataclass(frozen=True)
class StepDown:
    """Stop this primary at once; it starts again as a standby without upstream and votes."""

    why: str


@dataclass(frozen=True)
class Release:
    """These holds have ended: `release` the record."""

    closed: tuple[tuple[Epoch, EpochState], ...]


@dataclass(frozen=True)
class Follow:
    """Receive from this member from now on: `follow`."""

    ordinal: int
    epoch: Epoch


@dataclass(frozen=True)
class StartElection:
    """Become a candidate: `start_election`."""

    why: str


@dataclass(frozen=True)
class Reclone:
    """Write this record in place of the lost one, then clone from that member."""

    record: Record
    ordinal: int


NextAction = Stay | StepDown | Release | Follow | StartElection | Reclone


def next_action(
    quorum: Quorum, memory: Memory, facts: Facts, peers: Sequence[Peer], *, election_due: bool
) -> NextAction:
    """Decide one tick's action.

    election_due: this instance has followed no primary for longer than its random back-off.
    """
    known = largest_known(quorum, memory, {peer.ordinal: peer.memory for peer in peers})
    leader = max((p for p in peers if p.leads is not None and p.ordinal < known), key=_led, default=None)
    if isinstance(memory, Lost):
        return _reclone(quorum, memory, peers, leader)
    if facts.primary:
        return _primary(quorum, memory, facts, peers)
    if closed := _closed(quorum, memory, peers):
        return Release(closed)
    why = "no member says that it is primary"
    if leader is not None:
        forbidden = why_not_follow(memory, _led(leader))
        if forbidden is None and facts.following == leader.leads:
            return Stay(f"it follows {leader.leads}")
        if (forbidden := forbidden or _why_not_yet(quorum, leader)) is None:
            return Follow(leader.ordinal, _led(leader))
        why = forbidden
    if memory.asking is not None:
        return Stay(f"it stands with {memory.asking}")
    if not election_due or not facts.whole or proposed(quorum, memory) is None:
        return Stay(why if facts.whole else "a clone or rewind is unfinished")
    return StartElection(why)


def _why_not_yet(quorum: Quorum, leader: Peer) -> str | None:
    """Return why a non-member waits: it follows last (rule 20), or it alone could hold this primary's first record."""
    theirs = quorum.resized(newest(leader.memory) or quorum.members)
    if quorum.ordinal < theirs.members or leader.confirming >= theirs.sync_standbys:
        return None
    return f"it is no member, and the members do not confirm to {leader.leads} yet"


def _led(peer: Peer) -> Epoch:
    return NEVER if peer.leads is None else peer.leads


def _primary(quorum: Quorum, record: Record, facts: Facts, peers: Sequence[Peer]) -> NextAction:
    if record.promise != record.leading:
        return StepDown(f"it has promised {record.promise}, which is above its {record.leading}")
    known = [p.memory for p in peers if isinstance(p.memory, Record) and p.ordinal < quorum.members]
    latest = max((max(r.leading, r.floor) for r in known), default=NEVER)
    if latest > record.leading:
        return StepDown(f"a member has led or followed {latest}, which is newer than its {record.leading}")
    held = max((hold for r in known for hold in r.holds), default=NEVER)
    if held > record.leading and facts.confirming < quorum.sync_standbys:
        return StepDown(f"{facts.confirming} standbys confirm, and a member is bound to {held}")
    return Stay("it is primary")


def _closed(quorum: Quorum, record: Record, peers: Sequence[Peer]) -> tuple[tuple[Epoch, EpochState], ...]:
    """Return the holds whose owners call them closed (rule 10), read from their records as polled."""
    owners = {peer.ordinal: peer.memory for peer in peers}
    members = largest(record) or quorum.members
    told = [
        (hold, says(owners[hold.owner(members)], hold))
        for hold in sorted(record.holds)
        if hold.owner(members) in owners
    ]
    return tuple((hold, state) for hold, state in told if state is EpochState.CLOSED)


def _reclone(quorum: Quorum, memory: Lost, peers: Sequence[Peer], leader: Peer | None) -> NextAction:
    if leader is None:
        return Stay(f"{memory.why}; no primary to clone from yet")
    lsns = {peer.ordinal: peer.lsn for peer in peers if peer.whole}
    record = rebuilt_record(quorum, {peer.ordinal: peer.memory for peer in peers}, lsns)
    if isinstance(record, str):
        return Stay(record)
    why = why_not_follow(record, _led(leader)) or _why_not_yet(quorum, leader)
    return Stay(why) if why else Reclone(record, leader.ordinal)


def rank(quorum: Quorum, position: Position, peers: Sequence[Peer]) -> int:
    """Return how many members should be candidates before this one: those ahead, and equals of a lower ordinal.

    For the back-off only, so that the likely winner asks first; safety never depends on it. One that was receiving
    when it told its position may hold as much as this instance by now, or two would both take themselves for the first.
    """
    able = [p for p in peers if p.whole and (p.replayed or p.receiving) and _may_stand(quorum, p)]
    likely = [max(p.position, position) if p.receiving else p.position for p in able]
    return sum(
        (where, -p.ordinal) > (position, -quorum.ordinal) for p, where in zip(able, likely, strict=True)
    )


def _may_stand(quorum: Quorum, peer: Peer) -> bool:
    theirs = replace(quorum, ordinal=peer.ordinal)
    return isinstance(peer.memory, Record) and proposed(theirs, peer.memory) is not None


def may_take_over(memory: Memory, handoff: Epoch) -> bool:
    """Return whether to take over from the stopped primary of `handoff` (rule 14): only if it was followed last.

    The candidacy itself is an ordinary one; this only keeps a late request from disturbing a newer primary.
    """
    return isinstance(memory, Record) and memory.floor == handoff


def release(record: Record, states: Mapping[Epoch, EpochState]) -> Record:
    """Rule 10: end those holds whose owner called them closed, and no others."""
    done = {epoch for epoch, state in states.items() if state is EpochState.CLOSED}
    return replace(record, holds=record.holds - done)


def why_not_follow(memory: Memory, epoch: Epoch) -> str | None:
    """Return what forbids receiving from the primary of `epoch` (rule 11), or None."""
    if isinstance(memory, Lost):
        return memory.why
    if epoch < memory.floor:
        return f"it has led or followed {memory.floor}, which is newer than {epoch}"
    if higher := [hold for hold in memory.holds if hold > epoch]:
        return f"it is bound to {max(higher)}, which may still be led, and {epoch} is older"
    if epoch == memory.leading:
        return f"it led {epoch} itself"
    return None


def follow(memory: Memory, epoch: Epoch, history: tuple[Term, ...] | None, sizes: Sizes = ()) -> Bound | str:
    """Bind this instance to the primary of `epoch` and everything newer, then connect; or why not.

    history: that primary's, when the data here is the beginning of its history (Way.STREAM); None when a
    rewind or clone comes first, after which `adopt` records them. An own lower candidacy is given up.
    sizes: that primary's, which has all that count (rule 18); an older agent tells none, and has changed no number.
    """
    why = why_not_follow(memory, epoch)
    if why is not None or isinstance(memory, Lost):
        return why or ""
    if not sizes and memory.sizes:
        sizes = merged(memory.sizes, ((newest(memory), epoch),))
    record = replace(
        memory.without_candidacy(),
        floor=epoch,
        promise=max(memory.promise, epoch),
        holds=frozenset(),
        sizes=sizes,
    )
    return Bound(record if history is None else adopt(record, history), (Act.CONNECT,))


def adopt(record: Record, history: tuple[Term, ...]) -> Record:
    """Record that the data is now the beginning of this history, with nothing of another one left in it."""
    return replace(record, history=history)
