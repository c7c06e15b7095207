"""Describe what the archive holds, and choose the backup from which a recovery target is reached."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from ha.backup.failure import failed
from ha.backup.recovery_target import RecoveryPoint, shown
from ha.postgres.wal.wal_names import Ancestor, Segment, has_left, parse_lsn, segment_named

__all__ = [
    "Backup",
    "Span",
    "Stanza",
    "choose",
    "committed",
    "looks",
    "newest_history",
    "reachable",
    "sound",
    "spans",
    "stanzas",
    "target_timeline",
    "unbroken_since",
]

COMMIT = re.compile(r"\b(?:COMMIT|ABORT)\b\D*(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d+)?) UTC")
"""Matches the end of a transaction in a line of pg_waldump whose time zone is UTC."""
HISTORY = re.compile(r"([0-9A-F]{8})\.history")
LOOK_BACK = 16
"""So many of the last segments are all searched: more than lie between two heartbeats (ha.backup.archiving)."""


@dataclass(frozen=True)
class Backup:
    """One backup. full: it needs no other one. ended: from that moment on it can be restored; Unix seconds.

    size, stored: bytes of the databases, and of what this backup has added to the store. damaged: pages in it have
    another checksum than their own. first, last: the numbers of the segments of WAL without which it is worth nothing.
    timeline, stop: where it ended; the replay has to come by there. 0 where that is not known.
    """

    label: str
    full: bool
    ended: int
    size: int = 0
    stored: int = 0
    damaged: bool = False
    first: int = 0
    last: int = 0
    timeline: int = 0
    stop: int = 0


@dataclass(frozen=True)
class Stanza:
    """The backups and WAL of one lineage. archive: the WAL's folder, such as 17-1. last: its last segment."""

    lineage: str
    backups: tuple[Backup, ...] = ()
    archive: str = ""
    last: Segment | None = None
    why: str = ""
    """Why it cannot be read; empty when it can."""

    @property
    def newest(self) -> Backup | None:
        """The latest backup."""
        return max(self.backups, key=lambda backup: backup.ended, default=None)

    @property
    def newest_full(self) -> Backup | None:
        """The latest full backup."""
        return max(
            (backup for backup in self.backups if backup.full), key=lambda backup: backup.ended, default=None
        )


def stanzas(info: str) -> list[Stanza]:
    """Parse the output of `pgbackrest info --output=json`, the oldest lineage first. Raises ValueError."""
    try:
        # It quotes what it cannot read, byte for byte.
        return sorted(
            (_stanza(raw) for raw in json.loads(info, strict=False)), key=lambda stanza: stanza.lineage
        )
    except (KeyError, TypeError, IndexError) as error:
        raise ValueError(f"pgbackrest says nothing that can be understood: {error!r}") from error


def _stanza(raw: dict[str, Any]) -> Stanza:
    archives, status = raw["archive"], raw["status"]
    newest = archives[-1] if archives else {}
    # 1 and 2: it was made a moment ago, and has no backup yet.
    why = "" if status["code"] in (0, 1, 2) else _reason(raw) or str(status["message"])
    last = segment_named(newest.get("max") or "")
    return Stanza(str(raw["name"]), tuple(map(_made, raw["backup"])), str(newest.get("id", "")), last, why)


def _made(raw: dict[str, Any]) -> Backup:
    first, last = (segment_named(raw["archive"][end] or "") for end in ("start", "stop"))
    return Backup(
        label=raw["label"],
        full=raw["type"] == "full",
        # It says the second within which the backup ended.
        ended=int(raw["timestamp"]["stop"]) + 1,
        size=int(raw["info"]["size"]),
        stored=int(raw["info"]["repository"].get("delta", 0)),
        damaged=raw.get("error") is True,
        first=first.number if first else 0,
        last=last.number if last else 0,
        timeline=last.timeline if last else 0,
        stop=parse_lsn((raw.get("lsn") or {}).get("stop") or "0/0"),
    )


def _reason(raw: dict[str, Any]) -> str:
    """Return the store's error in one line."""
    messages = [str(each["status"]["message"]) for each in raw.get("repo", ()) if each["status"]["code"]]
    return failed(OSError(messages[0])) if messages else ""


def sound(stanza: Stanza, before: Sequence[Ancestor], timeline: int) -> Stanza:
    """Return the stanza without backups that end on a branch which `timeline` has left; before: its ancestors.

    A primary that is cut off may end a backup, although nothing of what it writes then will last.
    """
    kept = (
        backup for backup in stanza.backups if not has_left(before, timeline, backup.timeline, backup.stop)
    )
    return replace(stanza, backups=tuple(kept))


