"""Track the cluster size N, the number of voting instances (failover.md, rules 17 to 20).

N belongs to an epoch and changes only through an election. A record's `sizes` map each N to the newest epoch that has
it. An old record without sizes gets the only size that its cluster has had when it is read.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from ha.quorum.record import NEVER, Epoch, Memory, Quorum, Record, Sizes
from ha.quorum.timeline import position

__all__ = [
    "MIN_CLUSTER_SIZE",
    "is_majority",
    "lacks",
    "largest",
    "largest_known",
    "merged",
    "newest",
    "proposed",
    "sizes_of",
    "sizes_that_count",
]

MIN_CLUSTER_SIZE = 3
"""The smallest size to which a cluster can shrink: an ordinal below it that has once voted always votes."""


def sizes_of(record: Memory) -> Sizes:
    """Return the sizes in a record. A lost record has none."""
    return record.sizes if isinstance(record, Record) else ()


def newest(record: Memory) -> int:
    """Return the cluster size of the newest epoch in the record, or 0."""
    return max(sizes_of(record), key=lambda size: size[1], default=(0, NEVER))[0]


def largest(record: Memory) -> int:
    """Return the largest cluster size in the record, or 0."""
    return max((members for members, _ in sizes_of(record)), default=0)


def largest_known(quorum: Quorum, record: Memory, peers: Mapping[int, Memory]) -> int:
    """Return the largest cluster size in this instance's record or in those of ordinals 0 to 2 (rule 20).

    An instance with a higher ordinal has never voted in this cluster. Its volume may be left over from an earlier
    cluster, whose epochs mean nothing here.
    """
    records = [record, *(other for ordinal, other in peers.items() if ordinal < MIN_CLUSTER_SIZE)]
    return max(map(largest, records)) or quorum.members


def sizes_that_count(record: Memory, lsn: int | None = None) -> tuple[int, ...]:
    """Return the cluster sizes under which this instance needs a quorum to win (rule 19).

    These are the sizes of all epochs that are not older than the epoch that wrote its last WAL record. Without an LSN,
    the newest epoch in which it was or followed a primary is used instead. That gives the sizes that apply at any LSN.
    """
    if not isinstance(record, Record):
        return ()
    since = record.floor if lsn is None else position(record, lsn).epoch
    return tuple(members for members, epoch in record.sizes if epoch >= since)


def is_majority(quorum: Quorum, numbers: Collection[int], ordinals: Collection[int]) -> bool:
    """Return whether these ordinals form a quorum under each of the cluster sizes `numbers`."""
    quorums = [quorum.resized(members) for members in numbers] or [quorum]
    return all(sum(ordinal < each.members for ordinal in ordinals) >= each.needed for each in quorums)


def proposed(quorum: Quorum, record: Record) -> int | None:
    """Return the cluster size for this instance's next epoch, or None if it may not be a candidate (rule 20).

    An instance that is being removed remains eligible until it follows a primary that excludes it, because it may hold
    the only surviving copy of an acknowledged write.
    """
    sizes = record.sizes or ((quorum.members, record.floor),)
    able = [
        (epoch, members) for members, epoch in sizes if quorum.ordinal < members and epoch >= record.floor
    ]
    return max(able)[1] if able else None


def merged(*known: Sizes) -> Sizes:
    """Merge several `Sizes`, keeping the newest epoch for each cluster size."""
    epochs: dict[int, Epoch] = {}
    for sizes in known:
        for members, epoch in sizes:
            epochs[members] = max(epoch, epochs.get(members, NEVER))
    return tuple(sorted(epochs.items()))


def lacks(candidates: Sizes, voters: Sizes) -> bool:
    """Return whether a candidate lacks one of a voter's sizes, or knows an older epoch for it (rule 18)."""
    return merged(candidates, voters) != merged(candidates)
