"""Carry out `ha restore` on one member: set its data and vote record aside, so that the cluster begins from a backup.

The command orders two steps of all members. First PostgreSQL stops everywhere, so that no election can happen, and only
then is anything moved. A member that does not hear of the second step goes on with its data.
"""

from __future__ import annotations

import logging
import time

from ha.backup.restore_from_backup import RecoveryTarget, keep_target
from ha.failover.actions import Actions
from ha.failover.peers import Peers
from ha.postgres.data_directory import Volume
from ha.quorum.vote_record import Voter

__all__ = ["HOLD_S", "Resetting"]

log = logging.getLogger("ha.restore")
HOLD_S = 90.0
"""How long PostgreSQL stays down for the second step: others may take 45 s to stop."""


class Resetting:
    """Carries out the two steps. The state between them need not survive a restart."""

    def __init__(self, voter: Voter, actions: Actions, volume: Volume, peers: Peers) -> None:
        self._voter = voter
        self._actions = actions
        self._volume = volume
        self._peers = peers
        self._until = 0.0

    @property
    def holds(self) -> bool:
        """Whether PostgreSQL is to stay down."""
        return time.monotonic() < self._until

    def stop(self) -> None:
        """Stop PostgreSQL and keep it down for HOLD_S; this is the first step."""
        with self._voter.alone():
            self._until = time.monotonic() + HOLD_S
            log.warning("decision stop: an operator restores the cluster as it was")
            self._actions.stop("the cluster is to be restored")

    def release(self) -> None:
        """Let PostgreSQL start again, as the second step will not come."""
        self._until = 0.0

    def begin(self, target: RecoveryTarget) -> str | None:
        """Set the data aside and record the recovery target, or return why not.

        This second step is safe to repeat. Raises OSError.
        """
        with self._voter.alone():
            if not self.holds:
                return "PostgreSQL was not stopped for it, or too long ago"
            keep_target(self._volume, target)
            self._volume.set_aside(self._actions.beat)
            self._voter.recall(empty=True)
            # One of them has just led: to clone from it now would give this member a record of the former data.
            self._peers.forget()
            log.warning("decision begin anew: %s as it was at %s", target.lineage, target.at)
            self._until = 0.0
        return None

    def forget(self) -> None:
        """Remove the data from before the restore. Raises OSError."""
        self._volume.drop_before(self._actions.beat)
