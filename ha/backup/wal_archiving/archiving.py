"""Archive WAL from the primary's agent.

PostgreSQL's own archiver would delay every switchover. With `archive_mode` on, a primary that shuts down fills its last
segment and waits until the standbys have all 16 MB of it.

A lineage is one continuous history of a cluster, and has its own pgBackRest stanza.
"""

from __future__ import annotations

import logging
import re
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass

import psycopg2

from ha.backup.catalog import Backup, Stanza
from ha.backup.identity.installation_state import InstallationState
from ha.backup.pgbackrest import PgBackRest, failed
from ha.backup.wal_archiving.archive_position import (
    ArchiveTerm,
    end_of,
    histories,
    segment_at,
)
from ha.backup.wal_archiving.lineage_choice import LineageChoice
from ha.backup.wal_archiving.parallel_push import WINDOW, in_order, unbroken_end
from ha.backup.wal_archiving.wal_retention import BacklogKeeper, WalRetention
from ha.base.logs import FailureLog
from ha.base.process import CommandFailed, back_off_s
from ha.base.settings import Settings, SettingsError
from ha.postgres.monitoring.status import Answers, NodeStatus, primary_of
from ha.postgres.server import Server
from ha.postgres.sessions.sql import QueryFailed, SqlSession
from ha.postgres.wal.timeline_files import ancestors_of
from ha.postgres.wal.wal_names import (
    SEGMENT_BYTES,
    Segment,
    parse_lsn,
    segment_named,
    segment_of,
)
from ha.quorum.archivable import may_archive, released
from ha.quorum.record import Epoch, Record
from ha.quorum.vote_record import Voter

__all__ = ["ArchivePosition", "ArchiveTerm", "Archiving"]

log = logging.getLogger("ha.archive")
POLL_S = 2.0
CALM_S = 10.0
"""How long a new primary waits before it archives, so that pgBackRest takes no CPU from reconnecting clients."""
PATIENCE_S = 20.0
AGAIN_S, MAX_PAUSE_S = 5.0, 60.0
"""The first and the longest pause of the exponential back-off after a failure."""
BEAT_AFTER = 8
"""The most WAL segments between two heartbeat transactions.

Point-in-time recovery finds a time only by commit records, and an import in one transaction can fill hundreds of
segments without any.
"""
POLL_QUERY = """
SELECT CASE WHEN NOT pg_is_in_recovery() THEN current_setting('kube_flask.epoch')::bigint END,
       CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_flush_lsn()::text END,
       CASE WHEN NOT pg_is_in_recovery() THEN pg_walfile_name(pg_current_wal_flush_lsn()) END,
       (SELECT json_object_agg(application_name, flush_lsn) FROM pg_stat_replication WHERE state = 'streaming')
"""
NO_STANZA = re.compile(r"FileMissingError: .*/archive\.info")
CONFLICT = re.compile(r"already exists in the repo\d* archive with a different checksum")
BEAT = """
INSERT INTO kube_flask.heartbeat (at) VALUES (now()) ON CONFLICT (one) DO UPDATE SET at = now()
"""


@dataclass(frozen=True)
class ArchivePosition:
    """Where a primary archives, and the segment up to which that archive is complete."""

    lineage: str
    term: ArchiveTerm
    archived: Segment


@dataclass(frozen=True)
class Poll:
    """The result of one poll of PostgreSQL. `flushed` is the LSN that each standby has flushed."""

    epoch: int | None
    lsn: int
    timeline: int
    flushed: dict[str, int]


