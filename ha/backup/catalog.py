"""Describe what the archive holds, and choose the backup from which a recovery target is reached.

A lineage is one continuous history of a cluster. Each lineage has its own pgBackRest stanza.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from ha.backup.failure import failed
from ha.backup.identity.copy_or_replacement import Installation, Place, Standing
from ha.backup.recovery_target import RecoveryPoint, shown
from ha.backup.repository_config import UNKNOWN, Repository
from ha.backup.wal_runs import Stretch, runs
from ha.postgres.wal.wal_names import (
    SEGMENTS_PER_LOG,
    Ancestor,
    Segment,
    has_diverged,
    parse_lsn,
    segment_named,
    segment_of,
)

__all__ = [
    "NO_INFO",
    "Backup",
    "Commit",
    "Span",
    "Stanza",
    "annotation_options",
    "archive_major",
    "choose",
    "committed",
    "first_needed",
    "folders_among",
    "is_of_other_data",
    "last_commit_in",
    "last_needed",
    "last_written",
    "newest_history",
    "oldest_start",
    "reachable",
    "recent",
    "search_distances",
    "sound",
    "spans",
    "stanza_of",
    "stanzas",
    "target_timeline",
]

COMMIT = re.compile(r"\b(?:COMMIT|ABORT)\b\D*(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d+)?) UTC")
"""Matches the end of a transaction in a line of pg_waldump whose time zone is UTC."""
NO_INFO = "missing stanza data"
"""The status that pgBackRest reports for a folder without the file backup.info."""
RECORD_LSN = re.compile(r"\blsn: (\w+/\w+),")
HISTORY = re.compile(r"([0-9A-F]{8})\.history")
INSTALLATION, CONTINUES, OWNER = "kube-flask-installation", "kube-flask-continues", "kube-flask-owner"
"""The keys of the pgBackRest annotations that each backup gets. Older releases neither write nor read them."""
BACKUP_NAME = "kube-flask-name"
"""The key of the annotation with the name that the user gave a backup."""
FALLBACKS = 2
"""The default retention keeps this many full backups besides the newest."""
LOOK_BACK = 16
"""The search for a commit reads every one of this many last segments.

The primary commits a heartbeat transaction at shorter distances than this, so the search normally ends there.
"""


@dataclass(frozen=True)
class Backup:
    """One backup.

    - ended: the Unix time from which it can be restored.
    - size, stored: the bytes of the databases, and the bytes that this backup added to the repository.
    - damaged: pgBackRest found pages with checksum errors.
    - first, last: the numbers of the WAL segments that it needs to become consistent.
    - timeline, stop: the timeline and LSN at which it ended, or 0 if unknown. A replay must pass through that point.
    - name: what the user has called it, or "".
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
    name: str = ""


@dataclass(frozen=True)
class Stanza:
    """The backups and WAL of one lineage. `archive` is the WAL's folder, such as 17-1, and `last` its last segment."""

    lineage: str
    backups: tuple[Backup, ...] = ()
    archive: str = ""
    last: Segment | None = None
    why: str = ""
    """The reason why the stanza cannot be read, or "" if it can."""
    system_id: str = ""
    """The database system identifier for which the stanza was created, or "" if that is unknown."""
    installation: str = ""
    """The installation that made the backups, or "" if none of them says so."""
    continues: tuple[str, ...] = ()
    """The earlier lineages that this one's data has gone through, oldest first."""
    owner: Installation | None = None
    """The identity of the installation that made the last backup; None if that ran an older release."""

    @property
    def major(self) -> int | None:
        """The major version of PostgreSQL that wrote the backups, or None if the stanza does not exist."""
        return archive_major(self.archive)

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


def annotation_options(owner: Installation, continues: Sequence[str], backup_name: str = "") -> list[str]:
    """Return the options with which a backup records its name, who owns its lineage, and where that comes from."""
    name, *evidence = owner.place
    identity = ",".join([owner.id, owner.standing, *evidence]) if owner.id else ""
    values = {INSTALLATION: name, CONTINUES: ",".join(continues), OWNER: identity, BACKUP_NAME: backup_name}
    return [f"--annotation={key}={value}" for key, value in values.items() if value]


