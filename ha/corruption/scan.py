"""Verify the checksums of this instance's data pages in the background, and report the damaged relations.

The scan reads files, so it needs no session in users' databases and takes no locks. It has two kinds of jobs. A pass
reads all files. A search reads one database's files after PostgreSQL has counted a checksum failure there, because the
counter does not name the relation. A job is a generator that yields after each read, so that a search can interrupt a
pass.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass
from itertools import islice

from ha.corruption.catalog import Catalog, Failures
from ha.corruption.page_checksum import PAGE
from ha.corruption.relation_files import BATCH, DataFiles, RelationFile
from ha.corruption.scan_state import MAX_REST_S, Finding, ScanState, rest_s
from ha.postgres.data_directory import Volume
from ha.postgres.server import Server

__all__ = ["POLL_S", "ChecksumScan", "pause_s"]

log = logging.getLogger("ha.checksums")
MB = 1024 * 1024
BACKGROUND_RATE, URGENT_RATE = 1 * MB, 64 * MB
"""The bytes per second of a periodic pass, and of a search or a requested verification."""
FILE_BYTES = 2 * PAGE
"""What opening a file counts as, so that the rate also limits a scan of many empty tables."""
POLL_S = 5.0
"""How often the failure counters are read, and the reported pages are read again."""
CONFIRM_S = 0.5
SAVE_S = RENAME_S = 60.0
SEARCH_AGAIN_S = 600.0
"""The pause between searches of a database with known damage, on which clients may fail all the time."""
MAX_NAMES = 10
Job = Iterator[int | None]
"""Yields the bytes that it has just read, or None to wait for CONFIRM_S."""


def pause_s(read_bytes: int, took_s: float, rate: float) -> float:
    """Return the pause after a read. It keeps to the rate, and leaves a slow disk or CPU idle for half of the time."""
    return max(read_bytes / rate - took_s, took_s)


@dataclass(frozen=True)
class _Result:
    """What other threads read. It holds for the data `identity`, last seen under the postmaster `pids`."""

    identity: str = ""
    pids: frozenset[int] = frozenset()
    corrupt: tuple[str, ...] = ()
    suspect: tuple[str, ...] = ()
    verified: float | None = None


class ChecksumScan:
    """Scans one instance's pages. One thread calls `run_once`; any may read the results and request a verification.

    is_running: returns whether PostgreSQL answers queries as a primary or a standby.
    """

    def __init__(self, volume: Volume, server: Server, is_running: Callable[[], bool]) -> None:
        self._volume, self._server, self._is_running = volume, server, is_running
        self._files, self._catalog = DataFiles(volume.pgdata), Catalog(server)
        self._state_file = volume.root / "checksums.json"
        self._state, self._result = ScanState(), _Result()
        self._pids: frozenset[int] = frozenset()
        self._has_checksums: bool | None = None
        self._is_requested = False
        self._pass: Job | None = None
        self._searches: dict[int, Job] = {}
        self._suspect: dict[int, str] = {}
        self._search_again_at: dict[int, float] = {}
        self._rescans: dict[str, Job] = {}
        self._written_since: float | None = None
        self._written: Job | None = None
        self._poll_at = self._save_at = self._rename_at = 0.0
        self.failures = 0
        """The sum of pg_stat_database.checksum_failures."""
        self.is_due = threading.Event()
        """Set to end the pause after `run_once`."""

    @property
    def corrupt(self) -> tuple[str, ...]:
        """The display names of the first few relations with confirmed damage."""
        result = self._result
        # A clone may just have replaced the data. Its predecessor's damage must not cause another clone.
        if result.corrupt and not self._is_current(result) and result.identity != self._files.identity():
            return ()
        return result.corrupt

    @property
    def suspect(self) -> tuple[str, ...]:
        """The databases in which PostgreSQL has counted a checksum failure that the scan has not located yet."""
        return self._result.suspect

    @property
    def verified_ago_s(self) -> float | None:
        """How long ago the last complete pass began; None if there was none, or damage is known or suspected."""
        result, now = self._result, time.time()
        if result.verified is None or result.verified > now or not self._is_current(result):
            return None
        return now - result.verified

    def _is_current(self, result: _Result) -> bool:
        return bool(result.pids) and result.pids == self._server.pids

    def request_verification(self) -> None:
        """Start a full pass now, at a higher rate. A call during such a pass does not restart it."""
        if not (self._state.is_requested or self._is_requested):
            self._is_requested = True
            self.is_due.set()

    def verify_files_written_since(self, since: float) -> None:
        """Verify the files that were modified after a Unix time, at the higher rate, once PostgreSQL runs."""
        # File times come from a coarser clock.
        self._written_since = since - 1.0

    def run_once(self) -> float:
        """Read about one megabyte if a job is due, and return the pause until the next call."""
        try:
            self._follow_data()
            if not (self._volume.has_complete_data and self._is_running() and self._poll()):
                return POLL_S
            self._schedule_pass()
            return self._work()
        except Exception:
            # An exception ends a generator, which must not look like a finished job. The state says where to resume.
            self._drop_jobs()
            raise
        finally:
            self._publish()

    def _follow_data(self) -> None:
        """Notice a restart of PostgreSQL, and forget what a clone, a restore or a rewind has outdated."""
        pids, identity = frozenset(self._server.pids), self._files.identity()
        if identity != self._state.identity or pids != self._pids:
            self._drop_jobs()
            self._pids, self._has_checksums = pids, None
        if identity != self._state.identity:
            self._state = ScanState.load(self._state_file, identity, time.time())
            self._suspect, self._search_again_at = {}, {}
        state = self._state
        if not self._volume.has_complete_data and (state.verified or state.path):
            # pg_rewind copies pages from another instance without verifying them.
            state.verified = None
            state.begin_pass(time.time(), is_requested=state.is_requested)
            self._save()

    def _drop_jobs(self) -> None:
        self._pass, self._written, self._searches, self._rescans, self._poll_at = None, None, {}, {}, 0.0

    def _poll(self) -> bool:
        """Check the counters and the findings if that is due. Return whether the pages have checksums."""
        if self._has_checksums is None:
            self._has_checksums = self._catalog.has_checksums()
            if not self._has_checksums:
                log.warning("this data has no checksums, so corrupt pages cannot be detected")
        if self._has_checksums and time.monotonic() >= self._poll_at:
            self._poll_at = time.monotonic() + POLL_S
            self._check_findings()
            self._check_counters()
        return self._has_checksums

    def _check_counters(self) -> None:
        """Start a search in each database that has had a checksum failure since its last search."""
        counters = self._catalog.failures(self._files.databases())
        self.failures = sum(failures.total for failures in counters.values())
        damaged = {RelationFile.parse(path).database for path in self._state.findings}
        self._suspect = {oid: name for oid, name in self._suspect.items() if oid in counters}
        for oid, failures in counters.items():
            if oid in self._searches or self._state.searched.get(str(oid)) == failures.last:
                continue
            if oid not in damaged:
                self._suspect[oid] = self._catalog.database_name(oid)
                log.warning("PostgreSQL has counted a checksum failure in %s", self._suspect[oid])
            elif time.monotonic() < self._search_again_at.get(oid, 0.0):
                continue
            self._searches[oid] = self._search(oid, failures)

    def _check_findings(self) -> None:
        """Read the reported pages again, to notice that damage is gone, and keep their names up to date."""
        renames = time.monotonic() >= self._rename_at
        if renames:
            self._rename_at = time.monotonic() + RENAME_S
        reported = 0
        for path, finding in list(self._state.findings.items()):
            if reported == MAX_NAMES:
                break
            if self._files.invalid(path, range(finding.page, finding.page + 1), cached=finding.cached):
                reported += 1
                if renames:
                    finding.name = self._catalog.relation_name(path)
            elif path not in self._rescans:
                self._rescans[path] = self._rescan(path, finding)

    def _schedule_pass(self) -> None:
        state, now = self._state, time.time()
        # A due time beyond the longest pause means that the clock was set back.
        is_due = state.began is None and not now < state.due <= now + MAX_REST_S
        if is_due or (self._is_requested and not state.is_requested):
            state.begin_pass(now, is_requested=self._is_requested)
            self._pass = None
            self._save()
        if state.is_requested:
            self._is_requested = False
        if state.began is not None and self._pass is None:
            self._pass = self._full_pass()

    def _work(self) -> float:
        """Advance the most urgent job, and return the pause."""
        if self._written is None and self._written_since is not None:
            self._written = self._verify_written(self._written_since)
        urgent = [*self._rescans.values(), *self._searches.values(), *filter(None, [self._written])]
        job = urgent[0] if urgent else self._pass
        if job is None:
            return POLL_S
        rate = URGENT_RATE if urgent or self._state.is_requested else BACKGROUND_RATE
        began, total = time.monotonic(), 0
        for read_bytes in job:
            if read_bytes is None:
                return CONFIRM_S
            total += read_bytes
            if total >= BATCH * PAGE:
                break
        return pause_s(total, time.monotonic() - began, rate)

    def _full_pass(self) -> Job:
        state = self._state
        for path in self._files.paths(start=state.path):
            if path != state.path:
                state.path, state.page = path, 0
            state.read_bytes += FILE_BYTES
            yield FILE_BYTES
            for pages in self._files.batches(path, state.page):
                yield from self._verify(path, pages)
                state.page, state.read_bytes = pages.stop, state.read_bytes + len(pages) * PAGE
                if time.monotonic() >= self._save_at:
                    self._save()
        if not self._is_unchanged():
            return self._drop_jobs()
        level = logging.INFO if state.is_requested or state.findings else logging.DEBUG
        log.log(level, "verified %d MB: %d files are damaged", state.read_bytes // MB, len(state.findings))
        state.end_pass(due=time.time() + rest_s(state.read_bytes / BACKGROUND_RATE))
        self._pass = None
        return self._save()

    def _search(self, database: int, failures: Failures) -> Job:
        """Find the pages behind a database's checksum failures.

        PostgreSQL has just read such a page, so it is probably in the page cache, which is far smaller than a large
        database. The cached pages are therefore read first.
        """
        for cached, batches in ((True, self._files.cached_batches), (False, self._files.batches)):
            for path in self._files.paths(database):
                yield FILE_BYTES
                for pages in batches(path):
                    yield from self._verify(path, pages, cached=cached)
            # Let the other databases' searches read their cached pages before this one reads the disk.
            self._searches[database] = self._searches.pop(database)
            yield BATCH * PAGE
        if name := self._suspect.pop(database, None):
            log.warning(
                "%s has no invalid page now: the failure was transient, or its relation is gone", name
            )
        self._state.searched[str(database)] = failures.last
        self._search_again_at[database] = time.monotonic() + SEARCH_AGAIN_S
        del self._searches[database]
        self._save()

    def _verify_written(self, since: float) -> Job:
        for path in self._files.paths():
            yield FILE_BYTES
            if self._files.is_written_since(path, since):
                for pages in self._files.batches(path):
                    yield from self._verify(path, pages)
        self._written = None
        if self._written_since == since:
            self._written_since = None

    def _rescan(self, path: str, finding: Finding) -> Job:
        """Remove a finding whose page is gone or valid again, unless the file has another invalid page."""
        for pages in self._files.batches(path):
            if (page := (yield from self._confirmed(path, pages, cached=False))) is not None:
                finding.page, finding.cached = page, False
                break
        else:
            log.info("the damage in %s is gone", finding.name)
            del self._state.findings[path]
        del self._rescans[path]
        self._save()

    def _verify(self, path: str, pages: range, *, cached: bool = False) -> Job:
        """Read pages and record a finding, unless the file is already known to be damaged."""
        findings = self._state.findings
        if path in findings or (page := (yield from self._confirmed(path, pages, cached=cached))) is None:
            return
        name = self._catalog.relation_name(path) if len(findings) < MAX_NAMES else f"file {path}"
        log.error("corrupt page in %s: page %d of %s is invalid", name, page, path)
        findings[path], self._state.verified = Finding(page, cached, name), None
        self._suspect.pop(RelationFile.parse(path).database, None)
        self._save()

    def _confirmed(self, path: str, pages: range, *, cached: bool) -> Generator[int | None, None, int | None]:
        """Read pages, and return the number of the first one that is damaged, or None.

        A read that overlaps a write sees a torn page, and so does a read between a crash and the end of recovery. So a
        page is damaged only if it has the same invalid content after the server has answered a query, and after every
        process that may have been writing it has finished, however slow the disk is.
        """
        invalid = self._files.invalid(path, pages, cached=cached)
        yield len(pages) * PAGE
        while invalid:
            writers = self._catalog.writers()
            yield None
            while writers := writers & self._catalog.writers():
                yield None
            before, invalid = invalid, self._files.invalid(path, pages, cached=cached)
            invalid = {page: content for page, content in invalid.items() if page in before}
            if same := [page for page, content in invalid.items() if content == before[page]]:
                return same[0]
        return None

    def _is_unchanged(self) -> bool:
        """Return whether the data directory is still the one that the state describes."""
        return self._volume.has_complete_data and self._files.identity() == self._state.identity

    def _save(self) -> None:
        self._save_at = time.monotonic() + SAVE_S
        self._state.save(self._state_file)

    def _publish(self) -> None:
        state = self._state
        names = dict.fromkeys(finding.name for finding in islice(state.findings.values(), MAX_NAMES))
        suspect = tuple(self._suspect.values())[:MAX_NAMES]
        verified = None if names or suspect else state.verified
        self._result = _Result(state.identity, self._pids, tuple(names), suspect, verified)
