"""Decide what a primary pushes into the archive: it goes on where the archive ends, whoever wrote that (rule B2).

Segments go one after the other, so that the archive has no hole but where WAL was lost. After one it goes on with the
segment in which a later backup begins. So the archive itself always says where to go on, and no state can be lost.
"""

from __future__ import annotations

from collections.abc import Sequence

from ha.backup.catalog import Stanza
from ha.postgres.wal.wal_names import Ancestor, Segment, history_name, segment_of

__all__ = ["KEPT", "end_of", "histories", "kept", "segment_at"]

KEPT = 16
"""Segments that PostgreSQL keeps anyway: wal_keep_size in kube-flask.conf."""
AHEAD = 8
"""The most segments that are written before the next poll."""


def segment_at(number: int, before: Sequence[Ancestor], timeline: int) -> Segment:
    """Return the segment of that number in a history; where timelines part, the later one's file holds both."""
    of = next((each.timeline for each in before if number < segment_of(each.until)), timeline)
    return Segment(number, of)


def histories(archived: int, before: Sequence[Ancestor], timeline: int) -> list[str]:
    """Return the history files that lead from the archive's last timeline to the present one."""
    return [history_name(each) for each in (*(each.timeline for each in before), timeline) if each > archived]


def end_of(stanza: Stanza, begun: Segment) -> Segment:
    """Return the archive's last segment; a new archive ends before `begun`, the first segment of this epoch."""
    return stanza.last or Segment(begun.number - 1, begun.timeline)


def kept(now: int, waiting: int) -> int:
    """Return how many segments PostgreSQL is to keep when so many wait for the archive; now: how many it keeps.

    Each change makes all its processes read their configuration again.
    """
    if waiting <= 1:
        return KEPT
    return now if now >= waiting + AHEAD else KEPT * (waiting // KEPT + 2)
