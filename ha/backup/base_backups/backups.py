"""Make scheduled and requested backups from the primary's agent, and report their state.

A lineage is one continuous history of a cluster. Each lineage has its own pgBackRest stanza.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Any

import psycopg2

from ha.backup.base_backups.completeness import Completeness, assess, recovery_window
from ha.backup.base_backups.expiry import Expiry
from ha.backup.base_backups.known_backups import had_backups, record_backups
from ha.backup.base_backups.schedule import due, rescheduled
from ha.backup.catalog import Backup, Stanza, newest_history, sound, stanza_of
from ha.backup.identity.installation_state import InstallationState
from ha.backup.lineage import began
from ha.backup.pgbackrest import SESSION, failed
from ha.backup.repository_config import save_passphrase
from ha.backup.succession import installation_of, left_behind
from ha.backup.wal_archiving.archive_index import ArchiveIndex
from ha.backup.wal_archiving.archiving import ArchiveTerm, Archiving
from ha.backup.wal_archiving.wal_retention import WalRetention
from ha.base.logs import failure_level
from ha.base.process import CommandFailed, back_off_s
from ha.base.settings import Settings, SettingsError
from ha.databases.platform_tables import RESTORE_TESTS
from ha.postgres.cloning.clone import Abandoned, run_copy
from ha.postgres.monitoring.status import Answers, NodeStatus
from ha.postgres.server import Server
from ha.quorum.record import Record
from ha.quorum.vote_record import Voter

__all__ = ["KINDS", "Backups"]

log = logging.getLogger("ha.backup")
KINDS = ("full", "incr")
"""The types of backup, as pgBackRest calls them."""
AGAIN_S, MAX_PAUSE_S = 60.0, 3600.0
"""The first and the longest pause after a failure."""
READ_EVERY_S = 3600.0
"""How often the list of backups is read again. Reads can be rare, because only the primary changes the list."""
SPACE_EVERY_S = 60.0
NEW_LINEAGE_S = 7 * 86400
"""For how long a new lineage reports the ones that it has left behind. That may well have been deliberate."""
MAX_FAILED_INCREMENTS = 2
"""After this many in a row, the next backup is full. pgBackRest 2.55.1 can write one that breaks all later ones."""
MAX_NAMED = 5
"""The status names only the newest of the damaged backups and of the lineages left behind, so that it stays small."""
NO_SPACE = "the last backup is unusable, because the volume had no free space for the WAL written during it"
NO_WAL = "the last backup is unusable, because the archive lacks some of the WAL written during it"
LAST = "SELECT extract(epoch FROM max(at))::bigint FROM kube_flask.restore_tests"
PROVE = "INSERT INTO kube_flask.restore_tests (lineage, behind_s, took_s) VALUES (%s, %s, %s)"


class Backups:
    """Makes the backups that are due. It keeps no state on disk, because the repository lists which ones exist."""

    def __init__(
        self,
        settings: Settings,
        voter: Voter,
        server: Server,
        answers: Callable[[], Answers],
        status: Callable[[], NodeStatus],
        installation: InstallationState,
        retention: WalRetention,
        declared: Callable[[], Mapping[str, Any]] = dict,
    ) -> None:
        self._settings = settings
        self._declared, self._schedule = declared, settings.backup
        self._voter = voter
        self._server = server
        self.archiving = Archiving(settings, voter, server, answers, status, installation, retention)
        self._installation = installation
        self._listing: Completeness | None = None
        """What the repository had at the last read. A backup counts only once a read has shown all of its WAL."""
        self._had_backups: tuple[ArchiveTerm, str, bool] | None = None
        """What the database says about a term's lineage, for as long as the repository has not been read."""
        self._index: ArchiveIndex | None = None
        self._read_at = 0.0
        self._expiry = Expiry()
        self._space: dict[str, Any] | None = None
        self._space_at = 0.0
        self._unfinished = ""
        """The type of the last backup, unless it has succeeded."""
        self._failed_increments = 0
        self._proven: int | None = None
        self._left_behind: list[str] = []
        self._not_continued: dict[str, str] | None = None
        self._asked, self._hurries = "", False
        """`_asked` is the type of a requested backup that is still to be made. `_hurries` skips one back-off for it."""
        self._name = ""
        """The name of the requested backup. It holds for one attempt, because a later one would have other data."""
        self._requests = 0
        self._outcome: Backup | str | None = None
        """What became of the last request: its backup, an error message, or None while there is neither."""
        self._running = ""
        self._error = ""
        self._failures, self._not_before = 0, 0.0

    def request(self, kind: str, name: str = "") -> str | None:
        """Request a backup outside the schedule; return why that is not possible, or None."""
        if not self._settings.backup.on:
            setting = "read_only: true" if self._settings.backup.read_only else "kind: none"
            return f"the settings say `backup: {{{setting}}}`"
        if self.archiving.term is None:
            return "this instance is not primary"
        if self._running:
            return "a backup is already running"
        pending = self._name if self._asked else ""
        if name and pending not in ("", name):
            return f"the backup {pending} is about to start"
        self._name = name or pending
        # One backup serves all pending requests, so an incremental one must not replace a full one.
        self._asked, self._hurries = "full" if self._asked == "full" else kind, True
        self._outcome = None
        self._requests += 1
        return None

    def record_restore_test(self, lineage: str, behind_s: int, took_s: int) -> None:
        """Record that a restore test has succeeded. Raises psycopg2.Error."""
        self._server.query(RESTORE_TESTS, dbname="repmgr")
        self._server.query(PROVE, (lineage, behind_s, took_s), dbname="repmgr")
        self._proven = int(time.time())

    @property
    def status(self) -> dict[str, Any] | None:
        """The state of the backups for /status, with times in Unix seconds; None on all but the primary."""
        archiving, listing = self.archiving, self._current
        if archiving.term is None:
            return None
        keep_d, had = self._schedule.keep_d, self._had_backups == (archiving.term, self._lineage, True)
        stanza = listing.stanza if listing else Stanza("")
        newest, full = stanza.newest, stanza.newest_full
        return {
            "lineage": self._lineage,
            "exists": bool(newest) if listing else had,
            "backlog": archiving.backlog,
            "broken": archiving.broken or bool(listing and listing.has_gap),
            "last": newest.ended if newest else None,
            "last_full": full.ended if full else None,
            "first": listing.first if listing else None,
            "damaged": [backup.label for backup in stanza.backups if backup.damaged][-MAX_NAMED:],
            "running": self._running or self._awaited,
            "proven": self._proven,
            "left_behind": self._left_behind[-MAX_NAMED:],
            "not_continued": self._not_continued if listing else None,
            "request": self._last_request,
            "space": self._space,
            "keep_d": keep_d,
            "window": listing and recovery_window(listing, keep_d, time.time(), is_broken=archiving.broken),
            # Archiving and backups usually fail for the same reason, so report it once.
            "error": "; ".join(
                dict.fromkeys(filter(None, (archiving.error, self._error, self._expiry.error)))
            ),
        }

    @property
    def _lineage(self) -> str:
        """The lineage that is written, or that of the vote record until the repository has been read."""
        memory = self._voter.record
        return self.archiving.lineage or (memory.lineage if isinstance(memory, Record) else "")

    @property
    def _last_request(self) -> dict[str, Any]:
        """The number and state of the last requested backup, for `ha backup --wait`."""
        # Another thread sets the outcome before it clears `_asked`, so read them in the opposite order.
        number, asked, outcome, detail = self._requests, self._asked, self._outcome, ""
        if isinstance(outcome, Backup):
            listing = self._current
            state = "done" if listing and outcome in listing.stanza.backups else "archiving"
            detail = outcome.label
        elif outcome is not None:
            state, detail = "failed", outcome
        elif asked:
            state = "running" if self._running else "waiting"
        else:
            state = "abandoned"
        return {"number": number, "state": state, "detail": detail}

    @property
    def _current(self) -> Completeness | None:
        """The last listing, unless it is that of a lineage which this primary has left."""
        listing = self._listing
        return listing if listing and listing.stanza.lineage == self.archiving.lineage else None

    @property
    def _awaited(self) -> str:
        """The type of a finished backup whose WAL is not archived yet, or "" if there is none."""
        listing = self._current
        return next((KINDS[not each.full] for each in (listing.awaited if listing else ())), "")

    def tick(self) -> None:
        """Make a backup if one is due; back off after a failure."""
        try:
            save_passphrase(self._settings.run)
            self.run_once()
        except (CommandFailed, psycopg2.Error, SettingsError, OSError, ValueError) as error:
            self._record_failure(failed(error))

    def run_once(self) -> None:
        """Make a backup if one is due. Raises CommandFailed, psycopg2.Error, OSError and ValueError."""
        self._follow_schedule()
        archiving = self.archiving
        term = archiving.term
        if term is None or not (archiving.is_open and archiving.is_current(term)):
            # A new primary keeps a request until it has opened the archive.
            self._listing, self._asked = None, self._asked if term else ""
            # The next lineage has no backup at all, and must not wait out the failures of this one.
            self._failures, self._not_before, self._error = 0, 0.0, ""
            self._index, self._expiry, self._unfinished = None, Expiry(), ""
            self._space, self._space_at, self._failed_increments = None, 0.0, 0
            if term:
                self._recall_backups(term)
            return
        self._check_space()
        if time.monotonic() < self._not_before and not self._hurries:
            return
        self._hurries = False
        self._installation.watch_source(archiving.tool, archiving.lineage, archiving.continues)
        listing = self._current
        if listing is None:
            self._recall_backups(term)
            listing = self._read(term, archiving.found)
        elif time.monotonic() - self._read_at > READ_EVERY_S or any(map(archiving.has, listing.awaited)):
            listing = self._read(term)
        read, run = partial(self._read, term, None), partial(self._run_while_primary, term)
        listing = self._expiry.run_once(archiving.tool, listing, self._schedule.keep_d, read, run)
        if listing.awaited and not (archiving.broken or listing.has_gap):
            return
        if kind := self._next_kind(listing):
            self._make(term, kind)
        else:
            # No backup is due, so an earlier failure came from reading the repository, which has now succeeded.
            self._failures, self._error = 0, ""

    def _recall_backups(self, term: ArchiveTerm) -> None:
        lineage = self._lineage
        if self._had_backups is None or self._had_backups[:2] != (term, lineage):
            # The next poll tries again.
            with suppress(psycopg2.Error):
                self._had_backups = term, lineage, had_backups(self._settings, self._server, lineage)

    def _next_kind(self, listing: Completeness) -> str | None:
        """Return the type of the backup to make now, or None."""
        broken = self.archiving.broken or listing.has_gap
        kind = due(self._schedule, listing.stanza, time.time(), broken=broken, unfinished=self._unfinished)
        if kind == "incr" and self._asked == "full" and isinstance(self._outcome, str):
            # The request has been answered with an error, and its retries must not hold up the schedule.
            self._asked = ""
        # A due full backup outranks a request, because an incremental backup needs a full one as its base.
        kind = self._asked if self._asked and kind != "full" else kind
        needs_base = not listing.has_base or self._failed_increments >= MAX_FAILED_INCREMENTS
        return "full" if kind and needs_base else kind

    def _run_while_primary(self, term: ArchiveTerm, command: list[str]) -> None:
        """Run pgBackRest for as long as it makes progress. Raises CommandFailed and Abandoned."""

        def unwanted() -> str | None:
            return None if self.archiving.is_current(term) else "this instance is no longer primary"

        if why := unwanted():
            raise Abandoned(why)
        run_copy(command, beat=self._check_space, env=SESSION, unwanted=unwanted)

    def _check_space(self) -> None:
        """Ask the backup volume's server for its free space, if that is due. Archiving reports a silent server."""
        if self._settings.backup.kind != "volume" or time.monotonic() < self._space_at:
            return
        self._space_at = time.monotonic() + SPACE_EVERY_S
        try:
            self._space = self.archiving.tool.space()
        except (CommandFailed, OSError, ValueError):
            self._space = None

    def _follow_schedule(self) -> None:
        new = rescheduled(self._schedule, self._declared())
        if new != self._schedule:
            # A shorter retention may be the remedy for a full repository.
            self._schedule, self._not_before = new, 0.0
            self._expiry.hurry()
            values = (new.every_h, new.full_every_d, new.keep_d)
            log.info("backups are now made every %d h, in full every %d days, kept for %d days", *values)

    def _read(
        self, term: ArchiveTerm, found: Stanza | None = None, also: Sequence[Backup] = ()
    ) -> Completeness:
        """Read the stanza, unless it is given as `found`, check its WAL, and read the time of the last restore test.

        The WAL of the newest backups is always listed, and so is that of the backups `also`.
        """
        archiving = self.archiving
        tool, is_lost = archiving.tool, archiving.is_lost
        up_to = archiving.archived.number if archiving.archived else 0
        stanzas = cache(tool.stanzas)
        stanza = found or sound(stanza_of(archiving.lineage, stanzas()), term.before, term.timeline)
        if stanza.why:
            raise OSError(stanza.why)
        names = tool.names(stanza) if stanza.backups else {}
        if (timeline := newest_history(names)) > term.timeline:
            archiving.begin_again(why := f"another writer has archived the timeline {timeline}")
            raise OSError(why)
        if self._index is None or self._index.term is not term:
            self._index = ArchiveIndex(term)
        needed = [range(one.first, one.last + 1) for one in (stanza.newest, stanza.newest_full, *also) if one]
        runs = self._index.check(names, up_to, needed, partial(tool.segments_in, stanza))
        listing = assess(stanza, runs, up_to, is_lost=is_lost)
        self._expiry.note(listing)
        self._compare_lineages(stanzas)
        self._listing, self._read_at = listing, time.monotonic()
        if isinstance(self._outcome, Backup) and self._outcome not in listing.usable:
            self._outcome = NO_WAL
        self._server.query(RESTORE_TESTS, dbname="repmgr")
        [(self._proven,)] = self._server.query(LAST, dbname="repmgr")
        record_backups(self._settings, self._server, stanza.lineage, exist=bool(listing.stanza.backups))
        return listing

    def _compare_lineages(self, read: Callable[[], list[Stanza]]) -> None:
        """Find the lineages that this cluster has recently skipped, or left because its data does not continue them."""
        archiving = self.archiving
        start = began(archiving.lineage)
        is_new = start is not None and time.time() - start.timestamp() <= NEW_LINEAGE_S
        stanzas = read() if is_new else []
        installation = installation_of(self._settings)
        self._left_behind = left_behind(stanzas, installation, archiving.lineage, archiving.continues)
        left = [one.lineage for one in stanzas if one.backups and (one.lineage,) == archiving.continues[-1:]]
        self._not_continued = (
            {"lineage": left[0], "why": archiving.doubt} if left and archiving.doubt else None
        )

    def _make(self, term: ArchiveTerm, kind: str) -> None:
        self._running = kind
        archiving, begun = self.archiving, time.monotonic()
        log.info("decision back up: %s, into %s", kind, archiving.lineage)
        archiving.backing_up()
        # Until the first checkpoint after a promotion, pg_control has the old timeline and pgBackRest refuses.
        with suppress(psycopg2.Error):
            self._server.query("CHECKPOINT")
        earlier, owner = self._listing.stored if self._listing else (), self._installation.now
        name, self._name = self._name if self._asked else "", ""
        command = archiving.tool.backup(
            archiving.lineage, kind, owner=owner, continues=archiving.continues, name=name
        )
        self._unfinished = kind
        # A full backup that fails, as for lack of space, gives the incremental ones their next attempts.
        self._failed_increments = self._failed_increments + 1 if kind == "incr" else 0
        try:
            self._run_while_primary(term, command)
            self._failed_increments = 0
            listing = self._read(term)
        except Abandoned as why:
            log.info("gave up the backup: %s", why)
            return
        else:
            log.info("backed up in %.0f s", time.monotonic() - begun)
            made = [one for one in listing.stored if one not in earlier]
            self._expiry.note(listing, made)
            self._record_backup(next((one for one in made if one in listing.usable), None))
        finally:
            self._running = ""

    def _record_backup(self, made: Backup | None) -> None:
        if made is None:
            self._record_failure(NO_WAL)
        elif not self.archiving.backed_up(made.first):
            self._record_failure(NO_SPACE)
        else:
            self._failures, self._error, self._unfinished = 0, "", ""
            self._outcome = made if self._asked else self._outcome
        self._asked = ""

    def _record_failure(self, why: str) -> None:
        self._failures += 1
        pause = back_off_s(self._failures, AGAIN_S, MAX_PAUSE_S)
        self._not_before = time.monotonic() + pause
        log.log(failure_level(self._failures), "the backup failed, retrying in %.0f s: %s", pause, why)
        self._error, self._name = why, ""
        self._outcome = why if self._asked else self._outcome
