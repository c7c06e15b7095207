"""Decide which WAL a primary archives. It continues where the archive ends, even if another instance wrote that end.

Apart from its last few segments (parallel_push.py), the archive has a gap only where WAL was lost. After a gap,
archiving continues with the segment in which a later backup begins. The archive thus always shows where to continue.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from ha.backup.catalog import Stanza
from ha.postgres.config.wal_keep_size import KEPT
from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Ancestor, Segment, history_name, segment_of
from ha.quorum.record import Epoch

__all__ = ["KEPT", "ArchiveTerm", "end_of", "histories", "kept", "must_drop", "needs_default", "segment_at"]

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


def needs_default(space: DiskSpace | None, waiting: int) -> bool:
    """Return whether PostgreSQL should keep at least KEPT segments, even if the user has set a lower wal_keep_size.

    `kept` counts on them for a small backlog. In the worst case all of them are extra, so they need free space.
    """
    return waiting > 1 and not must_drop(space, 2 * KEPT)


def must_drop(space: DiskSpace | None, count: int) -> bool:
    """Return whether a volume is too full to keep `count` segments for the archive.

    On a nearly full volume, the extra WAL may take half of the space above the switchover threshold. So a burst of
    writes causes no gap in the archive, and an unreachable repository causes no switchover.
    """
    if space is None or not space.needs_warning or space.free * 100 >= space.size * MIN_FREE_PERCENT:
        return False
    return (count - KEPT) * SEGMENT_BYTES >= space.free - space.bound
