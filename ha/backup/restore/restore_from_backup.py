"""Create a cluster's first data from a backup (the setting `restore`) instead of with initdb.

The restore runs in a folder beside PGDATA and replaces PGDATA in the last step, so it can be interrupted and started
again at any point. An unreachable recovery target is refused before anything is copied.

The source is the cluster that was backed up. A lineage is one continuous history of a cluster, and names its backups.
"""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from ha.backup.catalog import Backup, Span, Stanza, choose
from ha.backup.identity.installation_state import InstallationState
from ha.backup.lineage import mint
from ha.backup.named_backups import resolve
from ha.backup.pgbackrest import failed
from ha.backup.recovery_target import RecoveryPoint, parse_point
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.restore.backup_choice import Choice, after_failure, intact_first, with_older
from ha.backup.restore.damage import describe_damage
from ha.backup.restore.empty_start import EmptyStart
from ha.backup.restore.recovered_server import Connect, recovered_server
from ha.backup.restore.replayed_tablespaces import ReplayedTablespaces, remove_stale_links
from ha.backup.restore.restore_growth import SPARE, grow_if_short, wait_for_space
from ha.backup.restore.wal_gaps import Gap, WalGaps
from ha.backup.restore.wal_prefetch import WalPrefetch
from ha.backup.succession import CURRENT, NONE, current, installation_of, newer_data_warning
from ha.base.atomic_file import sync_folder
from ha.base.process import CommandFailed
from ha.base.settings import Settings
from ha.databases.platform_tables import ARCHIVE, LINEAGES, OWN_LINEAGE
from ha.postgres.cloning.clone import Abandoned, run_copy
from ha.postgres.cloning.private_server import prepare_recovery
from ha.postgres.config.alter_system import AlterSystem, read_table, standby_floor
from ha.postgres.config.files import render_config
from ha.postgres.data_directory import Volume, new_tablespace_home
from ha.postgres.limits.disk_space import MB
from ha.postgres.sessions.platform_sessions import HOME
from ha.postgres.tablespaces import bytes_in
from ha.postgres.version import activate, why_unsupported
from ha.postgres.wal.wal_names import Ancestor, Segment, ancestors, history_name

__all__ = [
    "RecoveryTarget",
    "Restoring",
    "Unreachable",
    "detach",
    "is_for_an_older_one",
    "keep_target",
    "recovery_options",
]

log = logging.getLogger("ha.restore")
TOO_EARLY = "recovery ended before configured recovery target was reached"
USELESS = (
    "WAL ends before end of online backup",
    "WAL ends before consistent recovery point",
    "requested recovery stop point is before consistent recovery point",
    "is not a child of this server's history",
    "which is before backup lsn",
)
"""The errors of PostgreSQL and pgBackRest for a backup that ends on an abandoned branch or after the target."""
ENDS_OF_WAL = (
    TOO_EARLY,
    *USELESS[:2],
    "could not locate required checkpoint",
    "could not find redo location",
)
"""The errors of a replay that lacks WAL."""
PROGRESS_S = 10.0
NOT_FETCHED = "could not restore file"
TARGET, REPLACED = "restore.json", "restore.replaced"
"""The files on the volume with the recovery target, and with the lineage of the data that the restore replaces."""
OWN = f"""
{ARCHIVE};
ALTER TABLE kube_flask.lineages ADD COLUMN IF NOT EXISTS origin text, ADD COLUMN IF NOT EXISTS last_commit timestamptz;
DELETE FROM kube_flask.epochs;
DELETE FROM repmgr.nodes;
INSERT INTO kube_flask.lineages (lineage, origin, last_commit)
    VALUES (%(lineage)s, %(origin)s, pg_last_xact_replay_timestamp()) ON CONFLICT DO NOTHING;
{OWN_LINEAGE};
SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
"""
"""Detaches the restored data from its source: removes the source's election history, repmgr nodes and slots."""


@dataclass(frozen=True)
class RecoveryTarget:
    """The lineage to restore, and the time or restore point to restore it to.

    The lineage may be CURRENT. It is empty if the cluster has backups, but nobody has said what to do with them.
    """

    lineage: str
    at: str


