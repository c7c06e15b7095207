"""The main loop's tick on a primary: finish the promotion, admit clients, and step down if fencing says so.

A tick is one iteration of the agent's main loop.
"""

from __future__ import annotations

import logging
from dataclasses import replace

from ha.failover.fencing import Fencing
from ha.failover.instance import Instance
from ha.postgres.monitoring.status import Answers, peers_of
from ha.quorum.record import NEVER, Record
from ha.quorum.recovery import all_back

__all__ = ["Primary"]

log = logging.getLogger("ha.node")


class Primary:
    """Runs the ticks of a primary. None of its state has to survive a restart."""

    def __init__(self, instance: Instance, fencing: Fencing) -> None:
        self._instance = instance
        self._fencing = fencing

    def tick(self, answers: Answers) -> None:
        """Take the actions that are due. Errors propagate, and the next tick tries again."""
        instance, actions, voter = self._instance, self._instance.actions, self._instance.voter
        me, answers = instance.status(), instance.of_voters(answers)
        is_confirmed = me.confirming >= voter.quorum.sync_standbys
        isolated_s = self._fencing.track_isolation(me, answers)
        instance.disk_space_guard.check(me, answers)
        with voter.locked():
            if not actions.primary:
                return
            if voter.leads is None:
                return actions.finish_promotion()
            if why := self._fencing.why_step_down(me, answers, isolated_s):
                log.warning("decision step down: %s; immediate stop", why)
                return actions.stop(why, immediate=True)
            if is_confirmed:
                instance.phases.complete(voter.leads)
            if not actions.admission.is_open and is_confirmed:
                log.info("decision let clients in: %d standbys have acknowledged", me.confirming)
                actions.admission.publish(voter.leads, is_open=True)
            peers = peers_of(instance.settings, answers)
            if isinstance(voter.record, Record) and voter.record.is_forced and all_back(voter.quorum, peers):
                voter.persist(replace(voter.record, forced=NEVER))
