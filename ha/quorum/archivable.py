"""Decide which WAL may be archived: only what enough standbys have flushed in the current epoch (backup rule B1).

A commit at the end of such WAL would be acknowledged, so the WAL is part of every later primary's history.
"""

from __future__ import annotations

from collections.abc import Iterable

__all__ = ["may_archive", "released"]


def released(flushed: Iterable[int], sync_standbys: int, own: int) -> int:
    """Return the LSN up to which enough standbys have flushed the WAL to acknowledge a commit.

    flushed: the flush LSNs of this epoch's standbys. own: the primary's LSN, used only if commits wait for no standby.
    """
    if not sync_standbys:
        return own
    furthest = sorted(flushed, reverse=True)
    return furthest[sync_standbys - 1] if len(furthest) >= sync_standbys else 0


def may_archive(end: int, released: int) -> bool:
    """Return whether a file whose WAL ends before the LSN `end` may be archived.

    For a timeline history file, `end` is the first LSN after the timeline switch.
    """
    return end <= released