@dataclass(frozen=True)
class Span:
    """Backups with all the WAL from the first of them on, the oldest first. A hole in the archive ends it.

    wal: its segments. ends: when the last transaction ended that they tell of; None when they tell of none.
    """

    backups: tuple[Backup, ...]
    wal: tuple[Segment, ...]
    ends: datetime | None = None

    @property
    def begins(self) -> datetime:
        """From when on every moment can be restored."""
        return datetime.fromtimestamp(self.backups[0].ended, UTC)

    @property
    def has_moments(self) -> bool:
        """Whether a transaction ended after the first backup; right after a backup there may be none."""
        return self.ends is not None and self.ends > self.begins


def spans(stanza: Stanza, archived: Collection[Segment]) -> list[Span]:
    """Return the spans that can be restored with these segments, the oldest first.

    WAL is lost when a store is away for so long that the volume has no room for more.
    """
    made = sorted(stanza.backups, key=lambda each: each.ended)
    found = [
        (tuple(each for each in made if run[0].number <= each.first and each.last <= run[-1].number), run)
        for run in _runs(archived)
    ]
    return [Span(backups, tuple(run)) for backups, run in found if backups]


def unbroken_since(stanza: Stanza, archived: Collection[Segment]) -> int | None:
    """Return when the first backup ended that has no hole after it; the newest one's segments may still come."""
    if stanza.newest is None:
        return None
    runs = _runs(archived)
    goes_on = bool(runs) and stanza.newest.first <= runs[-1][-1].number + 1
    first = min(runs[-1][0].number, stanza.newest.first) if goes_on else stanza.newest.first
    return min(backup.ended for backup in stanza.backups if backup.first >= first)


def _runs(archived: Collection[Segment]) -> list[list[Segment]]:
    """Group segments into runs without a gap; of two with one number the later timeline's holds both."""
    newest = {each.number: each for each in sorted(archived, key=lambda each: each.timeline)}
    runs: list[list[Segment]] = []
    for number in sorted(newest):
        if not runs or runs[-1][-1].number < number - 1:
            runs.append([])
        runs[-1].append(newest[number])
    return runs


def reachable(of: Sequence[Span]) -> str:
    """Return a phrase for people that says which moments can be restored."""
    parts = [
        f"from {shown(span.begins)} to {shown(span.ends)}" for span in of if span.ends and span.has_moments
    ]
    phrases = [f"any moment {', and '.join(parts)}"] if parts else []
    if not of[-1].has_moments:
        phrases.append(f"{shown(of[-1].begins)}, as `latest`")
    return ", and ".join(phrases)


def committed(dump: str) -> datetime | None:
    """Return when the last transaction in a segment's pg_waldump output ended, or None without one."""
    times = COMMIT.findall(dump)
    return datetime.fromisoformat(times[-1]).replace(tzinfo=UTC) if times else None


def looks(count: int) -> Iterator[int]:
    """Yield which of so many segments to search for a transaction, by their distance from the end.

    Each of the last ones, and ever fewer before: an import in one transaction may have filled thousands.
    """
    back = 1
    while back <= count:
        yield back
        back += max(back // LOOK_BACK, 1)


def newest_history(names: Iterable[str]) -> int:
    """Return the timeline of the newest history file among these names; 0 without one."""
    return max((int(match[1], 16) for name in names if (match := HISTORY.fullmatch(name))), default=0)


def target_timeline(names: Iterable[str]) -> str:
    """Return recovery_target_timeline: the newest timeline, by the names of the history files in the archive.

    With `latest` PostgreSQL would look for the next number until one is missing. One is, wherever a primary was never
    confirmed. That with which a life began has no history there, and cannot be asked for by its number.
    """
    return str(newest_history(names) or "current")


def choose(stanza: Stanza, wanted: RecoveryPoint, of: Sequence[Span]) -> list[Backup] | str:
    """Return the backups to start from, the best first, or a sentence about what can be restored instead.

    The others are for the case that the first one is worth nothing. And only the WAL knows when a name was given.
    """
    if stanza.why:
        return f"{stanza.lineage} cannot be read: {stanza.why}"
    if not of:
        return f"{stanza.lineage} has no backup that is complete"
    if wanted.at is None:
        return [backup for span in reversed(of) for backup in reversed(span.backups)]
    for span in of:
        # PostgreSQL stops at the first transaction that ended later; where there is none it would give up at the end.
        if span.ends and span.begins <= wanted.at < span.ends:
            return [backup for backup in reversed(span.backups) if backup.ended <= wanted.at.timestamp()]
    return f"{wanted.spoken} is not in {stanza.lineage}, of which can be restored: {reachable(of)}"
