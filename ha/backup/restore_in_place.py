"""One instance's part of `ha restore`: set its data and vote record aside, so that the cluster starts from a backup.

The command runs two steps on all instances. First PostgreSQL stops everywhere, so that no election can happen. Only
then is any data moved. An instance that does not receive the second step restarts with its old data.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

from ha.backup.restore_from_backup import RecoveryTarget, keep_target
from ha.postgres.data_directory import Volume
from ha.postgres.data_removal import ByOperator, NoKnownCopy, remove_data, set_aside_data
from ha.quorum.record import Record
from ha.quorum.vote_record import Voter

__all__ = ["HOLD_S", "InPlaceRestore"]

log = logging.getLogger("ha.restore")
HOLD_S = 90.0
"""How long PostgreSQL stays down waiting for the second step. Other instances may take 45 s to stop."""


class InPlaceRestore:
    """Runs the two steps. The state between them need not survive a restart of the agent."""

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

    @property
    def holds(self) -> bool:
        """Whether PostgreSQL must stay down."""
        return time.monotonic() < self._until

    def stop(self) -> None:
        """Stop PostgreSQL and keep it down for HOLD_S; this is the first step."""
        with self._voter.locked():
            self._until = time.monotonic() + HOLD_S
            log.warning("decision stop: an operator has started a restore")
            self._stop_postgres("the cluster is being restored")

    def release(self) -> None:
        """Allow PostgreSQL to start again, because the restore was aborted."""
        self._until = 0.0

    def begin(self, target: RecoveryTarget) -> str | None:
        """Set the data aside and record the recovery target. Return an error message if the first step is missing.

        This second step is safe to repeat. Raises OSError.
        """
        with self._voter.locked():
            if not self.holds:
                return "PostgreSQL was not stopped for this restore, or the stop has expired"
            record = self._voter.record
            keep_target(self._volume, target, record.lineage if isinstance(record, Record) else "")
            self._volume.give_up(NoKnownCopy("`ha restore` replaces it with a backup"), self._beat)
            self._voter.load(empty=True)
            # A cached status may still show the old primary. Following it would create a vote record for the old data.
            self._forget_peers()
            log.warning("decision restore: %s to %s", target.lineage, target.at)
            self._until = 0.0
        return None

    def forget(self) -> None:
        """Delete all data that is set aside. Raises OSError."""
        for data in set_aside_data(self._volume.root):
            remove_data(data, ByOperator("ha restore --done"), self._beat)
