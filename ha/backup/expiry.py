"""Decide which backups have expired.

pgBackRest's own rule counts every backup, also one whose WAL is missing, and so can delete the last one that restores.
"""

from __future__ import annotations

from collections.abc import Iterable

from ha.backup.catalog import Backup

__all__ = ["full_backups_to_keep", "oldest_needed"]

DAY_S = 86400


def oldest_needed(complete: Iterable[Backup], keep_d: int, now: float) -> Backup | None:
    """Return the newest complete full backup that is at least `keep_d` days old. Everything before it has expired.

    The last full backup without corrupt pages never expires, because a repair needs it.
    """
    full = [one for one in complete if one.full]
    last_intact = max((one.ended for one in full if not one.damaged), default=now)
    old_enough = (one for one in full if one.ended <= min(now - keep_d * DAY_S, last_intact))
    return max(old_enough, key=lambda one: one.label, default=None)


def full_backups_to_keep(stored: Iterable[Backup], needed: Backup | None) -> int | None:
    """Return how many of the newest full backups must stay, usable or not; None if no backup has expired."""
    labels = [one.label for one in stored if one.full]
    if needed is None or needed.label not in labels or min(labels) == needed.label:
        return None
    # A label begins with the time at which its backup began.
    return sum(label >= needed.label for label in labels)
