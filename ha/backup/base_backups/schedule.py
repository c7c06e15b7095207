"""Decide which backup is due, by a schedule that may change while the agent runs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, replace
from typing import Any

from ha.backup.catalog import Stanza
from ha.base.settings import Backup

__all__ = ["due", "rescheduled"]

HOUR_S, DAY_S = 3600, 86400
OVERDUE_S = HOUR_S
RELOADED = ("every_h", "full_every_d", "keep_d")
LOCATION = ("kind", "host", "port", "bucket", "path")


def rescheduled(settings: Backup, section: Mapping[str, Any]) -> Backup:
    """Return the settings with the schedule and retention of `section`, the group `backup` of a newer ha.json.

    A section for another repository is ignored: its retention must not expire the backups in this one.
    """
    own = asdict(settings)
    if any(section.get(name, "") != own[name] for name in LOCATION):
        return settings
    values: dict[str, Any] = {name: section.get(name) for name in RELOADED}
    is_valid = all(type(value) is int and value > 0 for value in values.values())
    return replace(settings, **values) if is_valid else settings


def due(
    settings: Backup, stanza: Stanza, now: float, *, broken: bool = False, unfinished: str = ""
) -> str | None:
    """Return pgBackRest's type for the backup that is due now, or None if none is.

    `broken` means that the WAL since the last backup has a gap, so a new backup is needed at once.
    `unfinished` is the type of this primary's last backup, unless that has succeeded.

    While full backups do not finish, an incremental one may still succeed, so it goes first if due. A new primary sees
    that by an overdue backup: each of its predecessors may have begun the full one again.
    """
    full, newest = stanza.newest_full, stanza.newest
    if full is None or newest is None:
        return "full"
    late_s = now - newest.ended - settings.every_h * HOUR_S
    is_any_due, full_fails = broken or late_s >= 0, unfinished == "full" if unfinished else late_s > OVERDUE_S
    if now - full.ended >= settings.full_every_d * DAY_S and not (full_fails and is_any_due):
        return "full"
    return "incr" if is_any_due else None