def keep_target(volume: Volume, target: RecoveryTarget, replaced: str = "") -> None:
    """Store the recovery target that an operator chose. It survives a restart of the agent, and overrides the settings.

    replaced: the lineage of the present data, if there is any. Raises OSError.
    """
    if replaced:
        (volume.root / REPLACED).write_text(replaced)
    (volume.root / TARGET).write_text(json.dumps(asdict(target)))


class Unreachable(RuntimeError):
    """The recovery target cannot be reached. The message says which targets can."""


class EndsAtGap(Unreachable):
    """The replay of a backup cannot get past a missing or damaged WAL segment."""

    def __init__(self, gap: Gap) -> None:
        super().__init__(str(gap))
        self.gap = gap


class DamagedBackup(Unreachable):
    """A file that a backup needs is missing or damaged."""


class ReplayFailed(CommandFailed):
    """PostgreSQL has exited during the replay. `requested` is the segment that it has requested last, if any."""

    def __init__(self, cause: CommandFailed, requested: Segment | None) -> None:
        super().__init__([cause.program, *cause.arguments], cause.code, cause.output)
        self.requested = requested


def recovery_options(fetch: str, wanted: RecoveryPoint, timeline: str) -> dict[str, str]:
    """Return PostgreSQL's settings for the replay.

    PostgreSQL treats every exit code of restore_command up to 125 as the end of the archive. Errors are mapped to 200,
    so that an unreachable repository aborts the recovery instead of ending it early.
    """
    target = {}
    if wanted.at is not None:
        target = {"recovery_target_time": wanted.at.astimezone(UTC).isoformat(sep=" ")}
    elif wanted.name:
        target = {"recovery_target_name": wanted.name}
    return {
        "restore_command": f"{fetch}; code=$?; [ $code -lt 2 ] || exit 200; exit $code",
        "recovery_target_timeline": timeline,
        "recovery_target_action": "promote",
        **target,
    }


def widest(one: Mapping[str, int], other: Mapping[str, int]) -> dict[str, int]:
    """Return the larger of the two values for each setting."""
    return {name: max(one.get(name, 0), value) for name, value in other.items()}


def is_for_an_older_one(output: str, wanted: RecoveryPoint) -> bool:
    """Return whether a replay that failed with this output may succeed from an older backup."""
    return any(words in output for words in USELESS) or (bool(wanted.name) and TOO_EARLY in output)


def detach(data: Path, connect: Connect, lineage: str, origin: str, owner: str) -> None:
    """Make recovered data that of the installation `owner`, which writes `lineage`. Raises psycopg2.Error, OSError."""
    with closing(connect(HOME)) as session, session.cursor() as cursor:
        cursor.execute(OWN, {"lineage": lineage, "origin": origin, "owner": owner, "doubt": ""})
        # Take the ALTER SYSTEM settings from the agents' table of parameters, which was replayed with the data.
        # postgresql.auto.conf is only as recent as the backup.
        AlterSystem(data, connect).follow(read_table(session))


