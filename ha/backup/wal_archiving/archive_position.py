"""Decide which WAL a primary archives. It continues where the archive ends, even if another instance wrote that end.

Apart from its last few segments (parallel_push.py), the archive has a gap only where WAL was lost. After a gap,
archiving continues with the segment in which a later backup begins. The archive thus always shows where to continue.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from ha.backup.catalog import Stanza
from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Ancestor, Segment, history_name, segment_of
from ha.quorum.record import Epoch

__all__ = ["KEPT", "ArchiveTerm", "end_of", "histories", "keep_line", "kept", "must_drop", "segment_at"]

KEPT = 16
"""The number of segments that PostgreSQL keeps by default (wal_keep_size in kube-flask.conf)."""
AHEAD = 8
"""The most segments that PostgreSQL is expected to write before the agent's next poll. They are kept as a margin."""
MIN_FREE_PERCENT = 10
SIZE = re.compile(r"\s*(\d+\.?\d*)\s*(B|kB|MB|GB|TB)?\s*")
UNIT_BYTES = {"B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}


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


def keep_line(count: int, parameters: Mapping[str, str]) -> str:
    """Return the configuration that keeps `count` segments for a backlog, or "" if there is none.

    It overrides the wal_keep_size in `postgres.parameters`, and so is never lower than that.
    """
    if count <= KEPT:
        return ""
    own = SIZE.fullmatch(parameters.get("wal_keep_size", ""))
    own_bytes = int(float(own[1]) * UNIT_BYTES[own[2] or "MB"]) if own else 0
    return f"wal_keep_size = '{max(count * SEGMENT_BYTES, own_bytes) >> 20}MB'\n"


def must_drop(space: DiskSpace | None, count: int) -> bool:
    """Return whether a volume is too full to keep `count` segments for the archive.

    On a nearly full volume, the extra WAL may take half of the space above the switchover threshold. So a burst of
    writes causes no gap in the archive, and an unreachable repository causes no switchover.
    """
    if space is None or not space.needs_warning or space.free * 100 >= space.size * MIN_FREE_PERCENT:
        return False
    return (count - KEPT) * SEGMENT_BYTES >= space.free - space.bound
