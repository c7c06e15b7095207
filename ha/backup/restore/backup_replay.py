"""Replay the archived WAL on a restored backup, up to the recovery target, in a private PostgreSQL."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from ha.backup.catalog import Stanza
from ha.backup.identity.installation_state import InstallationState
from ha.backup.lineage import mint
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.restore.detach import detach
from ha.backup.restore.disconnect_clone import disconnect_clone
from ha.backup.restore.failures import (
    ENDS_OF_WAL,
    NOT_FETCHED,
    EndsAtGap,
    ReplayFailed,
)
from ha.backup.restore.recovered_server import Connect, recovered_server
from ha.backup.restore.replayed_tablespaces import ReplayedTablespaces, remove_stale_links
from ha.backup.restore.restore_growth import wait_for_space
from ha.backup.restore.wal_gaps import WalGaps
from ha.backup.restore.wal_prefetch import WalPrefetch
from ha.base.atomic_file import sync_folder
from ha.base.process import CommandFailed
from ha.base.settings import Settings
from ha.databases.platform_tables import LINEAGES
from ha.postgres.cloning.private_server import prepare_recovery
from ha.postgres.config.alter_system import standby_floor
from ha.postgres.config.files import render_config
from ha.postgres.data_directory import Volume
from ha.postgres.sessions.platform_sessions import HOME
from ha.postgres.wal.wal_names import Ancestor, Segment, ancestors, history_name

__all__ = ["BackupReplay", "recovery_options"]

log = logging.getLogger("ha.restore")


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


@dataclass
class BackupReplay:
    """Replays WAL on the files of a backup, which are in the volume's folder for incoming data."""

    settings: Settings
    volume: Volume
    tool: ArchiveReader
    installation: InstallationState | None
    beat: Callable[[], None]
    unwanted: Callable[[], str | None]
    note_progress: Callable[[Callable[[], str]], None]
    look: Callable[[Path, Connect], None]

    def run(self, stanza: Stanza, wanted: RecoveryPoint, timeline: str) -> set[str]:
        """Replay, and return the IDs of the installations that have written the data.

        Raises EndsAtGap if the target lies behind a gap.
        """
        damaged: set[Segment] = set()
        to_gap = False
        while True:
            try:
                return self._with_sources_limits(stanza, wanted, timeline, damaged, to_gap)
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

    def _with_sources_limits(
        self,
        stanza: Stanza,
        wanted: RecoveryPoint,
        timeline: str,
        damaged: Collection[Segment] = (),
        to_gap: bool = False,
    ) -> set[str]:
        """Run a private PostgreSQL on the copy until it reaches the target, then detach the data from its source.

        Return what `run` returns. to_gap: the target is the end of the WAL.
        """
        data = self.volume.incoming
        prepare_recovery(self.settings, data, "recovery.signal")
        limits = standby_floor(data)
        with closing(ReplayedTablespaces(self.volume)) as tablespaces:
            while True:
                render_config(self.settings, limits)
                try:
                    owners = self._finish(stanza, wanted, timeline, damaged, to_gap)
                except CommandFailed as error:
                    if wait_for_space(self.volume, self.beat, self.unwanted):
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
        data = self.volume.incoming
        prefetch = WalPrefetch(data, partial(self.tool.fetch_file, stanza.lineage, data))
        fetch = prefetch.restore_command(self.tool.fetch(stanza.lineage, data, damaged))
        recovery = recovery_options(fetch, RecoveryPoint() if to_gap else wanted, timeline)
        # This creates the folder in which restore_command notes its requests.
        prefetch.poll()

        def beat() -> None:
            # A replay can take hours, and each restore_command reads the configuration.
            self.tool.refresh_credentials()
            self.beat()

        def unwanted() -> str | None:
            # Unlike `beat`, this is called only until the replay ends.
            prefetch.poll()
            if segment := prefetch.requested:
                self.note_progress(
                    lambda: f"restoring {stanza.lineage}: replaying WAL segment {segment.name}"
                )
            return self.unwanted()

        with ExitStack() as running:
            try:
                with _without_alter_system(data), closing(prefetch):
                    server = recovered_server(self.settings, data, recovery, beat, unwanted)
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
            owner = self.installation.now.id if self.installation else ""
            detach(data, connect, lineage, f"{stanza.lineage} at {wanted}", owner)
            if self.settings.backup.read_only:
                disconnect_clone(connect)
            remove_stale_links(data, connect)
            self.look(folder, connect)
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
        history = self.volume.incoming / "pg_wal" / history_name(int(timeline, 16))
        return ancestors(history.read_text())[-1]