class Archiving:
    """Pushes WAL into the archive. It keeps no state on disk, because the archive itself shows where to continue."""

    def __init__(
        self,
        settings: Settings,
        voter: Voter,
        server: Server,
        answers: Callable[[], Answers],
        status: Callable[[], NodeStatus],
        installation: InstallationState,
        retention: WalRetention,
    ) -> None:
        self._settings = settings
        self._voter = voter
        self._server = server
        self._answers = answers
        self._status = status
        self.keeper = BacklogKeeper(
            settings,
            voter,
            server,
            status,
            retention,
            first_needed=self._first_needed,
            lose=self._lose_backlog,
        )
        self.tool = PgBackRest(settings, beat=lambda: self.keeper.poll(pushing=True))
        self._wal = settings.volume / "pgdata" / "pg_wal"
        self._lineages = LineageChoice(settings, voter, server, self.tool, installation)
        self._talk = SqlSession()
        self.term: ArchiveTerm | None = None
        self.lineage = ""
        """The stanza that is written to; empty until it exists."""
        self.continues: tuple[str, ...] = ()
        """The earlier lineages of this data, oldest first."""
        self.doubt = ""
        """Why this lineage began although no command asked for it, or ""."""
        self._conflict = ""
        """What has shown that another writer uses the stanza, until a new lineage has begun."""
        self.is_open = False
        """Whether the standbys have acknowledged this epoch's first write, so that its WAL may be archived."""
        self.found: Stanza | None = None
        """What was in the stanza when this primary first read it in the current epoch."""
        self.archived: Segment | None = None
        """The segment up to which the archive is complete. A standby learns it from the primary's status."""
        self._ended_at: ArchivePosition | None = None
        """The position at which this instance's last term as primary ended."""
        self._is_flowing = False
        """Whether the last upload succeeded. The first one of an archive, and after a gap or a failure, runs alone."""
        self._named = 0
        """The last timeline whose history file is in the archive."""
        self.is_lost = False
        """Whether the segment after the last archived one is gone."""
        self._backed_up = 0
        """The segment in which the latest backup begins."""
        self._backing_up = 0
        """The segment in which the running backup began."""
        self._calm_at, self._restart = 0.0, False
        self.error, self._failure_log = "", FailureLog(log)
        self._not_before, self._succeeded_at = 0.0, time.monotonic()
        self._beaten, self._beaten_in = float("-inf"), 0

    def begin_again(self, conflict: str = "") -> None:
        """Choose the lineage again, as a new primary does. With a conflict, a new lineage begins."""
        self._restart, self._conflict = True, conflict

    def is_current(self, term: ArchiveTerm) -> bool:
        """Return whether that term still lasts. An upload may block for longer than a whole restore takes."""
        return self._voter.primary_in_epoch == term.epoch and self._server.pids == term.postmaster

    @property
    def position(self) -> ArchivePosition | None:
        """How far this primary has archived; None until it has read the stanza in its epoch."""
        lineage, term, archived = self.lineage, self.term, self.archived
        return ArchivePosition(lineage, term, archived) if lineage and term and archived else None

    @property
    def last_position(self) -> ArchivePosition | None:
        """Where this data's WAL continues the archive without a gap, also after PostgreSQL has stopped.

        None if this agent has not archived as primary, or if the instance has since followed another primary.
        """
        position, record = self._unbroken_position or self._ended_at, self._voter.record
        if position is None or not isinstance(record, Record) or record.lineage != position.lineage:
            return None
        return position if record.floor <= record.leading == position.term.epoch else None

    @property
    def _unbroken_position(self) -> ArchivePosition | None:
        return self.position if self.is_open and not self.is_lost else None

    @property
    def reported(self) -> Segment | None:
        """The archive's end for the status. A new primary reports none, because its lineage may be another one."""
        if self._voter.primary_in_epoch is None:
            return self.archived
        position = self.position
        return position.archived if position and self.is_current(position.term) else None

    @property
    def backlog(self) -> int:
        """The number of segments that are waiting to be archived."""
        return self.keeper.backlog if self.term and not self.is_lost else 0

    @property
    def broken(self) -> bool:
        """Whether WAL written since the last backup was lost before archiving, so that a new backup is needed."""
        return self.is_lost and (self.archived is None or self._backed_up <= self.archived.number + 1)

    def backing_up(self) -> None:
        """Note that a backup begins, which needs all WAL from now on."""
        self._backing_up = self.keeper.present

    def backed_up(self, begun: int) -> bool:
        """Note a complete backup that begins in segment `begun`, and return whether all WAL since then was kept."""
        self._backed_up = begun
        return not self.is_lost or self._backing_up > 0

    def has(self, backup: Backup) -> bool:
        """Return whether archiving has passed a backup's end."""
        return self.archived is not None and backup.last <= self.archived.number

    def tick(self) -> None:
        """Have PostgreSQL keep its WAL, and archive what is due; back off after a failure."""
        self.keeper.poll()
        # Notice the end of a term during a back-off too: after a restore, the next one may have the same epoch.
        if time.monotonic() < self._not_before and self._voter.primary_in_epoch is not None:
            return
        try:
            self.run_once()
            self.error = ""
            self._failure_log.reset()
            self._succeeded_at = time.monotonic()
        except (CommandFailed, psycopg2.Error, SettingsError, OSError, ValueError) as error:
            # A timeout is reported only if it persists: PostgreSQL may be briefly slow, or shutting down.
            if not isinstance(error, QueryFailed) or time.monotonic() - self._succeeded_at > PATIENCE_S:
                self._record_failure(failed(error))

    def _record_failure(self, why: str) -> None:
        self._is_flowing = False
        pause = back_off_s(self._failure_log.in_a_row + 1, AGAIN_S, MAX_PAUSE_S)
        self._not_before = time.monotonic() + pause
        self._failure_log.report(f"WAL archiving failed, retrying in {pause:.0f} s", why)
        self.error = why
        if NO_STANZA.search(why):
            # The repository has been emptied. Begin as a new primary does, which creates the stanza and a full backup.
            self.begin_again()
        elif CONFLICT.search(why):
            self.begin_again("another writer has archived a file of the same name")

    def run_once(self) -> None:
        """Archive what is due. Raises CommandFailed, psycopg2.Error, SettingsError, OSError and ValueError."""
        epoch, listed = self._voter.primary_in_epoch, self._voter.started_with
        if epoch is None:
            if self.term:
                self._ended_at = self._unbroken_position
            self.term, self.lineage, self.is_open, self.is_lost = None, "", False, False
            self._conflict = ""
            self._follow_primary()
            return
        poll = self._poll()
        if poll.epoch != epoch:
            return
        if self.term is None or not self.is_current(self.term) or self._restart:
            self._ended_at = None
            self._conflict = self._conflict if self.term and self.is_current(self.term) else ""
            self.term, self.lineage, self.is_open = self._begin(epoch, poll), "", False
            self._restart = False
            self._calm_at = time.monotonic() + CALM_S
        if time.monotonic() < self._calm_at:
            return
        if not self.lineage:
            self.lineage = self._stanza(self.term)
        up_to = released(poll.flushed.values(), listed.sync_standbys, poll.lsn)
        if self._settings.failpoints.on("archive-gate-open"):
            up_to = poll.lsn
        # Until the standbys acknowledge this primary's first write, a later primary may lack its timeline.
        self.is_open = self.is_open or may_archive(self.term.begun, up_to)
        if self.is_open:
            self._push_all(self.term, up_to)
            self._beat()

    def _follow_primary(self) -> None:
        """On a standby, remember how far the primary has archived."""
        primary = primary_of(self._answers())
        if primary is not None and (segment := segment_named(primary.archived)):
            self.archived = segment
        elif not self._wal.exists():
            # The data was given up for a restore or a standby site's copy, which has another archive.
            self.archived = None
            self.keeper.forget()

    def _window(self) -> int:
        """Return how many segments may be uploaded at once."""
        return WINDOW if self._is_flowing and not self.is_lost else 1

    def _poll(self) -> Poll:
        epoch, lsn, file, flushed = self._talk.ask(POLL_QUERY, within_s=POLL_S, **self._server.address)
        members = {peer.name for peer in self._voter.started_with.peers}
        confirmed = {name: parse_lsn(at) for name, at in (flushed or {}).items() if name in members}
        return Poll(epoch, parse_lsn(lsn), int((file or "0")[:8], 16), confirmed)

    def _begin(self, epoch: Epoch, poll: Poll) -> ArchiveTerm:
        before = ancestors_of(self._wal, poll.timeline)
        return ArchiveTerm(epoch, poll.timeline, before, poll.lsn, frozenset(self._server.pids))

    def _stanza(self, term: ArchiveTerm) -> str:
        """Find or create the stanza of this lineage, and find out where its archive ends."""
        # If this fails, the conflict shows again; if it began a lineage first, it must not begin a second one.
        conflict, self._conflict = self._conflict, ""
        chosen = self._lineages.choose(term, self._status().system_id, conflict)
        lineage = chosen.stanza.lineage
        self.found, self.continues, self.doubt = chosen
        self._resume(term, chosen.stanza)
        log.info("decision archive into %s, after %s", lineage, self.archived.name if self.archived else "-")
        return lineage

    def _resume(self, term: ArchiveTerm, stanza: Stanza) -> None:
        begun = Segment(segment_of(term.begun), term.timeline)
        last = end_of(stanza, begun)
        if self._settings.failpoints.on("archive-refill-off"):
            last = Segment(begun.number - 1, last.timeline)
        self.archived = self._before_holes(term, stanza, last) if last == stanza.last else last
        self.is_lost = self._is_flowing = False
        self._named = last.timeline
        self._backed_up = stanza.newest.first if stanza.newest else 0

    def _before_holes(self, term: ArchiveTerm, stanza: Stanza, last: Segment) -> Segment:
        """Return the segment before the first one that an earlier primary did not finish uploading, or `last`."""
        if segment_at(last.number, term.before, term.timeline).timeline > last.timeline:
            # A site that retired has archived the incomplete segment in which a later timeline begins.
            return segment_at(last.number - 1, term.before, term.timeline)
        numbers = range(max(last.number - WINDOW, 0), last.number + 1)
        tail = [segment_at(number, term.before, term.timeline) for number in numbers]
        end = unbroken_end(
            last.number,
            stored=[each.number for each in self.tool.stored(stanza, tail)],
            on_disk=[each.number for each in tail if (self._wal / each.name).exists()],
            backups=[backup.first for backup in stanza.backups],
        )
        return last if end == last.number else segment_at(end, term.before, term.timeline)

    def _push_all(self, term: ArchiveTerm, up_to: int) -> None:
        """Archive, in order, each complete segment that ends at or before the acknowledged LSN `up_to`."""
        for name in histories(self._named, term.before, term.timeline):
            # A missing history file can be derived from the newest one, which lists all earlier timelines.
            if (self._wal / name).exists():
                self.tool.push(self.lineage, self._wal / name)
        self._named = term.timeline
        with closing(in_order(self._due(term, up_to), self._push, self._window)) as uploads:
            for segment, exists in uploads:
                if not exists:
                    log.error("%s was never archived and is gone: a new backup is needed", segment.name)
                    self.archived = segment_at(segment.number - 1, term.before, term.timeline)
                    self.is_lost, self._backing_up = True, 0
                    return
                self.archived, self.is_lost, self._is_flowing = segment, False, True
                # A heartbeat that fails here is written again once the backlog is archived.
                with suppress(psycopg2.Error):
                    self._beat()

    def _due(self, term: ArchiveTerm, up_to: int) -> Iterator[Segment]:
        """Yield the segments to upload next, for as long as this instance is primary."""
        if self.archived is None or self.broken:
            return
        # After a gap in the archive, continue with the segment in which the latest backup begins.
        number = max(self.archived.number + 1, self._backed_up if self.is_lost else 0)
        while self.is_current(term) and may_archive((number + 1) * SEGMENT_BYTES, up_to):
            yield segment_at(number, term.before, term.timeline)
            number += 1

    def _push(self, segment: Segment) -> bool:
        """Archive a segment, and return whether its file still exists, because PostgreSQL may have recycled it."""
        file = self._wal / segment.name
        if file.exists():
            self.tool.push(self.lineage, file)
        return file.exists()

    def _beat(self) -> None:
        """Commit a heartbeat transaction if one is due.

        Recovery finds a target time only by commit records, and an idle database or a long import writes none.
        """
        now, present = time.monotonic(), self.keeper.present
        is_due = now - self._beaten >= self._settings.backup.lose_at_most_s
        if is_due or present - self._beaten_in >= BEAT_AFTER:
            self._server.query(BEAT, dbname="repmgr")
            self._beaten, self._beaten_in = now, present

    def _first_needed(self) -> int | None:
        """Return the first segment that the archive still needs, or None while the archive's end is unknown."""
        present, archived = self.keeper.present, self.archived
        if self.is_lost:
            # After a gap, the older segments are useless. Keep only those written since a running backup began.
            return self._backing_up or present
        return archived.number + 1 if archived else None

    def _lose_backlog(self) -> None:
        """Note that the unarchived WAL is given up, after which a primary needs a new backup."""
        if self.term and not self.is_lost:
            log.error("dropping WAL that is not archived: the volume is nearly full")
        self.is_lost, self._backing_up = self.term is not None, 0
