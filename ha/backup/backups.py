"""Make scheduled and requested backups from the primary's agent, and report their state.

A lineage is one continuous history of a cluster. Each lineage has its own pgBackRest stanza.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

import psycopg2

from ha.backup.archiving import ArchiveTerm, Archiving
from ha.backup.catalog import Backup, Stanza, sound
from ha.backup.lineage import began
from ha.backup.pgbackrest import SESSION, failed
from ha.backup.schedule import due, rescheduled
from ha.backup.succession import installation_of, left_behind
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
NEW_LINEAGE_S = 7 * 86400
"""For how long a new lineage reports the ones that it has left behind. That may well have been deliberate."""
NO_SPACE = "the last backup is unusable, because the volume had no free space for the WAL written during it"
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
        declared: Callable[[], Mapping[str, Any]] = dict,
    ) -> None:
        self._settings = settings
        self._declared, self._schedule = declared, settings.backup
        self._voter = voter
        self._server = server
        self.archiving = Archiving(settings, voter, server, answers, status)
        self._stanza: Stanza | None = None
        self._first: int | None = None
        """The earliest time from which point-in-time recovery is possible without a gap."""
        self._read_at = 0.0
        self._proven: int | None = None
        self._left_behind: list[str] = []
        self._asked, self._hurries = "", False
        """`_asked` is the type of a requested backup that is still to be made. `_hurries` skips one back-off for it."""
        self._requests = 0
        self._outcome: Backup | str | None = None
        """What became of the last request: its backup, an error message, or None while there is neither."""
        self._running = ""
        self._error = ""
        self._failures, self._not_before = 0, 0.0

    def request(self, kind: str) -> str | None:
        """Request a backup outside the schedule; return why that is not possible, or None."""
        if not self._settings.backup.on:
            return "the settings say `backup: {kind: none}`"
        if self.archiving.term is None:
            return "this instance is not primary"
        if self._running:
            return "a backup is already running"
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
        archiving, stanza = self.archiving, self._complete
        if archiving.term is None:
            return None
        memory = self._voter.record
        newest, full = (stanza.newest, stanza.newest_full) if stanza else (None, None)
        return {
            # Until the repository has been read, take the lineage from the agent's stored election state.
            "lineage": archiving.lineage or (memory.lineage if isinstance(memory, Record) else ""),
            "backlog": archiving.backlog,
            "broken": archiving.broken,
            "last": newest.ended if newest else None,
            "last_full": full.ended if full else None,
            "first": self._first,
            "damaged": [backup.label for backup in (stanza.backups if stanza else ()) if backup.damaged],
            "running": self._running or self._awaited,
            "proven": self._proven,
            "left_behind": self._left_behind,
            "request": self._last_request,
            # Archiving and backups usually fail for the same reason, so report it once.
            "error": "; ".join(dict.fromkeys(filter(None, (archiving.error, self._error)))),
        }

    @property
    def _last_request(self) -> dict[str, Any]:
        """The number and state of the last requested backup, for `ha backup --wait`."""
        # Another thread sets the outcome before it clears `_asked`, so read them in the opposite order.
        number, asked, outcome, detail = self._requests, self._asked, self._outcome, ""
        if isinstance(outcome, Backup):
            state, detail = "done" if self.archiving.has(outcome) else "archiving", outcome.label
        elif outcome is not None:
            state, detail = "failed", outcome
        elif asked:
            state = "running" if self._running else "waiting"
        else:
            state = "abandoned"
        return {"number": number, "state": state, "detail": detail}

    @property
    def _complete(self) -> Stanza | None:
        """The stanza without the backups whose last WAL is unarchived. They would be useless if this primary failed."""
        stanza = self._stanza
        return stanza and replace(stanza, backups=tuple(filter(self.archiving.has, stanza.backups)))

    @property
    def _awaited(self) -> str:
        """The type of a finished backup whose WAL is not archived yet, or "" if there is none."""
        made = self._stanza.backups if self._stanza else ()
        return next((KINDS[not each.full] for each in made if not self.archiving.has(each)), "")

    def tick(self) -> None:
        """Make a backup if one is due; back off after a failure."""
        try:
            self.run_once()
        except (CommandFailed, psycopg2.Error, SettingsError, OSError, ValueError) as error:
            self._record_failure(failed(error))

    def run_once(self) -> None:
        """Make a backup if one is due. Raises CommandFailed, psycopg2.Error, OSError and ValueError."""
        self._follow_schedule()
        archiving = self.archiving
        term = archiving.term
        if term is None or not archiving.is_open:
            # A new primary keeps a request until it has opened the archive.
            self._stanza, self._asked = None, self._asked if term else ""
            return
        if time.monotonic() < self._not_before and not self._hurries:
            return
        self._hurries = False
        if self._stanza is None or time.monotonic() - self._read_at > READ_EVERY_S:
            self._read(term, archiving.found if self._stanza is None else None)
        complete = self._complete
        assert complete is not None
        if self._awaited and not archiving.broken:
            return
        kind = due(self._schedule, complete, time.time(), broken=archiving.broken)
        # A due full backup outranks a request, because an incremental backup needs a full one as its base.
        kind = self._asked if self._asked and kind != "full" else kind
        if kind:
            # The first backup forces a checkpoint instead of waiting for one: until it exists, nothing can be restored.
            self._make(term, kind, now=bool(self._asked) or not complete.backups)
        else:
            # No backup is due, so an earlier failure came from reading the repository, which has now succeeded.
            self._failures, self._error = 0, ""

    def _follow_schedule(self) -> None:
        new = rescheduled(self._schedule, self._declared())
        if new != self._schedule:
            self._schedule = new
            values = (new.every_h, new.full_every_d, new.keep_d)
            log.info("backups are now made every %d h, in full every %d days, kept for %d days", *values)

    def _read(self, term: ArchiveTerm, found: Stanza | None = None) -> None:
        """Read the stanza, unless it is given as `found`, and the time of the last restore test."""
        tool = self.archiving.tool
        stanza = found or sound(tool.stanza(self.archiving.lineage), term.before, term.timeline)
        self._first = tool.unbroken_since(stanza, self.archiving.archived)
        self._left_behind = self._find_left_behind()
        self._stanza, self._read_at = stanza, time.monotonic()
        self._server.query(RESTORE_TESTS, dbname="repmgr")
        [(self._proven,)] = self._server.query(LAST, dbname="repmgr")

    def _find_left_behind(self) -> list[str]:
        """Return the lineages that this cluster has recently skipped, by an empty start or by an older restore."""
        archiving = self.archiving
        start = began(archiving.lineage)
        if start is None or time.time() - start.timestamp() > NEW_LINEAGE_S:
            return []
        stanzas, installation = archiving.tool.stanzas(), installation_of(self._settings)
        return left_behind(stanzas, installation, archiving.lineage, archiving.continues)

    def _make(self, term: ArchiveTerm, kind: str, *, now: bool) -> None:
        self._running = kind
        archiving, begun = self.archiving, time.monotonic()
        log.info("decision back up: %s, into %s", kind, archiving.lineage)
        archiving.backing_up()
        if now:
            # Until the first checkpoint after a promotion, pg_control has the old timeline and pgBackRest refuses.
            with suppress(psycopg2.Error):
                self._server.query("CHECKPOINT")
        try:
            run_copy(
                archiving.tool.backup(
                    archiving.lineage, kind, self._schedule.keep_d, now=now, continues=archiving.continues
                ),
                beat=lambda: None,
                env=SESSION,
                unwanted=lambda: (
                    None if self._voter.leads == term.epoch else "this instance is no longer primary"
                ),
            )
            self._read(term)
        except Abandoned as why:
            log.info("gave up the backup: %s", why)
            return
        else:
            log.info("backed up in %.0f s", time.monotonic() - begun)
            self._record_backup()
        finally:
            self._running = ""

    def _record_backup(self) -> None:
        made = self._stanza.newest if self._stanza else None
        if made and not self.archiving.backed_up(made.first):
            self._record_failure(NO_SPACE)
        else:
            self._failures, self._error = 0, ""
            self._outcome = made if self._asked else self._outcome
        self._asked = ""

    def _record_failure(self, why: str) -> None:
        self._failures += 1
        pause = back_off_s(self._failures, AGAIN_S, MAX_PAUSE_S)
        self._not_before = time.monotonic() + pause
        log.warning("the backup failed, retrying in %.0f s: %s", pause, why)
        self._error = why
        self._outcome = why if self._asked else self._outcome
