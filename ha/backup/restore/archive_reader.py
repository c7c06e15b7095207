"""Find out to which times and restore points a stanza can be restored, by listing and reading its archived WAL.

A span is a stretch of archived WAL without a gap, together with the backups that lie within it.
"""

from __future__ import annotations

import hashlib
import logging
import re
import shlex
import time
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory

from ha.backup.catalog import (
    Backup,
    Commit,
    Span,
    Stanza,
    archive_major,
    choose,
    committed,
    first_needed,
    last_commit_in,
    last_needed,
    oldest_start,
    search_distances,
    sound,
    spans,
    target_timeline,
)
from ha.backup.pgbackrest import READERS, SECONDS, PgBackRest, wal_name
from ha.backup.recovery_target import RecoveryPoint, shown
from ha.backup.restore.archive_folders import ArchiveFolders
from ha.backup.restore.damage import may_be_damage
from ha.backup.wal_runs import Stretch, runs
from ha.base.process import CommandFailed, run
from ha.postgres.version import program
from ha.postgres.wal.wal_names import SEGMENT_BYTES, SEGMENTS_PER_LOG, Segment, parse_lsn

__all__ = ["ArchiveReader"]

log = logging.getLogger("ha.restore")
NEXT = 3
"""How many segments after a target time are searched first for a commit.

The primary commits a heartbeat transaction regularly, so one of these segments normally has a commit.
"""
BATCH = 4 * READERS
"""How many segments are read ahead in the search for a restore point."""
PROGRESS_EVERY_S = 5.0
POINT = re.compile(r"(?:\blsn: (\w+/\w+),.*?)?\bRESTORE_POINT (.*)")
"""Matches the LSN and the name of a restore point in a line of pg_waldump."""
Say = Callable[[str], None]


