"""One instance's part of `ha restore`: set its data and vote record aside, so that the cluster starts from a backup.

The command runs three steps. First PostgreSQL stops everywhere, so that no election can happen. Then the last primary
archives the rest of its WAL, so that the restore can be undone. Only then is any data moved. An instance that does not
receive the last step restarts with its old data.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Collection
from pathlib import Path

from ha.backup.pgbackrest import PgBackRest
from ha.backup.restore.requested_target import RecoveryTarget, keep_target
from ha.backup.wal_archiving.archiving import ArchivePosition
from ha.backup.wal_archiving.last_wal import unarchived_files
from ha.postgres.data_directory import Volume
from ha.postgres.data_removal import ByOperator, NoKnownCopy, remove_data, set_aside_data
from ha.postgres.running_server import require_no_server
from ha.postgres.wal.wal_end import end_of_wal
from ha.quorum.record import Record
from ha.quorum.vote_record import Voter

__all__ = ["HELD", "HOLD_S", "InPlaceRestore"]

log = logging.getLogger("ha.restore")
HOLD_S = 90.0
"""How long PostgreSQL stays down waiting for the next step. Other instances may take 45 s to stop."""
BATCH_S, PUSH_S = 5.0, 45.0
"""For how long one request begins uploads, and the timeout of one. The other instances' holds outlast both."""
HELD = (
    "`kube-flask restore --in-place` has stopped it; unless that command goes on, "
    f"it starts again within {HOLD_S:.0f} s"
)
NOT_STOPPED = "PostgreSQL was not stopped for this restore, or the stop has expired"


class InPlaceRestore:
    """Runs the steps. The state between them need not survive a restart of the agent."""

    def __init__(
        self,
        voter: Voter,
        volume: Volume,
        stop_postgres: Callable[[str], None],
        forget_peers: Callable[[], None],
        beat: Callable[[], None],
    ) -> None:
        self._voter, self._volume, self._beat = voter, volume, beat
        self._stop_postgres, self._forget_peers = stop_postgres, forget_peers
        self._until = 0.0
        self._archiving = threading.Lock()
        self._pushed: set[Path] = set()
        """The files that were archived since PostgreSQL stopped."""

    @property
    def holds(self) -> bool:
        """Whether PostgreSQL must stay down."""
        return time.monotonic() < self._until or self._archiving.locked()

    def stop(self) -> None:
        """Stop PostgreSQL and keep it down for HOLD_S. This is the first step, and repeating it renews the hold."""
        with self._voter.locked():
            if not self.holds:
                self._pushed = set()
                log.warning("decision stop: an operator has started a restore")
            self._until = time.monotonic() + HOLD_S
            self._stop_postgres("the cluster is being restored")

    def release(self) -> None:
        """Allow PostgreSQL to start again, because the restore was aborted."""
        self._until = 0.0

    def archive(self, tool: PgBackRest, position: ArchivePosition | None) -> int | str:
        """Archive the stopped primary's WAL for up to BATCH_S. Return how many files are left, or an error message.

        Any thread may call this. Raises CommandFailed, SettingsError and OSError.
        """
        if position is None:
            return "its agent has not archived without a gap up to its last WAL"
        # `stop` holds the vote lock until PostgreSQL has exited.
        with self._voter.locked():
            if not self.holds:
                return NOT_STOPPED
            if not self._archiving.acquire(blocking=False):
                return "another `kube-flask restore --in-place` is archiving it"
        try:
            return self._push_batch(tool, position)
        finally:
            self._archiving.release()

    def _push_batch(self, tool: PgBackRest, position: ArchivePosition) -> int:
        pgdata, deadline = self._volume.pgdata, time.monotonic() + BATCH_S
        _, end = end_of_wal(pgdata, self._volume.checkpoint())
        left = [file for file in unarchived_files(position, pgdata, end) if file not in self._pushed]
        tool.configure_reader()
        for done, file in enumerate(left, 1):
            tool.push(position.lineage, file, PUSH_S)
            self._pushed.add(file)
            if done < len(left) and time.monotonic() > deadline:
                return len(left) - done
        log.info("decision archive: %s has all WAL up to the stop", position.lineage)
        return 0

    def begin(self, target: RecoveryTarget) -> str | None:
        """Set the data aside and record the recovery target. Return an error message if the first step is missing.

        This last step is safe to repeat. Raises OSError.
        """
        with self._voter.locked():
            if not self.holds:
                return NOT_STOPPED
            if self._archiving.locked():
                return "its last WAL is still being archived"
            record = self._voter.record
            keep_target(self._volume, target, record.lineage if isinstance(record, Record) else "")
            self._volume.give_up(
                NoKnownCopy("`kube-flask restore --in-place` replaces it with a backup"), self._beat
            )
            self._voter.load(empty=True)
            # A cached status may still show the old primary. Following it would create a vote record for the old data.
            self._forget_peers()
            log.warning("decision restore: %s to %s", target.lineage, target.at)
            self._until = 0.0
        return None

    def forget(self, names: Collection[str] | None = None) -> None:
        """Delete the directories with these names, or all, of the data that is set aside. Raises OSError."""
        chosen = [data for data in set_aside_data(self._volume.root) if names is None or data.name in names]
        for data in chosen:
            require_no_server(data)
        for data in chosen:
            remove_data(data, ByOperator("ha restore --done"), self._beat)
