"""A backup's name or label as a recovery target. It stands for the time at which that backup ended."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime

from ha.backup.catalog import Stanza
from ha.backup.recovery_target import RecoveryPoint, parse_point, shown

__all__ = ["resolve", "why_invalid_name"]

NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")


def why_invalid_name(name: object) -> str:
    """Return why `--at` could not take this as a backup's name, or ""."""
    if not (isinstance(name, str) and NAME.fullmatch(name)):
        return "a backup's name has up to 63 letters, digits and the characters _.-, such as before-migration"
    with suppress(ValueError):
        if parse_point(name).name:
            return ""
    return f"{name} would be read as a time; choose a name such as before-migration"


def resolve(stanza: Stanza, wanted: RecoveryPoint) -> RecoveryPoint:
    """Return the end of the newest backup with the wanted name or label. Without one, return `wanted`."""
    found = [one for one in stanza.backups if wanted.name and wanted.name in (one.name, one.label)]
    if not found:
        return wanted
    at = datetime.fromtimestamp(max(one.ended for one in found), UTC)
    return RecoveryPoint(at, note=f"The backup {wanted.name} ended at {shown(at)}.")