def archive_major(archive: str) -> int | None:
    """Return the major version in the name of an archive's folder, such as 17-1."""
    major = archive.partition("-")[0]
    return int(major) if major.isdecimal() else None


def is_of_other_data(stanza: Stanza, system_id: str | None) -> bool:
    """Return whether the stanza belongs to another database system, as after a major upgrade.

    pgBackRest refuses the WAL and the backups of this one, which therefore needs a new lineage.
    """
    return bool(stanza.system_id and system_id) and stanza.system_id != system_id


def stanza_of(lineage: str, found: Iterable[Stanza]) -> Stanza:
    """Return the stanza of this lineage, or an empty one where there is none."""
    return next((one for one in found if one.lineage == lineage), Stanza(lineage))


def stanzas(info: str, repository: Repository = UNKNOWN) -> list[Stanza]:
    """Parse the output of `pgbackrest info --output=json`, the oldest lineage first. Raises ValueError."""
    try:
        # Not strict, because pgBackRest quotes unreadable data with its control characters.
        found = (_stanza(raw, repository) for raw in json.loads(info, strict=False))
        return sorted(found, key=lambda stanza: stanza.lineage)
    except (KeyError, TypeError, IndexError) as error:
        raise ValueError(f"the output of pgbackrest info cannot be parsed: {error!r}") from error


def _stanza(raw: dict[str, Any], repository: Repository) -> Stanza:
    archives, status = raw["archive"], raw["status"]
    newest = archives[-1] if archives else {}
    # The codes 1 and 2 mean that the stanza is new and has no backup yet.
    why = "" if status["code"] in (0, 1, 2) else _reason(raw, repository) or str(status["message"])
    last = segment_named(newest.get("max") or "")
    system_id = str(raw["db"][-1]["system-id"]) if raw.get("db") else ""
    backups = tuple(map(_made, raw["backup"]))
    notes = {key: value for made in raw["backup"] for key, value in (made.get("annotation") or {}).items()}
    origin = notes.get(INSTALLATION, ""), tuple(filter(None, notes.get(CONTINUES, "").split(",")))
    folder = str(newest.get("id", ""))
    return Stanza(str(raw["name"]), backups, folder, last, why, system_id, *origin, _owner(notes))


def _owner(notes: Mapping[str, str]) -> Installation | None:
    try:
        identity, standing, account, cluster, *more = notes.get(OWNER, "").split(",")
        place = Place(notes.get(INSTALLATION, ""), account, cluster, *more[:1])
        return Installation(identity, place, Standing(standing))
    except ValueError:
        return None


def _made(raw: dict[str, Any]) -> Backup:
    first, last = (segment_named(raw["archive"][end] or "") for end in ("start", "stop"))
    return Backup(
        label=raw["label"],
        full=raw["type"] == "full",
        # pgBackRest truncates the time to the second, so round up.
        ended=int(raw["timestamp"]["stop"]) + 1,
        size=int(raw["info"]["size"]),
        stored=int(raw["info"]["repository"].get("delta", 0)),
        damaged=raw.get("error") is True,
        first=first.number if first else 0,
        last=last.number if last else 0,
        timeline=last.timeline if last else 0,
        stop=parse_lsn((raw.get("lsn") or {}).get("stop") or "0/0"),
        name=(raw.get("annotation") or {}).get(BACKUP_NAME, ""),
    )


def _reason(raw: dict[str, Any], repository: Repository) -> str:
    """Return the repository's error in one line."""
    messages = [str(each["status"]["message"]) for each in raw.get("repo", ()) if each["status"]["code"]]
    return failed(OSError(messages[0]), repository) if messages else ""


def sound(stanza: Stanza, before: Sequence[Ancestor], timeline: int) -> Stanza:
    """Return the stanza without the backups that end on an abandoned branch of the history of `timeline`.

    `before` lists the timeline's ancestors. Such a backup comes from an isolated primary whose last writes were never
    acknowledged.
    """
    kept = (
        backup
        for backup in stanza.backups
        if not has_diverged(before, timeline, backup.timeline, backup.stop)
    )
    return replace(stanza, backups=tuple(kept))


