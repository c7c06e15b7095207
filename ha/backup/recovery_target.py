"""Parse a recovery target: a time as people type it, a named restore point, or `latest`."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone

__all__ = ["EXAMPLE", "RecoveryPoint", "parse_point", "shown"]

EXAMPLE = "2026-12-20 14:02:59 UTC"
DATE = re.compile(r"\d{4}-\d\d-\d\d(?!\d)")
"""Matches a leading date. A text that begins with one is parsed as a time or refused, and is never a restore point."""
ZONE = re.compile(
    r"(?P<before>.*\d:\d\d.*?) ?(?P<zone>\b(?:UTC|GMT)|(?<=\d)Z|[+-]\d\d(?::?\d\d)?)(?P<after>(?: \d{4})?)",
    re.I,
)
FORMS = (
    *("%H:%M", "%H:%M:%S", "%H:%M:%S.%f", "%d.%m.%Y %H:%M", "%d.%m.%Y %H:%M:%S"),
    # What date(1) prints, with LC_TIME of C, en_US and en_GB, and with --rfc-email.
    *("%a %b %d %H:%M:%S %Y", "%a %b %d %I:%M:%S %p %Y", "%a %d %b %H:%M:%S %Y", "%a, %d %b %Y %H:%M:%S"),
)
MAX_BYTES = 63
"""The longest name of a restore point (MAXFNAMELEN, xlog_internal.h)."""


@dataclass(frozen=True)
class RecoveryPoint:
    """A recovery target: the end of the archive, a time, or a named restore point.

    `note` tells the user how an ambiguous text was interpreted.
    """

    at: datetime | None = None
    name: str = ""
    note: str = field(default="", compare=False)

    def __str__(self) -> str:
        """Return the form that is sent to the agents and stored."""
        return self.at.isoformat() if self.at else self.name or "latest"

    @property
    def spoken(self) -> str:
        """The target as it is shown to the user, with fractions of a second."""
        if self.at is None:
            return str(self)
        fraction = f".{self.at.microsecond:06}".rstrip("0") if self.at.microsecond else ""
        return f"{self.at.astimezone(UTC):%Y-%m-%d %H:%M:%S}{fraction} UTC"


def shown(at: datetime) -> str:
    """Format a time for people: in UTC, to the second."""
    return f"{at.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"


def parse_point(text: str, now: datetime | None = None) -> RecoveryPoint:
    """Parse a recovery target. Raises ValueError for a text that begins with a date but is not a valid time.

    A time without a zone is UTC. A time without a date is its most recent occurrence. Any other text is a
    name, which a restore looks up before it changes anything.
    """
    cleaned = " ".join(text.split())
    if not cleaned:
        raise ValueError(f"the recovery target is empty; write latest, or a time such as {EXAMPLE}")
    if cleaned.lower() == "latest":
        return RecoveryPoint()
    match = ZONE.fullmatch(cleaned)
    plain, zone = (match["before"] + match["after"], match["zone"]) if match else (cleaned, "")
    try:
        at = _time(plain, _offset(zone), now or datetime.now(UTC))
    except (ValueError, OverflowError):
        at = None
    if at is None and DATE.match(cleaned):
        raise ValueError(f"{cleaned!r} is not a valid time; write it as {EXAMPLE}")
    if at is None:
        if len(text.encode()) > MAX_BYTES:
            raise ValueError(f"no restore point has a name of more than {MAX_BYTES} bytes")
        return RecoveryPoint(name=text)
    if not DATE.match(cleaned):
        return RecoveryPoint(at, note=f"{cleaned} is read as {RecoveryPoint(at).spoken}.")
    return RecoveryPoint(at, note="" if zone else "No zone was given, so UTC is taken.")


def _offset(zone: str) -> timezone:
    if zone[:1] not in ("+", "-"):
        return UTC
    hours, minutes = int(zone[1:3]), int(zone[3:].lstrip(":") or 0)
    return timezone((1 if zone[0] == "+" else -1) * timedelta(hours=hours, minutes=minutes))


def _time(plain: str, zone: timezone, now: datetime) -> datetime | None:
    """Parse a time into UTC. `plain` is its text without the zone.

    Raises ValueError and OverflowError for an impossible time.
    """
    if DATE.match(plain):
        at = datetime.fromisoformat(plain)
        # Refuse a date without a time, and a time with two different zones, because both are ambiguous.
        is_one = plain[10:] and at.utcoffset() in (None, zone.utcoffset(None))
        return at.replace(tzinfo=zone).astimezone(UTC) if is_one else None
    for form in FORMS:
        try:
            at = datetime.strptime(plain, form).replace(tzinfo=zone)
        except ValueError:
            continue
        if "%d" not in form:
            at = datetime.combine(now.astimezone(zone), at.timetz())
            at -= timedelta(days=at > now)
        elif "%a" in form and not plain.startswith(f"{at:%a}"):
            return None
        return at.astimezone(UTC)
    return None
