"""Decide which WAL a primary archives. It continues where the archive ends, even if another instance wrote that end.

Apart from its last few segments (parallel_push.py), the archive has a gap only where WAL was lost. After a gap,
archiving continues with the segment in which a later backup begins. The archive thus always shows where to continue.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from ha.backup.catalog import Stanza
from ha.postgres.config.wal_keep_size import KEPT
from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Ancestor, Segment, history_name, segment_of
from ha.quorum.record import Epoch

__all__ = ["KEPT", "ArchiveTerm", "at_least", "end_of", "histories", "kept", "must_drop", "segment_at"]

AHEAD = 8
"""The most segments that PostgreSQL is expected to write before the agent's next poll. They are kept as a margin."""
LEAST = 2
"""The segments that PostgreSQL always keeps. At a backup's start, a checkpoint follows a segment switch at once."""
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


def at_least(count: int, waiting: int, space: DiskSpace | None, max_wal: int) -> int:
    """Return the lowest wal_keep_size in segments, given the `count` from `kept`, and max_wal_size in segments.

    A checkpoint that is late, immediate or syncing does not reload the configuration (CheckpointWriteDelay), and at its
    end removes WAL by the old value. So a backlog gets a margin for the WAL of a whole checkpoint, unless that margin
    could cause a warning about free space.
    """
    if count > KEPT:
        margin = 2 * max_wal
        is_tight = (
            space is not None and replace(space, free=space.free - margin * SEGMENT_BYTES).needs_warning
        )
        return count if is_tight else count + margin
    # `kept` counts on KEPT segments for a small backlog. With a low wal_keep_size they are extra, and need free space.
    return KEPT if waiting > 1 and not must_drop(space, 2 * KEPT) else LEAST


def must_drop(space: DiskSpace | None, count: int) -> bool:
    """Return whether a volume is too full to keep `count` segments for the archive.

    On a nearly full volume, the extra WAL may take half of the space above the switchover threshold. So a burst of
    writes causes no gap in the archive, and an unreachable repository causes no switchover.
    """
    if space is None or not space.needs_warning or space.free * 100 >= space.size * MIN_FREE_PERCENT:
        return False
    return (count - KEPT) * SEGMENT_BYTES >= space.free - space.bound
