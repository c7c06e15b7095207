"""Decide which WAL a primary archives. It continues where the archive ends, even if another instance wrote that end.

Apart from its last few segments (parallel_push.py), the archive has a gap only where WAL was lost. After a gap,
archiving continues with the segment in which a later backup begins. The archive thus always shows where to continue.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from ha.backup.catalog import Stanza
from ha.postgres.config.wal_keep_size import KEPT
from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.slots.wal_limit import LIFTED, allowed
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Ancestor, Segment, history_name, segment_of
from ha.quorum.record import Epoch

__all__ = [
    "KEPT",
    "ArchiveTerm",
    "Retention",
    "end_of",
    "histories",
    "kept",
    "must_drop",
    "next_retention",
    "segment_at",
    "wal_keep_size",
]

AHEAD = 8
"""The most segments that PostgreSQL is expected to write before the agent's next poll. They are kept as a margin."""
MIN_FREE_PERCENT = 10


@dataclass(frozen=True)
class ArchiveTerm:
    """One epoch of this primary: its timeline, that timeline's ancestors, and an LSN after the epoch's first write.

    postmaster: its pid. The epoch alone does not identify a term, because restored data begins at epoch 0 again.
    """

    epoch: Epoch
    timeline: int
    before: tuple[Ancestor, ...]
    begun: int
    postmaster: frozenset[int] = frozenset()


def segment_at(number: int, before: Sequence[Ancestor], timeline: int) -> Segment:
    """Return the segment with that number on this timeline's history. At a fork, the later timeline's file is used."""
    of = next((each.timeline for each in before if number < segment_of(each.until)), timeline)
    return Segment(number, of)


def histories(archived: int, before: Sequence[Ancestor], timeline: int) -> list[str]:
    """Return the history files that lead from the archive's last timeline to the present one."""
    return [history_name(each) for each in (*(each.timeline for each in before), timeline) if each > archived]


def end_of(stanza: Stanza, begun: Segment) -> Segment:
    """Return the archive's last segment, or for an empty archive the one before `begun`, the primary's first one."""
    return stanza.last or Segment(begun.number - 1, begun.timeline)


def kept(now: int, waiting: int) -> int:
    """Return how many segments PostgreSQL should keep, given that it keeps `now` and `waiting` are not archived.

    The result changes in large steps, because each change makes all of PostgreSQL's processes reload.
    """
    if waiting <= 1:
        return KEPT
    return now if now >= waiting + AHEAD else KEPT * (waiting // KEPT + 2)


class Retention(Enum):
    """What an agent does with the WAL that it keeps for the archive."""

    KEEP = auto()
    LOWER = auto()
    """Keep fewer segments, and have a checkpoint free those that are archived by now."""
    GIVE_UP = auto()


def next_retention(
    now: int,
    waiting: int,
    space: DiskSpace | None,
    is_kept_anyway: Callable[[int], bool],
    *,
    is_pushing: bool = False,
    is_freeing: bool = False,
) -> tuple[Retention, int]:
    """Return the next step, and how many segments to keep instead of `now`.

    is_kept_anyway: whether the user's wal_keep_size keeps that many segments. is_pushing: a segment is being read.
    is_freeing: the checkpoint of an earlier LOWER may still be running.
    """
    wanted = kept(now, waiting)
    # The wait ends above the switchover threshold, and below MIN_FREE_PERCENT on a volume of any size.
    must_wait = is_pushing or (is_freeing and space is not None and 2 * space.free >= 3 * space.bound)
    if wanted <= KEPT or must_wait or not must_drop(space, wanted):
        return Retention.KEEP, wanted
    if (needed := kept(KEPT, waiting)) < now:
        return Retention.LOWER, needed
    # The segment that is being written waits too.
    if not is_kept_anyway(waiting + 1):
        return Retention.GIVE_UP, KEPT
    # The user's wal_keep_size applies, and nothing is lost yet.
    return Retention.KEEP, KEPT


def wal_keep_size(count: int, limit: int, space: DiskSpace | None, *, is_in_slot: bool) -> int:
    """Return the lowest wal_keep_size that keeps `count` segments, or 0 if the archive's slot suffices.

    limit: max_slot_wal_keep_size in segments. is_in_slot: whether the slot begins before the first unarchived segment.

    PostgreSQL invalidates a slot at that limit, unless wal_keep_size is higher. A running checkpoint may miss a new
    value, so it stays half of the limit ahead of the backlog, or less if that could cause a warning about free space.
    """
    if limit * SEGMENT_BYTES == LIFTED:
        # Another slot can bring the limit back at any time.
        limit = allowed(space.free if space else 0, 0) // SEGMENT_BYTES
    ahead = limit // 2
    if is_in_slot and count <= ahead:
        return 0
    if count <= KEPT:
        # With a low wal_keep_size of the user, these segments are extra and need free space.
        return 0 if must_drop(space, 2 * KEPT) else KEPT
    while ahead and (
        space is None or DiskSpace(space.free - ahead * SEGMENT_BYTES, space.size).needs_warning
    ):
        ahead //= 2
    return count + ahead


def must_drop(space: DiskSpace | None, count: int) -> bool:
    """Return whether a volume is too full to keep `count` segments for the archive.

    On a nearly full volume, the extra WAL may take half of the space above the switchover threshold. So a burst of
    writes causes no gap in the archive, and an unreachable repository causes no switchover.
    """
    if space is None or not space.needs_warning or space.free * 100 >= space.size * MIN_FREE_PERCENT:
        return False
    return (count - KEPT) * SEGMENT_BYTES >= space.free - space.bound
