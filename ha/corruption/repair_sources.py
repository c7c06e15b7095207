"""Clone from the primary, or from a standby or the backup if the primary has corrupt pages.

Each copy is verified, and one with an invalid page counts as a corrupt source.

An instance's floor is the newest epoch that it has followed.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable
from dataclasses import dataclass

import psycopg2

from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.restore.clone_from_backup import copy_backup
from ha.backup.restore.failures import Unreachable
from ha.base.process import CommandFailed
from ha.base.settings import Settings, SettingsError
from ha.corruption.verify_copy import CorruptCopy, invalid_files
from ha.postgres.cloning.clone import Abandoned, fetch, fetch_standby
from ha.postgres.cloning.clone_replay import replay_to_primary
from ha.postgres.cloning.source_queries import checkpoint_source
from ha.postgres.data_directory import Volume, tablespaces_of
from ha.postgres.monitoring.status import Answers, NodeStatus
from ha.quorum.record import Epoch, Record

__all__ = ["BACKUP", "Clone", "NoIntactSource", "is_corrupt_source", "is_out_of_space", "next_source"]

log = logging.getLogger("ha.node")
BACKUP = "the backup"
CORRUPT = re.compile(r"checksum (error occurred|verification fail)|could not read file .*Input/output error")


class NoIntactSource(RuntimeError):
    """Every source of a clone has failed; the message says how."""


def is_corrupt_source(error: Exception) -> bool:
    """Return whether a copy failed because of the source's pages."""
    if isinstance(error, CommandFailed):
        return CORRUPT.search(error.output) is not None
    return isinstance(error, CorruptCopy)


def is_out_of_space(error: Exception) -> bool:
    """Return whether a copy failed because this volume is full, which no other source would change."""
    return isinstance(error, CommandFailed) and "No space left" in error.output


def _follows(status: NodeStatus | None, epoch: Epoch) -> bool:
    return status is not None and isinstance(status.vote_record, Record) and status.vote_record.floor == epoch


def next_source(
    primary: str, epoch: Epoch, answers: Answers, failed: set[str], *, has_backups: bool
) -> str | None:
    """Return the best source that has not failed yet: an instance's name, BACKUP, or None.

    A primary that reports corrupt pages comes last. It is still tried, because the pages may have been dropped since.
    """
    standbys = [
        status
        for status in answers.values()
        if status and _follows(status, epoch) and status.following == epoch and status.streaming
        if not (status.corrupt or status.damage or status.paused)
    ]
    standbys.sort(key=lambda status: (status.verified_ago_s is None, status.verified_ago_s, status.name))
    others = [*(status.name for status in standbys), *([BACKUP] if has_backups else [])]
    leader = answers.get(primary)
    order = [*others, primary] if leader and leader.corrupt else [primary, *others]
    return next((source for source in order if source not in failed), None)


def _require_no_tablespace_in_pgdata(volume: Volume) -> None:
    """Raise OSError if the replay has put a tablespace into PGDATA, with which the clone would delete it."""
    for location in tablespaces_of(volume.incoming):
        if location.resolve().is_relative_to(volume.pgdata.resolve()):
            raise OSError(
                f"the tablespace in {location} lies inside the data directory that the clone replaces: "
                "move its objects to pg_default, and run DROP TABLESPACE"
            )


@dataclass(frozen=True)
class Clone:
    """One clone for the primary of `epoch`, into the directory beside PGDATA.

    statuses: returns the cached statuses of the other instances. status_now: fetches one instance's status.
    unwanted: returns a reason to abandon the clone. announce: is called with each source before it is copied.
    request_scan: asks an instance to verify its pages, so that it finds and repairs its damage.
    """

    settings: Settings
    volume: Volume
    primary: str
    epoch: Epoch
    statuses: Callable[[], Answers]
    status_now: Callable[[str], NodeStatus | None]
    beat: Callable[[], None]
    unwanted: Callable[[], str | None]
    announce: Callable[[str], None]
    request_scan: Callable[[str], None]

    def run(self) -> None:
        """Try the sources in turn. Raises NoIntactSource, CommandFailed, Abandoned, psycopg2.Error and OSError."""
        failed: dict[str, Exception] = {}
        while source := next_source(
            self.primary, self.epoch, self.statuses(), set(failed), has_backups=self.settings.backup.on
        ):
            self.announce(source)
            try:
                return self._copy(source)
            except Abandoned:
                self.volume.clear_incoming(self.beat)
                raise
            except (CommandFailed, CorruptCopy, Unreachable, SettingsError, psycopg2.Error, OSError) as error:
                self.volume.clear_incoming(self.beat)
                # A primary that is slow or down is no reason to use another source.
                if is_out_of_space(error) or (source == self.primary and not is_corrupt_source(error)):
                    raise
                log.warning("the copy of %s failed: %s", source, error)
                failed[source] = error
                if isinstance(error, CorruptCopy) and source != BACKUP:
                    self.request_scan(source)
        reasons = (
            f"{source}: {'corrupt pages' if is_corrupt_source(error) else error}"
            for source, error in failed.items()
        )
        raise NoIntactSource(
            f"there is no intact source ({'; '.join(reasons)}): see `kube-flask restore --help`"
        )

    def _copy(self, source: str) -> None:
        """Copy a source and verify the copy. Only a replay tells a corrupt page from one copied during a write."""
        data, primary = self.volume.incoming, self.settings.member(self.primary)
        restore_command = self._fetch(source)
        suspect = invalid_files(data, self.beat, self.unwanted)
        if suspect:
            # The replay's shutdown writes its buffers only after a new checkpoint (xlog.c, CreateRestartPoint).
            checkpoint_source(self.settings, primary, self.beat, self.unwanted)
        if suspect or source != self.primary:
            replay_to_primary(
                self.settings, data, primary, self.epoch, self.beat, self.unwanted, restore_command
            )
            _require_no_tablespace_in_pgdata(self.volume)
        if suspect and (damaged := invalid_files(data, self.beat, self.unwanted, suspect)):
            raise CorruptCopy(f"{len(damaged)} file(s) have invalid pages, such as {damaged[0]}")

    def _fetch(self, source: str) -> str:
        """Copy a source's files, and return the restore_command for its WAL, if it needs one."""
        settings, volume = self.settings, self.volume
        if source == self.primary:
            fetch(settings, volume, settings.member(source), self.epoch, self.beat, self.unwanted)
            return ""
        log.warning("decision clone from %s: %s has corrupt pages", source, self.primary)
        if source == BACKUP:
            tool = ArchiveReader(settings, beat=self.beat)
            return copy_backup(tool, volume, self._lineage(), self.beat, self.unwanted)
        fetch_standby(settings, volume, settings.member(source), self.beat, self.unwanted)
        # A floor never falls, so the standby has received WAL from no other primary during the copy.
        if not _follows(self.status_now(source), self.epoch):
            raise Unreachable(f"it no longer reports that it follows epoch {self.epoch}")
        return ""

    def _lineage(self) -> str:
        """Return the name under which the primary stores its backups."""
        primary = self.status_now(self.primary)
        if primary is None or not isinstance(primary.vote_record, Record) or not primary.vote_record.lineage:
            raise Unreachable(f"{self.primary} does not report where its backups are")
        return primary.vote_record.lineage
