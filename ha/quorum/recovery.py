"""Recover from a restart, a lost vote record, or a lost quorum (failover.md, rules 13, 1 and 16).

A hold is a vote in an election that may still be won; it forbids the voter to follow an older primary. A cluster size,
the number of voting instances, counts if an election needs a quorum of that size; during a resize two sizes count.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from ha.quorum.record import GENESIS, NEVER, Epoch, Lost, Memory, Position, Quorum, Record, Sizes
from ha.quorum.sizes import (
    MIN_CLUSTER_SIZE,
    is_majority,
    largest,
    largest_known,
    merged,
    proposed,
    sizes_of,
    sizes_that_count,
)
from ha.quorum.timeline import comparable
from ha.quorum.vote import Act, Bound, Peer

__all__ = ["Unlock", "WillElect", "all_back", "may_unlock", "rebuilt_record", "restart", "without_promises"]


class WillElect(str):
    """A refusal of `ha unlock` that needs no action, because the instances can elect a primary by themselves."""


def restart(record: Memory) -> Bound | Lost:
    """Decide how PostgreSQL starts after a restart, and close any open election (rules 9, 11 and 13).

    Only a primary that has not voted for or followed a higher epoch may resume as primary. Every other instance starts
    as a standby without an upstream.
    """
    if isinstance(record, Lost):
        return record
    updated = record.without_candidacy()
    if updated.leading != NEVER and updated.promise == updated.leading:
        return Bound(updated, (Act.RESUME,))
    return Bound(updated)


def without_promises(record: Record) -> Record:
    """Return the record as a crash would leave it if votes were not durable. Only for tests that weaken rule 1."""
    kept = record.without_candidacy()
    return replace(kept, promise=max(kept.floor, kept.leading, kept.closed), holds=frozenset())


def rebuilt_record(
    quorum: Quorum,
    peers: Mapping[int, Memory],
    lsns: Mapping[int, int] | None = None,
    lost: Collection[int] = (),
) -> Record | str:
    """Rebuild a lost record from the peers' records, or return why that is not possible yet.

    Store the result before the clone begins. The instance has forgotten its votes, but each candidate still knows its
    own election. So every other voting instance must answer, and all their holds become holds here. There are three
    exceptions. Before the first election, a peer with an empty volume counts as having answered: it is new, or its
    election was lost with its record. No peer is awaited while the primary was promoted by `ha unlock`. And the peers
    in `lost`, which had no record already before the others answered, count as long as at most k records are missing.
    Their open elections have ended, and one that they have won is in the record of another voter.

    The voting instances are those under every cluster size that counts for a peer that answered. The size in the
    settings is not used, because two new, empty instances would wait for each other. lsns: the LSNs of peers with
    complete data.
    """
    records = {o: record for o, record in peers.items() if o != quorum.ordinal and isinstance(record, Record)}
    numbers = [n for o, record in records.items() for n in sizes_that_count(record, (lsns or {}).get(o))]
    members = max(numbers, default=quorum.members)
    others = set(range(members)) - {quorum.ordinal}
    empty_peers = {
        o for o, record in peers.items() if o in others and isinstance(record, Lost) and record.blank
    }
    answered = set(records)
    if records and max(record.highest for record in records.values()) == GENESIS.leading:
        answered |= empty_peers
    forgetful = {quorum.ordinal, *lost}
    if numbers and all(sum(o < n for o in forgetful) <= quorum.resized(n).sync_standbys for n in numbers):
        answered |= forgetful
    known_to = largest_known(quorum, Record(), records)
    if any(record.is_forced for o, record in records.items() if o < known_to):
        answered |= others
    if missing := sorted(others - answered):
        names = " and ".join(f"ordinal {ordinal}" for ordinal in missing)
        return (
            f"the vote record is lost, and rebuilding it needs that of {names}; "
            "an instance whose volume is lost must run again, with an empty one"
        )
    holds = frozenset[Epoch]().union(*(record.holds for record in records.values()))
    floor = max(max(record.floor, record.leading) for record in records.values())
    promise = max(record.highest for record in records.values())
    stride = max(members, *map(largest, records.values()))
    own = {epoch for epoch in holds if epoch.owner(stride) == quorum.ordinal}
    # Mark this instance's forgotten elections as given up, unless one may have produced a primary that a peer followed.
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
    """The plan for a forced promotion without a quorum. Ordinals are sorted."""

    voters: tuple[int, ...]
    """The instances that will vote in the new epoch, including the one to be promoted."""
    absent: tuple[int, ...]
    """Instances that are unreachable, cannot vote, or have more WAL but may not be candidates.

    WAL that only these instances have is lost.
    """
    members: int | None = None
    """The number of voting instances in the new epoch, if it is not in the vote record yet."""


def may_unlock(
    quorum: Quorum, me: Peer, peers: Sequence[Peer], without: frozenset[int] = frozenset()
) -> Unlock | str:
    """Plan the promotion of this instance without a quorum (`ha unlock`, rule 16), or return why it is refused.

    With a quorum, some voter has every acknowledged write. Without one, writes that only the missing instances have are
    lost, and only an operator can know that those will not return. The rest is a normal election: all reachable
    instances vote, and none may be ahead. peers: those that answered. without: ordinals that the operator excludes
    although they answer, because an instance that cannot report its position may never be able to.
    """
    known_to = largest_known(quorum, me.vote_record, {peer.ordinal: peer.vote_record for peer in peers})
    peers = [peer for peer in peers if peer.ordinal < max(known_to, MIN_CLUSTER_SIZE)]
    if why := _why_not_unlock(me, peers):
        return why
    sizes, grown_to = _sizes_after_refusals(me, peers), None
    if _has_lost_only_voter(me, peers, sizes):
        grown_to = MIN_CLUSTER_SIZE
        sizes = ((grown_to, _with_sizes(me, sizes).floor),)
    own = _proposed_by(quorum, me, sizes)
    if own is None:
        return "this instance cannot become primary: it is not a voting instance; choose another"
    numbers = _counting_for(me, sizes)
    quorum = quorum.resized(max(numbers, default=quorum.members))
    members = [peer for peer in (me, *peers) if peer.ordinal < quorum.members and peer.ordinal not in without]
    heard = [peer for peer in members if peer.has_complete_data and isinstance(peer.vote_record, Record)]
    if why := _why_wait(quorum, (1, *numbers) if grown_to else numbers, heard):
        return why
    # Do not point the operator to an instance that cannot be a candidate, however much WAL it has.
    able = [peer for peer in heard if _proposed_by(quorum, peer, sizes) is not None]
    ends = _comparable_ends((me, *heard))
    best, own_end = max((peer.ordinal for peer in (me, *able)), key=ends.__getitem__), ends[me.ordinal]
    if ends[best] > own_end:
        return f"ordinal {best} has more WAL ({ends[best]} against {own_end}); choose that one"
    kept = sorted(peer.ordinal for peer in heard if ends[peer.ordinal] <= own_end)
    absent = tuple(o for o in range(quorum.members) if o not in kept)
    return Unlock(tuple(o for o in kept if o < own), absent, grown_to)


def _comparable_ends(peers: Sequence[Peer]) -> dict[int, Position]:
    """Return the positions that an election among these instances would compare, by ordinal."""
    return comparable(
        {p.ordinal: (p.position, p.vote_record.history) for p in peers if isinstance(p.vote_record, Record)}
    )


def _has_lost_only_voter(me: Peer, peers: Sequence[Peer], sizes: Sizes) -> bool:
    """Return whether a single instance has lost its volume while it grew to three, before its standbys could vote.

    It must answer with an empty volume: with its data it would resume as primary, and need no standby for that.
    """
    is_empty = any(p.ordinal == 0 and isinstance(p.vote_record, Lost) and p.vote_record.blank for p in peers)
    return is_empty and me.ordinal < MIN_CLUSTER_SIZE and [members for members, _ in sizes] == [1]


def _why_not_unlock(me: Peer, peers: Sequence[Peer]) -> str | None:
    """Return why this instance cannot be promoted, whatever WAL the others have."""
    if primary := next((peer for peer in (me, *peers) if peer.primary_in_epoch is not None), None):
        epoch = primary.primary_in_epoch
        return f"ordinal {primary.ordinal} is the primary of epoch {epoch}, so there is nothing to unlock"
    if isinstance(me.vote_record, Lost) or not me.has_complete_data:
        why = me.vote_record.why if isinstance(me.vote_record, Lost) else "a clone or rewind is unfinished"
        return f"this instance cannot become primary: {why}; choose another"
    if not me.replayed:
        return (
            "this instance cannot become primary yet: it is still replaying WAL, is missing WAL, or its "
            "PostgreSQL is down"
        )
    return None


def _why_wait(quorum: Quorum, numbers: Sequence[int], heard: Sequence[Peer]) -> str | None:
    """Return a reason to wait, if the reachable instances may still elect a primary without data loss."""
    voters = {peer.ordinal for peer in heard if peer.replayed or peer.receiving}
    if is_majority(quorum, numbers, voters):
        return _why_no_winner(
            quorum, numbers, [peer for peer in heard if peer.ordinal in voters]
        ) or WillElect(
            f"{len(voters)} of {quorum.members} instances can vote and {quorum.needed} are needed: "
            "they will elect a primary by themselves, without data loss; see `kube-flask status`"
        )
    if unknown := sorted({peer.ordinal for peer in heard} - voters):
        return (
            f"ordinal {unknown[0]} is still replaying WAL, is missing WAL, or its PostgreSQL is down, so its position "
            f"is unknown: wait for it, or give up the writes that only it has (--without ordinal {unknown[0]})"
        )
    return None


def _why_no_winner(quorum: Quorum, numbers: Sequence[int], voters: Sequence[Peer]) -> str | None:
    """Return why a majority elects no primary: only instances that cannot be promoted have enough WAL to win."""
    ends = _comparable_ends(voters)
    for candidate in (peer for peer in voters if not peer.why_unfit):
        votes = {ordinal for ordinal, end in ends.items() if end <= ends[candidate.ordinal]}
        if not candidate.replayed or is_majority(quorum, numbers, votes):
            return None
    unfit = [peer for peer in voters if peer.why_unfit]
    if not unfit:
        return None
    best = max(unfit, key=lambda peer: ends[peer.ordinal])
    return (
        f"ordinal {best.ordinal} has the most WAL, but {best.why_unfit}. The other standbys try to fetch that WAL; if "
        f"no primary appears, fix the cause, or give up the writes that only it has (--without ordinal {best.ordinal})"
    )


def _sizes_after_refusals(me: Peer, peers: Sequence[Peer]) -> Sizes:
    """Return the cluster sizes that this instance would know as a candidate, once refusals reported them (rule 18)."""
    sizes, asked = sizes_of(me.vote_record), 0
    while (members := max(_counting_for(me, sizes), default=0)) > asked:
        asked = members
        sizes = merged(
            sizes,
            *(
                sizes_of(peer.vote_record)
                for peer in peers
                if peer.has_complete_data and peer.ordinal < asked
            ),
        )
    return sizes


def _with_sizes(peer: Peer, sizes: Sizes) -> Record:
    assert isinstance(peer.vote_record, Record)
    return replace(peer.vote_record, sizes=sizes if peer.vote_record.sizes else ())


def _counting_for(peer: Peer, sizes: Sizes) -> tuple[int, ...]:
    return sizes_that_count(_with_sizes(peer, sizes), peer.position.lsn)


def _proposed_by(quorum: Quorum, peer: Peer, sizes: Sizes) -> int | None:
    return proposed(replace(quorum, ordinal=peer.ordinal), _with_sizes(peer, sizes))


def all_back(quorum: Quorum, peers: Sequence[Peer]) -> bool:
    """Return whether every other voting instance has a vote record again after `ha unlock`.

    Until then, a lost record may be rebuilt without an answer from every voting instance. Afterwards it may not.
    """
    members = [peer for peer in peers if peer.ordinal < quorum.members]
    return sum(isinstance(peer.vote_record, Record) for peer in members) == quorum.members - 1