def last_written(stanza: Stanza, before: Sequence[Ancestor], timeline: int) -> int:
    """Return the last segment that a backup or the history of `timeline` shows to have been completed, or -1.

    If the archive ends before it, that end is a gap.
    """
    backups = (one.last for one in sound(stanza, before, timeline).backups)
    return max((*backups, *(segment_of(one.until) - 1 for one in before)), default=-1)


@dataclass(frozen=True)
class Span:
    """A stretch of archived WAL without a gap, and the backups that lie within it, oldest first.

    `wal` lists its segments, and `ends` is the time of the last commit in them, or None if there is none.
    Unless `is_listed`, some of its old folders were not listed, and may have gaps.
    `is_cut_at_target`: the recovery target is its `last_time`, and the WAL after that is missing or damaged.
    """

    backups: tuple[Backup, ...]
    wal: Sequence[Segment]
    ends: datetime | None = None
    is_listed: bool = True
    is_cut_at_target: bool = False

    @property
    def begins(self) -> datetime:
        """The earliest time to which this span can be restored."""
        return datetime.fromtimestamp(self.backups[0].ended, UTC)

    @property
    def last_time(self) -> datetime:
        """The time of the last commit, or the end of the last backup if that is later."""
        return max(filter(None, (self.ends, datetime.fromtimestamp(self.backups[-1].ended, UTC))))

    @property
    def has_moments(self) -> bool:
        """Whether a transaction ended after the first backup; right after a backup there may be none."""
        return self.ends is not None and self.ends > self.begins


def spans(stanza: Stanza, listed: Sequence[Stretch], assumed: Sequence[Stretch] = ()) -> list[Span]:
    """Return the spans that can be restored with these segments, oldest first.

    Gaps arise when the repository is unreachable for so long that the volume has no space for more WAL.
    """
    made = sorted(stanza.backups, key=lambda each: each.ended)
    found = [(tuple(each for each in made if _has_wal(run, each)), run) for run in runs([*listed, *assumed])]
    return [
        Span(backups, run, is_listed=not any(one.numbers.start in run.numbers for one in assumed))
        for backups, run in found
        if backups
    ]


def recent(of: Sequence[Span], days: int) -> list[Span]:
    """Return the spans without the backups that ended more than `days` before the newest one.

    The last backup before that time stays, so that the spans still cover all of those days.
    """
    times = [one.ended for span in of for one in span.backups]
    since = max((at for at in times if at <= max(times) - days * 86400), default=0)
    cut = (replace(span, backups=tuple(one for one in span.backups if one.ended >= since)) for span in of)
    return [span for span in cut if span.backups]


def first_needed(stanza: Stanza, wanted: RecoveryPoint) -> int:
    """Return the first segment that a restore of `latest` or of a time can need.

    A restore falls back to older backups if one is unusable, but not by more than FALLBACKS intact full ones.
    """
    full = (one for one in stanza.backups if one.full and not one.damaged)
    earlier = sorted(one.first for one in full if wanted.at is None or one.ended <= wanted.at.timestamp())
    return earlier[-FALLBACKS - 1] if len(earlier) > FALLBACKS else oldest_start(stanza)


def oldest_start(stanza: Stanza) -> int:
    """Return the segment in which the oldest backup begins. No restore uses earlier WAL, however much of it is left."""
    return min((one.first for one in stanza.backups), default=0)


def last_needed(stanza: Stanza, wanted: RecoveryPoint) -> int | None:
    """Return a segment before which a transaction has ended after the target time; None if that may be any."""
    later = (one.last for one in stanza.backups if wanted.at and one.ended > wanted.at.timestamp())
    # The primary commits several heartbeat transactions in each folder of segments.
    return min((last + SEGMENTS_PER_LOG for last in later), default=None)


def _has_wal(run: Sequence[Segment], backup: Backup) -> bool:
    """Return whether a run has the backup's WAL. An earlier timeline's segment of the same number does not."""
    is_within = run[0].number <= backup.first <= backup.last <= run[-1].number
    return is_within and run[backup.last - run[0].number].timeline >= backup.timeline


