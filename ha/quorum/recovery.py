"""Recover from the loss of the process, of the vote record, or of too many members.

Failover.md, rules 13, 1 and 16.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from ha.quorum.record import GENESIS, NEVER, Epoch, Lost, Memory, Quorum, Record, Sizes
from ha.quorum.sizes import counting, is_majority, largest, largest_known, merged, proposed, sizes_of
from ha.quorum.vote import Act, Bound, Peer

__all__ = ["Unlock", "all_back", "may_unlock", "rebuilt_record", "restart", "without_promises"]


def restart(memory: Memory) -> Bound | Lost:
    """Rules 9, 11 and 13: an open candidacy is closed, and PostgreSQL starts without an upstream.

    Only a primary that has promised nothing higher than the epoch it led goes on in place; it may have died
    anywhere between its record and its epoch's row, so the row is written again.
    """
    if isinstance(memory, Lost):
        return memory
    record = memory.without_candidacy()
    if record.leading != NEVER and record.promise == record.leading:
        return Bound(record, (Act.RESUME, Act.WRITE_EPOCH, Act.SERVE_CONFIRMED))
    return Bound(record, (Act.START_STANDBY,))


def without_promises(record: Record) -> Record:
    """Return what a crash would leave of a record whose promises are not durable; it serves to weaken that rule."""
    kept = record.without_candidacy()
    return replace(kept, promise=max(kept.floor, kept.leading, kept.closed), holds=frozenset())


def rebuilt_record(
    quorum: Quorum, peers: Mapping[int, Memory], lsns: Mapping[int, int] | None = None
) -> Record | str:
    """Return the record for an instance that lost its own, to be written before its clone begins; or why not yet.

    What it had granted it does not know, but each candidate that asked for it does: so every other member must answer,
    and all their holds and candidacies become holds here. A member with neither record nor data counts as having
    answered while there was never an election: it is new, or what it asked for died with its record. And no member is
    waited for while a primary leads because an operator said that the others are gone.

    The members are those under each number that counts for an instance that answers, not those of the settings: two
    empty newcomers would wait for each other. lsns: of the instances whose data is whole.
    """
    records = {o: memory for o, memory in peers.items() if o != quorum.ordinal and isinstance(memory, Record)}
    numbers = [n for o, record in records.items() for n in counting(record, (lsns or {}).get(o))]
    members = max(numbers, default=quorum.members)
    others = set(range(members)) - {quorum.ordinal}
    founders = {o for o, memory in peers.items() if o in others and isinstance(memory, Lost) and memory.blank}
    answered = set(records)
    if records and max(record.highest for record in records.values()) == GENESIS.leading:
        answered |= founders
    known_to = largest_known(quorum, Record(), records)
    if any(record.is_forced for o, record in records.items() if o < known_to):
        answered |= others
    if missing := sorted(others - answered):
        names = " and ".join(f"ordinal {ordinal}" for ordinal in missing)
        return f"its record is lost, and {names} did not tell theirs; `ha unlock` on one with data goes on without"
    holds = frozenset[Epoch]().union(*(record.holds for record in records.values()))
    floor = max(max(record.floor, record.leading) for record in records.values())
    promise = max(record.highest for record in records.values())
    stride = max(members, *map(largest, records.values()))
    own = {epoch for epoch in holds if epoch.owner(stride) == quorum.ordinal}
    # Its lost candidacies end here, unless one of them may have been led: then another may have followed it.
    closed = max(own, default=NEVER) if all(epoch > floor for epoch in own) else NEVER
    return Record(
        promise=promise,
        floor=floor,
        holds=holds - own if closed != NEVER else holds,
        closed=closed,
        sizes=merged(*(record.sizes or ((members, record.promise),) for record in records.values())),
    )


@dataclass(frozen=True)
class Unlock:
    """A promotion with all the votes there are. Both hold ordinals, in order."""

    voters: tuple[int, ...]
    """Those that are members of the new epoch, this instance included."""
    absent: tuple[int, ...]
    """Members that were not reached, cannot vote, or hold more and may not stand: what only they hold is lost."""


def may_unlock(
    quorum: Quorum, me: Peer, peers: Sequence[Peer], without: frozenset[int] = frozenset()
) -> Unlock | str:
    """Decide whether to promote this instance with too few votes (rule 16), or say why not. peers: those that answered.

    An ordinary winner has so many votes that some voter holds every acknowledged write. With fewer, what only the
    others hold is lost, and only a person can know that they will not come back. Everything else is as in any vote:
    all that are reached grant, are bound, and must not be ahead. without: the ordinals that a person gives up although
    they answer, as one that cannot tell what it holds might never be able to.
    """
    known_to = largest_known(quorum, me.memory, {peer.ordinal: peer.memory for peer in peers})
    peers = [peer for peer in peers if peer.ordinal < known_to]
    if why := _why_not_unlock(me, peers):
        return why
    sizes = _sizes_told(me, peers)
    own = _proposed_by(quorum, me, sizes)
    if own is None:
        return "this node cannot lead: it is no member; choose another"
    numbers = _counting_for(me, sizes)
    quorum = quorum.resized(max(numbers, default=quorum.members))
    members = [peer for peer in (me, *peers) if peer.ordinal < quorum.members and peer.ordinal not in without]
    heard = [peer for peer in members if peer.whole and isinstance(peer.memory, Record)]
    if why := _why_wait(quorum, numbers, heard):
        return why
    # An instance that may not stand is no choice, however much it holds.
    able = [peer for peer in heard if _proposed_by(quorum, peer, sizes) is not None]
    best = max((me, *able), key=lambda peer: peer.position)
    if best.position > me.position:
        return f"ordinal {best.ordinal} holds more ({best.position} against {me.position}); choose that one"
    kept = sorted(peer.ordinal for peer in heard if peer.position <= me.position)
    return Unlock(tuple(o for o in kept if o < own), tuple(o for o in range(quorum.members) if o not in kept))


def _why_not_unlock(me: Peer, peers: Sequence[Peer]) -> str | None:
    """Return why this instance cannot be made to lead, whatever the others hold."""
    if leads := [peer for peer in (me, *peers) if peer.leads is not None]:
        return f"ordinal {leads[0].ordinal} leads epoch {leads[0].leads}, so there is nothing to unlock"
    if isinstance(me.memory, Lost) or not me.whole:
        why = me.memory.why if isinstance(me.memory, Lost) else "a clone or rewind is unfinished"
        return f"this node cannot lead: {why}; choose another"
    if not me.replayed:
        return (
            "this node cannot lead now: it still replays its WAL, lacks some, or its PostgreSQL does not run"
        )
    return None


def _why_wait(quorum: Quorum, numbers: Sequence[int], heard: Sequence[Peer]) -> str | None:
    """Return why the members that were heard may still do without a loss."""
    voters = {peer.ordinal for peer in heard if peer.replayed or peer.receiving}
    if is_majority(quorum, numbers, voters):
        return (
            f"{len(voters)} of {quorum.members} members can vote and {quorum.needed} are needed: they elect a "
            "primary by themselves, and lose nothing; see `ha status`"
        )
    if unknown := sorted({peer.ordinal for peer in heard} - voters):
        return (
            f"ordinal {unknown[0]} still replays its WAL, lacks some, or its PostgreSQL does not run, so nobody knows "
            f"what it holds: wait for it, or give up what only it has (--without ordinal {unknown[0]})"
        )
    return None


def _sizes_told(me: Peer, peers: Sequence[Peer]) -> Sizes:
    """Return the sizes that this instance has as a candidate, after the refusals of those that it asks (rule 18)."""
    sizes, asked = sizes_of(me.memory), 0
    while (members := max(_counting_for(me, sizes), default=0)) > asked:
        asked = members
        sizes = merged(
            sizes, *(sizes_of(peer.memory) for peer in peers if peer.whole and peer.ordinal < asked)
        )
    return sizes


def _knowing(peer: Peer, sizes: Sizes) -> Record:
    assert isinstance(peer.memory, Record)
    return replace(peer.memory, sizes=sizes if peer.memory.sizes else ())


def _counting_for(peer: Peer, sizes: Sizes) -> tuple[int, ...]:
    return counting(_knowing(peer, sizes), peer.position.lsn)


def _proposed_by(quorum: Quorum, peer: Peer, sizes: Sizes) -> int | None:
    return proposed(replace(quorum, ordinal=peer.ordinal), _knowing(peer, sizes))


def all_back(quorum: Quorum, peers: Sequence[Peer]) -> bool:
    """Return whether every other member has a record again: from now on none comes in without asking the rest."""
    members = [peer for peer in peers if peer.ordinal < quorum.members]
    return sum(isinstance(peer.memory, Record) for peer in members) == quorum.members - 1
