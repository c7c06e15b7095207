"""Decide which WAL may leave the cluster (rule B1): what enough standbys have flushed in this epoch.

That is when a commit at its end would have been acknowledged. What has left is part of every later primary's history.
"""

from __future__ import annotations

from collections.abc import Iterable

__all__ = ["may_leave", "released"]


def released(flushed: Iterable[int], sync_standbys: int, own: int) -> int:
    """Return the LSN up to which the WAL is on as many members as a commit needs.

    flushed: the LSNs of this epoch's standbys. own: the primary's, which counts only where no commit waits for a
    standby.
    """
    if not sync_standbys:
        return own
    furthest = sorted(flushed, reverse=True)
    return furthest[sync_standbys - 1] if len(furthest) >= sync_standbys else 0


def may_leave(end: int, released: int) -> bool:
    """Return whether a file that ends before the LSN `end` may be archived.

    For a history file `end` is the first LSN after it.
    """
    return end <= released