def reachable(of: Sequence[Span]) -> str:
    """Return a phrase for the user that says to which times a restore is possible."""
    parts = [
        f"from {shown(span.begins)} to {shown(span.ends)}" for span in of if span.ends and span.has_moments
    ]
    phrases = [f"any time {', and '.join(parts)}"] if parts else []
    if not of[-1].has_moments:
        phrases.append(f"{shown(of[-1].begins)}, as `latest`")
    return ", and ".join(phrases)


def committed(dump: str) -> datetime | None:
    """Return when the last transaction in a segment's pg_waldump output ended, or None without one."""
    times = COMMIT.findall(dump)
    return datetime.fromisoformat(times[-1]).replace(tzinfo=UTC) if times else None


@dataclass(frozen=True)
class Commit:
    """The record that ends a transaction: its time, the timeline of its segment, and the LSN at which it begins."""

    at: datetime
    timeline: int
    lsn: int

    def is_after(self, timeline: int, lsn: int) -> bool:
        """Return whether an instance whose WAL ends at this position lacks the archived commit."""
        return self.timeline > timeline or self.lsn >= lsn


def last_commit_in(dump: str, timeline: int) -> Commit | None:
    """Return the last transaction in a segment's pg_waldump output, or None without one."""
    for line in reversed(dump.splitlines()):
        if (at := committed(line)) and (lsn := RECORD_LSN.search(line)):
            return Commit(at, timeline, parse_lsn(lsn[1]))
    return None


def search_distances(count: int) -> Iterator[int]:
    """Yield which of `count` segments to search for a commit, as distances from the end.

    All of the last segments are searched. Further back the steps grow, because an import in one transaction may have
    filled thousands of segments without a commit.
    """
    back = 1
    while back <= count:
        yield back
        back += max(back // LOOK_BACK, 1)


def folders_among(names: Iterable[str]) -> Iterator[tuple[str, int, range]]:
    """Yield each folder of segments in an archive's listing, with its timeline and the numbers that it can have."""
    for name in names:
        if first := segment_named(f"{name}00000000"):
            yield name, first.timeline, range(first.number, first.number + SEGMENTS_PER_LOG)


def newest_history(names: Iterable[str]) -> int:
    """Return the timeline of the newest history file among these names; 0 without one."""
    return max((int(match[1], 16) for name in names if (match := HISTORY.fullmatch(name))), default=0)


def target_timeline(names: Iterable[str]) -> str:
    """Return recovery_target_timeline: the newest timeline that has a history file in the archive.

    `latest` would not do, because PostgreSQL counts upwards and stops at the first missing number. A number is missing
    if a primary was replaced before it could archive. A lineage's first timeline has no history file, so it is
    requested as `current`.
    """
    return str(newest_history(names) or "current")


def choose(stanza: Stanza, wanted: RecoveryPoint, of: Sequence[Span]) -> list[Backup] | str:
    """Return the backups to start from, the best first, or an error message that says what can be restored instead.

    The further entries are older backups. They are tried if the best is unusable, or ends after a named restore point.
    """
    if stanza.why == NO_INFO:
        return (
            f"{stanza.lineage} cannot be read: backup/{stanza.lineage}/backup.info and its copy are missing from the "
            "backup repository; put one of them back, such as from the bucket's earlier versions"
        )
    if stanza.why:
        return f"{stanza.lineage} cannot be read: {stanza.why}"
    if not of:
        return f"{stanza.lineage} has no backup that is complete"
    if wanted.at is None:
        return [backup for span in reversed(of) for backup in reversed(span.backups)]
    for span in of:
        # PostgreSQL stops at the first commit after the target, and fails if there is none.
        if span.is_cut_at_target or (span.ends and span.begins <= wanted.at < span.ends):
            return [backup for backup in reversed(span.backups) if backup.ended <= wanted.at.timestamp()]
    return f"{wanted.spoken} is not in {stanza.lineage}; you can restore: {reachable(of)}"
