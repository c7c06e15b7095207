"""Decide which backup is due."""

from __future__ import annotations

from ha.backup.catalog import Stanza
from ha.base.settings import Backup

__all__ = ["due"]

HOUR_S, DAY_S = 3600, 86400


def due(settings: Backup, stanza: Stanza, now: float, *, broken: bool = False) -> str | None:
    """Return pgBackRest's type for the backup that is due now, or None if none is.

    `broken` means that the WAL since the last backup has a gap, so a new backup is needed at once.
    """
    full, newest = stanza.newest_full, stanza.newest
    if full is None or newest is None or now - full.ended >= settings.full_every_d * DAY_S:
        return "full"
    return "incr" if broken or now - newest.ended >= settings.every_h * HOUR_S else None
