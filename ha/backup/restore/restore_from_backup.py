"""Create a cluster's first data from a backup (the setting `restore`) instead of with initdb.

The restore runs in a folder beside PGDATA and replaces PGDATA in the last step, so it can be interrupted and started
again at any point. An unreachable recovery target is refused before anything is copied.

The source is the cluster that was backed up. A lineage is one continuous history of a cluster, and names its backups.
"""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from ha.backup.catalog import Backup, Span, Stanza, choose
from ha.backup.identity.installation_state import InstallationState
from ha.backup.named_backups import resolve
from ha.backup.pgbackrest import failed
from ha.backup.recovery_target import RecoveryPoint, parse_point
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.restore.backup_choice import Choice, after_failure, intact_first, with_older
from ha.backup.restore.backup_replay import BackupReplay
from ha.backup.restore.damage import describe_damage
from ha.backup.restore.empty_start import EmptyStart
from ha.backup.restore.failures import (
    DamagedBackup,
    EndsAtGap,
    Unreachable,
    is_for_an_older_one,
)
from ha.backup.restore.recovered_server import Connect
from ha.backup.restore.requested_target import REPLACED, TARGET, RecoveryTarget
from ha.backup.restore.restore_growth import SPARE, grow_if_short
from ha.backup.restore.wal_gaps import Gap, WalGaps
from ha.backup.succession import CURRENT, NONE, current, installation_of, newer_data_warning
from ha.base.process import CommandFailed
from ha.base.settings import Settings
from ha.postgres.cloning.clone import Abandoned, run_copy
from ha.postgres.data_directory import Volume, new_tablespace_home
from ha.postgres.limits.disk_space import MB
from ha.postgres.tablespaces import bytes_in
from ha.postgres.version import activate, why_unsupported

__all__ = ["Restoring"]

log = logging.getLogger("ha.restore")
PROGRESS_S = 10.0