class ArchiveReader(PgBackRest):
    """pgBackRest, with the searches that a restore needs. Methods raise CommandFailed, OSError and SettingsError."""

    def timeline(self, stanza: Stanza) -> str:
        """Return the recovery_target_timeline for a replay of this stanza."""
        return target_timeline(self.names(stanza))

    def spans(self, stanza: Stanza, wanted: RecoveryPoint | None = None) -> list[Span]:
        """Return the stanza's restorable spans, oldest first.

        For `latest` and for a time that can be reached, they have only WAL near that target, all of which was listed.
        Otherwise they are an overview of the whole archive, in which an old gap may not show.

        Finding a span's end reads WAL. So `latest` and restore points get no ends, and do not fail because of a segment
        that they do not use.
        """
        if stanza.why or not stanza.backups:
            return []
        return self._spans(ArchiveFolders(self, stanza), stanza, wanted)

    def older_spans(self, stanza: Stanza, wanted: RecoveryPoint) -> list[Span]:
        """Return the spans back to the oldest backup, for when none of `spans` can serve; [] if those had them all."""
        if wanted.name or first_needed(stanza, wanted) <= oldest_start(stanza):
            return []
        return self._spans(ArchiveFolders(self, stanza), stanza, wanted, from_oldest=True)

    def _spans(
        self,
        folders: ArchiveFolders,
        stanza: Stanza,
        wanted: RecoveryPoint | None,
        *,
        from_oldest: bool = False,
    ) -> list[Span]:
        usable = sound(stanza, folders.before, folders.timeline) if folders.timeline else stanza

        def spans_in(listed: Sequence[Stretch], assumed: Sequence[Stretch] = ()) -> list[Span]:
            found = spans(usable, listed, assumed)
            if wanted and wanted.at is None:
                return found
            at = wanted.at if wanted else None
            found = [replace(span, ends=self._some_commit(folders, span, at)) for span in found]
            return [
                replace(span, is_cut_at_target=at == span.last_time and self._is_cut(folders, stanza, span))
                for span in found
            ]

        if wanted and not wanted.name:
            first = oldest_start(usable) if from_oldest else first_needed(usable, wanted)
            near = spans_in(folders.between(first, last_needed(usable, wanted)))
            if not isinstance(choose(stanza, wanted, near), str):
                return near
            if wanted.at is None:
                # A replay to `latest` would end silently at a gap, so nothing may be assumed.
                return spans_in(folders.between(oldest_start(usable)))
        return spans_in(*folders.overview())

    def _is_cut(self, folders: ArchiveFolders, stanza: Stanza, span: Span) -> bool:
        """Return whether the WAL goes on after the span, or the span ends with damaged segments."""
        if stanza.last and span.wal[-1].number < max(stanza.last.number, folders.written):
            return True
        return not all(self.is_intact(file.path) for one in span.wal[-NEXT:] if (file := folders.file(one)))

    def end_of(self, folders: ArchiveFolders, span: Span) -> datetime | None:
        """Return the time of the span's last commit that can be found."""
        return self._some_commit(folders, span, None)

    def is_damage(self, error: CommandFailed, lineage: str) -> bool:
        """Return whether a stored file is to blame for a failed read, and neither the repository nor this pod."""
        if not may_be_damage(error):
            return False
        try:
            stanza = self.stanza(lineage)
        except (CommandFailed, OSError, ValueError):
            return False
        return bool(stanza.backups) and not stanza.why

    def is_intact(self, path: str) -> bool:
        """Return whether an archived segment has the SHA-1 in its name. pgBackRest does not check that for a replay."""
        with self._segment(path) as file:
            return (
                file is not None
                and hashlib.sha1(file.read_bytes(), usedforsecurity=False).hexdigest() in path
            )

    def last_commit(self, stanza: Stanza) -> Commit | None:
        """Return the last transaction that a restore of `latest` replays, or None if there is none or no backup."""
        if stanza.why or not stanza.backups:
            return None
        folders = ArchiveFolders(self, stanza)
        found = self._spans(folders, stanza, RecoveryPoint())
        dumps = self._transactions(folders, _from_the_end(found[-1]) if found else ())
        return next(filter(None, (last_commit_in(dump, one.timeline) for one, dump in dumps)), None)

    def find_point(
        self, stanza: Stanza, of: Sequence[Span], name: str, say: Say = lambda text: None
    ) -> int | None:
        """Return the LSN of a late restore point of that name that can be reached, or None after reading all spans."""
        folders = ArchiveFolders(self, stanza)
        for span in reversed(of):
            first = span.backups[0]
            later = reversed(span.wal[first.last - span.wal[0].number :])
            for lsn in self._points(folders, later, name, say):
                if lsn >= first.stop and (span.is_listed or _has_no_gap(folders, span, lsn)):
                    return lsn
        return None

    def has_early_point(self, stanza: Stanza, first: Backup, name: str, say: Say = lambda text: None) -> bool:
        """Return whether the WAL from shortly before the first backup up to its end has that restore point."""
        folders = ArchiveFolders(self, stanza)
        early = runs(folders.between(first.first - SEGMENTS_PER_LOG, first.last))
        newest_first = (one for wal in reversed(early) for one in reversed(wal))
        return any(
            self._points(folders, (one for one in newest_first if one.number <= first.last), name, say)
        )

    def _points(
        self, folders: ArchiveFolders, segments: Iterable[Segment], name: str, say: Say
    ) -> Iterator[int]:
        """Yield the LSN of each restore point of that name in these segments."""
        reported_at, stored = (
            time.monotonic(),
            ((one, file) for one in segments if (file := folders.file(one))),
        )
        with ThreadPoolExecutor(READERS) as threads:
            while batch := dict(islice(stored, BATCH)):
                dumps = threads.map(lambda file: self._dump(file.path, "XLOG"), batch.values())
                for segment, dump in zip(batch, dumps, strict=True):
                    end = (segment.number + 1) * SEGMENT_BYTES - 1
                    yield from (
                        parse_lsn(lsn) if lsn else end for lsn, found in POINT.findall(dump) if found == name
                    )
                if time.monotonic() - reported_at > PROGRESS_EVERY_S:
                    reported_at = time.monotonic()
                    back = shown(datetime.fromtimestamp(min(file.at for file in batch.values()), UTC))
                    say(f"no restore point {name} since {back}; searching further back ...")

    def _some_commit(self, folders: ArchiveFolders, span: Span, after: datetime | None) -> datetime | None:
        """Return the time of the span's last commit that can be found.

        If the span has the time `after`, any later commit is returned instead, which takes less reading.
        """

        def commits(of: Iterable[Segment]) -> Iterator[datetime]:
            return filter(None, (committed(dump) for _, dump in self._transactions(folders, of)))

        def stored_at(segment: Segment) -> float:
            return file.at if (file := folders.file(segment)) else 0.0

        if after is not None and after >= span.begins:
            start = bisect_left(span.wal, after.timestamp(), key=stored_at)
            if later := next((at for at in commits(span.wal[start : start + NEXT]) if at > after), None):
                return later
        return next(commits(_from_the_end(span)), None)

    def _transactions(self, folders: ArchiveFolders, of: Iterable[Segment]) -> Iterator[tuple[Segment, str]]:
        """Yield each of these segments that the archive has, with the ends of the transactions in it."""
        return ((one, self._dump(file.path, "Transaction")) for one in of if (file := folders.file(one)))

    def _dump(self, path: str, kind: str) -> str:
        """Return pg_waldump's output for the records of one kind in a segment; "" if that is too damaged."""
        with self._segment(path) as file:
            if file is None:
                return ""
            # pg_waldump always exits with an error at the end of the WAL.
            waldump = program("pg_waldump", archive_major(path.split("/")[2]))
            dump = f"{waldump} --rmgr={kind} {shlex.quote(str(file))} || true"
            return run(["sh", "-c", dump], timeout_s=SECONDS, beat=self._beat, env={"TZ": "UTC"})

    @contextmanager
    def _segment(self, path: str) -> Iterator[Path | None]:
        """Yield a temporary copy of an archived segment, or None if it cannot be decrypted or decompressed."""
        with TemporaryDirectory() as place:
            file = Path(place) / wal_name(path)
            # pgBackRest decrypts but does not decompress.
            get = f"{shlex.join(self.command('repo-get', path))} | zstd -dqfo {shlex.quote(str(file))}"
            try:
                run(["sh", "-c", get], timeout_s=SECONDS, beat=self._beat, env={"TZ": "UTC"})
            except CommandFailed as error:
                if not self.is_damage(error, path.split("/")[1]):
                    raise
                log.warning("the archived segment %s is damaged", file.name)
                file.unlink(missing_ok=True)
            yield file if file.exists() else None


def _from_the_end(span: Span) -> Iterator[Segment]:
    return (span.wal[-back] for back in search_distances(len(span.wal)))


def _has_no_gap(folders: ArchiveFolders, span: Span, lsn: int) -> bool:
    """List the WAL from the last backup before this LSN up to the LSN, and return whether it is complete."""
    first, last = max(one.first for one in span.backups if one.stop <= lsn), lsn // SEGMENT_BYTES
    return any(first in wal.numbers and last in wal.numbers for wal in runs(folders.between(first, last)))