@contextmanager
def _without_alter_system(data: Path) -> Iterator[None]:
    """Hide postgresql.auto.conf from a PostgreSQL that starts in this block.

    Its settings were meant for the source's pod. They may need its memory or its files, or end the recovery early.
    """
    auto, hidden = data / "postgresql.auto.conf", data / "postgresql.auto.conf.hidden"
    auto.touch(mode=0o600)
    auto.rename(hidden)
    try:
        yield
    finally:
        hidden.rename(auto)
        sync_folder(data)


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
        """Restore the first of these backups that reaches the target, and return what `_replay` returns."""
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
                return self._replay_until_gap(stanza, wanted, "current" if is_later else timeline)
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

    def _replay_until_gap(self, stanza: Stanza, wanted: RecoveryPoint, timeline: str) -> set[str]:
        """Replay, and return what `_replay` returns. Raises EndsAtGap if the target lies behind a gap."""
        damaged: set[Segment] = set()
        to_gap = False
        while True:
            try:
                return self._replay(stanza, wanted, timeline, damaged, to_gap)
            except ReplayFailed as error:
                segment, gaps = error.requested, WalGaps(self.tool, stanza)
                if (
                    segment
                    and NOT_FETCHED in error.output
                    and segment not in damaged
                    and gaps.is_damaged(segment)
                ):
                    # PostgreSQL reads ahead, so the target may still lie before this segment.
                    damaged.add(segment)
                    continue
                lacks_wal = any(words in error.output for words in ENDS_OF_WAL)
                if not (segment and lacks_wal and (gap := gaps.at_request(segment))):
                    raise
                if to_gap or not gap.follows(wanted):
                    raise EndsAtGap(gap) from error
                # PostgreSQL stops only at a commit after the target, and there is none before the gap.
                to_gap = True

    def _replay(
        self,
        stanza: Stanza,
        wanted: RecoveryPoint,
        timeline: str,
        damaged: Collection[Segment] = (),
        to_gap: bool = False,
    ) -> set[str]:
        """Run a private PostgreSQL on the copy until it reaches the target, then detach the data from its source.

        Return the IDs of the installations that have written the data. to_gap: the target is the end of the WAL.
        """
        data = self._volume.incoming
        prepare_recovery(self._settings, data, "recovery.signal")
        limits = standby_floor(data)
        with closing(ReplayedTablespaces(self._volume)) as tablespaces:
            while True:
                render_config(self._settings, limits)
                try:
                    owners = self._finish(stanza, wanted, timeline, damaged, to_gap)
                except CommandFailed as error:
                    if wait_for_space(self._volume, self._beat, self._unwanted):
                        continue
                    # The source may have raised limits such as max_connections after the backup. The replay has written
                    # the new values to pg_control, so retry with those.
                    before, limits = limits, widest(limits, standby_floor(data))
                    if not tablespaces.provide(error.output) and limits == before:
                        raise
                    log.info(
                        "the source raised its limits or created a tablespace, so the replay continues with that"
                    )
                else:
                    tablespaces.make_permanent()
                    return owners

    def _finish(
        self,
        stanza: Stanza,
        wanted: RecoveryPoint,
        timeline: str,
        damaged: Collection[Segment] = (),
        to_gap: bool = False,
    ) -> set[str]:
        """Attempt the replay once, with the limits (such as max_connections) that are configured now."""
        data = self._volume.incoming
        prefetch = WalPrefetch(data, partial(self.tool.fetch_file, stanza.lineage, data))
        fetch = prefetch.restore_command(self.tool.fetch(stanza.lineage, data, damaged))
        recovery = recovery_options(fetch, RecoveryPoint() if to_gap else wanted, timeline)
        # This creates the folder in which restore_command notes its requests.
        prefetch.poll()

        def beat() -> None:
            # A replay can take hours, and each restore_command reads the configuration.
            self.tool.refresh_credentials()
            self._beat()

        def unwanted() -> str | None:
            # Unlike `beat`, this is called only until the replay ends.
            prefetch.poll()
            if segment := prefetch.requested:
                self._note_progress(
                    lambda: f"restoring {stanza.lineage}: replaying WAL segment {segment.name}"
                )
            return self._unwanted()

        with ExitStack() as running:
            try:
                with _without_alter_system(data), closing(prefetch):
                    server = recovered_server(self._settings, data, recovery, beat, unwanted)
                    folder, connect = running.enter_context(server)
            except CommandFailed as error:
                raise ReplayFailed(error, prefetch.requested) from error
            if str(wanted) == "latest" and (
                gap := WalGaps(self.tool, stanza).short_of_end(self._end(connect))
            ):
                raise EndsAtGap(gap)
            with closing(connect(HOME)) as session, session.cursor() as cursor:
                cursor.execute(LINEAGES)
                known = {lineage: owner for lineage, owner, _ in cursor.fetchall()}
            lineage = mint(datetime.now(UTC), known)
            owner = self._installation.now.id if self._installation else ""
            detach(data, connect, lineage, f"{stanza.lineage} at {wanted}", owner)
            remove_stale_links(data, connect)
            self._look(folder, connect)
            log.info(
                "restored %s as it was at %s; its new lineage is %s",
                stanza.lineage,
                wanted.spoken,
                lineage,
            )
        return set(filter(None, known.values()))

    def _end(self, connect: Connect) -> Ancestor:
        """Return the timeline and the LSN at which the replay has ended."""
        with closing(connect(HOME)) as session, session.cursor() as cursor:
            cursor.execute("SELECT substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)")
            [(timeline,)] = cursor.fetchall()
        history = self._volume.incoming / "pg_wal" / history_name(int(timeline, 16))
        return ancestors(history.read_text())[-1]