class Restoring:
    """Restores a cluster's first data. The caller retries after a failure."""

    def __init__(
        self,
        settings: Settings,
        volume: Volume,
        beat: Callable[[], None],
        unwanted: Callable[[], str | None],
        look: Callable[[Path, Connect], None] = lambda folder, connect: None,
        installation: InstallationState | None = None,
        say: Callable[[str], None] = lambda note: None,
    ) -> None:
        """unwanted: returns why to abandon the restore. installation: the agent's; a scratch pod has none.

        say: puts a note into the instance's status.
        """
        self._installation = installation
        self._settings = settings
        self._volume = volume
        self._beat = beat
        self._unwanted = unwanted
        self._look = look
        """Called with PostgreSQL's socket folder while the restored databases run, before any client can connect."""
        self._say = say
        self._setback, self._progress_at = "", time.monotonic()
        """The note on an earlier failure, which stays in the status beside the progress."""
        self.tool = ArchiveReader(settings, beat=beat)
        self.fallbacks: list[str] = []
        """What was missing or damaged in the backups that the last restore has passed over."""
        self._last_failure: tuple[RecoveryTarget, str] | None = None
        self._empty_start = EmptyStart(self.tool, installation_of(settings), beat, unwanted, say)

    @property
    def target(self) -> RecoveryTarget | None:
        """The lineage and target to restore, or None if the cluster starts with initdb.

        If nothing asks for either, the backup repository decides, and this waits until it responds. Raises Abandoned.
        """
        try:
            return RecoveryTarget(**json.loads((self._volume.root / TARGET).read_text()))
        except FileNotFoundError:
            backup = self._settings.backup
        if backup.lineage == NONE or not (backup.lineage or self._empty_start.why_not()):
            return None
        return RecoveryTarget(backup.lineage, backup.at)

    def run(self, target: RecoveryTarget) -> None:
        """Restore, replay, and swap the data in.

        Raises Unreachable, CommandFailed, Abandoned, SettingsError, psycopg2.Error and OSError.
        """
        if not target.lineage:
            raise Unreachable(self._empty_start.why_not())
        # An attempt can take hours, and would hide the error of the one before for that long.
        self._setback = ""
        if self._last_failure and self._last_failure[0] == target:
            why = self._last_failure[1]
            self._note_setback(
                f"restoring {target.lineage} to {target.at} again; the last attempt failed: {why}"
            )
        self.fallbacks, self._last_failure = [], None
        try:
            self._restore(target)
        except (Unreachable, CommandFailed) as error:
            self._last_failure = target, failed(error)
            raise

    def _note_setback(self, note: str) -> None:
        self._setback = note
        self._say(note)

    def _note_progress(self, describe: Callable[[], str]) -> None:
        """Put the progress into the status, at most every PROGRESS_S."""
        if time.monotonic() - self._progress_at >= PROGRESS_S:
            self._say("; ".join(filter(None, (describe(), self._setback))))
            self._progress_at = time.monotonic()

    def _restore(self, target: RecoveryTarget) -> None:
        wanted, tool = self._read(target), self.tool
        tool.configure_reader()
        stanza = tool.stanza(self._lineage(target))
        if why := why_unsupported(stanza.major, "the backup"):
            raise Unreachable(why)
        activate(stanza.major)
        wanted = resolve(stanza, wanted)
        spans = tool.spans(stanza, wanted)
        chosen = choose(stanza, wanted, spans)
        if isinstance(chosen, str):
            raise Unreachable(chosen)
        chosen = intact_first(chosen, spans)
        timeline = tool.timeline(stanza)
        # Read this first, so that a failed request does not waste a restore of hours.
        histories = tool.histories() if self._installation else []
        owners = self._restore_one_of(chosen, stanza, spans, wanted, timeline)
        # The other instances match this volume. Without space for their clones, the primary could commit nothing.
        grow_if_short(self._volume, self._beat)
        former = self._volume.root / REPLACED
        if self._installation:
            replaced = former.read_text() if former.exists() else ""
            self._installation.restored(stanza, histories, owners, replaced)
        self._volume.adopt_incoming()
        (self._volume.root / TARGET).unlink(missing_ok=True)
        former.unlink(missing_ok=True)

    def _restore_one_of(
        self,
        chosen: list[Backup],
        stanza: Stanza,
        spans: Sequence[Span],
        wanted: RecoveryPoint,
        timeline: str,
    ) -> set[str]:
        """Restore the first of these backups that reaches the target, and return what its replay returns."""
        choice = Choice(tuple(chosen), lacks_point=bool(wanted.name))
        gaps = WalGaps(self.tool, stanza)
        while True:
            backup = choice.left[0]
            try:
                if str(wanted) == "latest":
                    self._refuse_listed_gap(gaps, spans, backup)
                self._copy(stanza, backup)
                # A backup needs no history file to stay on its own timeline.
                is_later = timeline.isdecimal() and backup.timeline > int(timeline)
                return self._replay().run(stanza, wanted, "current" if is_later else timeline)
            except (CommandFailed, DamagedBackup, EndsAtGap) as error:
                if isinstance(error, CommandFailed) and not is_for_an_older_one(error.output, wanted):
                    raise
                failure = error
            if isinstance(failure, DamagedBackup):
                self.fallbacks.append(str(failure))
            choice = after_failure(choice, failure.gap if isinstance(failure, EndsAtGap) else None, wanted)
            if choice.needs_point:
                left = self._before_point(choice.left, stanza, spans, wanted.name)
                choice = replace(choice, left=left, lacks_point=False)
            if choice.needs_older:
                spans = self.tool.older_spans(stanza, wanted)
                older = choose(stanza, wanted, spans)
                choice = with_older(choice, [] if isinstance(older, str) else intact_first(older, spans))
            if not choice.left:
                raise self._exhausted(failure, choice.gap)
            if isinstance(failure, DamagedBackup):
                note = f"falling back to the backup {choice.left[0].label}, because {failure}"
            else:
                note = f"restoring {backup.label} failed, trying another backup: {failed(failure)}"
            log.warning("%s", note)
            self._note_setback(f"restoring {stanza.lineage} to {wanted}: {note}")

    def _exhausted(self, failure: Exception, gap: Gap | None) -> Exception:
        """Return the error of a restore that has no backup left."""
        if not self.fallbacks:
            return failure
        then = f"for the others, {gap}" if gap else "no other backup reaches the target"
        return Unreachable(f"{self.fallbacks[-1]}; {then}")

    def _refuse_listed_gap(self, gaps: WalGaps, spans: Sequence[Span], backup: Backup) -> None:
        """Raise EndsAtGap if the listing shows that a replay from this backup would not reach the archive's end."""
        span = next(one for one in spans if backup in one.backups)
        # Parallel uploads leave gaps for a moment. An agent tries again, but a scratch pod has only this attempt.
        if (self._installation or span is not spans[-1]) and (gap := gaps.after(span)):
            raise EndsAtGap(gap)

    def _before_point(
        self, backups: tuple[Backup, ...], stanza: Stanza, spans: Sequence[Span], name: str
    ) -> tuple[Backup, ...]:
        """Return the backups that end before the restore point. Each other one would cost a restore and a replay."""

        def say(text: str) -> None:
            if why := self._unwanted():
                raise Abandoned(why)
            log.info("%s", text)

        try:
            lsn = self.tool.find_point(stanza, spans, name, say)
        except CommandFailed as error:
            # The segment that cannot be read may come after the restore point.
            log.warning("the search for the restore point failed: %s", failed(error))
            return backups
        if lsn is None:
            raise Unreachable(
                f"{stanza.lineage} has no restore point {name!r} after its first backup, and no backup of that name"
            )
        return tuple(one for one in backups if one.stop <= lsn)

    def _lineage(self, target: RecoveryTarget) -> str:
        """Return the lineage to restore. If the settings ask for it, log a warning if another one has newer data."""
        if target.lineage != self._settings.backup.lineage:
            return target.lineage
        try:
            histories = self.tool.histories()
            is_named = target.lineage != CURRENT
            lineage = target.lineage if is_named else current(histories, installation_of(self._settings))
        except ValueError as error:
            raise Unreachable(str(error)) from error
        if warning := newer_data_warning(histories, lineage):
            log.warning("%s", warning)
        return lineage

    def _read(self, target: RecoveryTarget) -> RecoveryPoint:
        try:
            return parse_point(target.at)
        except ValueError as error:
            raise Unreachable(str(error)) from error

    def _copy(self, stanza: Stanza, backup: Backup) -> None:
        volume = self._volume
        volume.clear_incoming(self._beat)
        volume.expect_data(backup.size)
        space = volume.disk_space()
        if space is not None and backup.size > space.free:
            needed, free = backup.size // MB, space.free // MB
            remedy = "it is growing" if volume.request_free_space(int(SPARE * backup.size)) else "enlarge it"
            raise Unreachable(f"{backup.label} needs {needed} MB, and this volume has {free} MB: {remedy}")
        log.info("decision restore %s of %s", backup.label, stanza.lineage)
        log.info("copying the backup's files (%d MB) from the repository", backup.size // MB)
        volume.incoming.mkdir(mode=0o700)
        command = self.tool.restore(stanza.lineage, backup.label, volume.incoming)
        # This pod may lack the backup's tablespace locations, or older data may still use them.
        command.append(f"--tablespace-map-all={new_tablespace_home(volume.spaces)}")

        def copied() -> str:
            done = bytes_in(volume.incoming, self._beat)
            return f"restoring {stanza.lineage}: copied {done // MB} of {backup.size // MB} MB from {backup.label}"

        def beat() -> None:
            self._beat()
            self._note_progress(copied)

        try:
            run_copy(command, beat=beat, unwanted=self._unwanted)
        except CommandFailed as error:
            if not self.tool.is_damage(error, stanza.lineage):
                raise
            log.warning("%s", error)
            raise DamagedBackup(describe_damage(backup.label, error)) from error
        self.tool.drop_recovery_settings(volume.incoming)

    def _replay(self) -> BackupReplay:
        return BackupReplay(
            self._settings,
            self._volume,
            self.tool,
            self._installation,
            self._beat,
            self._unwanted,
            self._note_progress,
            self._look,
        )
