"""The main loop's tick on a primary: finish the promotion, admit clients, and step down when necessary."""

from __future__ import annotations

import logging
from dataclasses import replace

from ha.failover.election_timing import CANDIDACY_S, is_isolated, next_step, should_fence
from ha.failover.instance import Instance
from ha.postgres.login_check import SLOW_LOGIN_S, why_replace
from ha.postgres.status import Answers, Since, leader_of, peers_of
from ha.quorum.next_action import StepDown
from ha.quorum.record import NEVER, Epoch, Record
from ha.quorum.recovery import all_back
from ha.quorum.vote import Facts, Peer

__all__ = ["Primary"]

log = logging.getLogger("ha.node")
DEPOSED_S = 1.0
"""How long the main loop gets to stop a primary that has a successor, before PostgreSQL is killed."""
PAUSED_S = 2.5
"""A postmaster counts as paused if every poll for this long found it stopped by a signal. Open sessions still work."""


class Primary:
    """Runs the ticks of a primary. None of its state has to survive a restart."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._isolated, self._unconfirmed, self._paused = Since(), Since(), Since()
        self._deposed = Since()
        self._confirmed: Epoch | None = None

    def tick(self, answers: Answers) -> None:
        """Take the actions that are due. Errors propagate, and the next tick tries again."""
        instance, actions, voter = self._instance, self._instance.actions, self._instance.voter
        me, answers = instance.status(), instance.of_voters(answers)
        heard = sum(answer is not None for answer in answers.values())
        is_confirmed = me.confirming >= voter.quorum.sync_standbys
        if is_confirmed:
            self._confirmed = voter.leads
        isolated = is_isolated(voter.quorum, me.confirming, heard) and not self._may_be_alone()
        isolated_s = self._isolated.update(isolated)
        instance.disk_space_guard.check(me, answers)
        with voter.alone():
            if not actions.primary:
                return
            if voter.leads is None:
                return actions.finish_promotion()
            peers, advancing = peers_of(instance.settings, answers), max(me.confirming, me.advancing)
            if why := self._why_step_down(peers, advancing, isolated_s) or self._why_no_logins(answers):
                log.warning("decision step down: %s; immediate stop", why)
                return actions.stop(why, immediate=True)
            if is_confirmed:
                instance.phases.complete(voter.leads)
            if not actions.admission.is_open and is_confirmed:
                log.info("decision let clients in: %d standbys have acknowledged", me.confirming)
                actions.admission.say(voter.leads, is_open=True)
            if isinstance(voter.memory, Record) and voter.memory.is_forced and all_back(voter.quorum, peers):
                voter.keep(replace(voter.memory, forced=NEVER))

    def kill_if_deposed(self) -> None:
        """Kill PostgreSQL if it still runs as primary a second after a newer primary has appeared.

        The main loop normally stops it at once, but needs the vote lock. A vote holds that lock for as long as a
        stalled disk blocks the write of the vote record. So a background task calls this without the lock.
        """
        instance = self._instance
        leads, newest = instance.voter.leads, leader_of(instance.of_voters(instance.peers.ask()))
        is_deposed = leads is not None and newest is not None and (newest.leads or NEVER) > leads
        if self._deposed.update(is_deposed and instance.actions.primary) >= DEPOSED_S:
            log.warning("decision step down: there is a newer primary, and this agent is blocked; SIGKILL")
            instance.server.kill()

    def _may_be_alone(self) -> bool:
        """Return whether isolation is expected: `ha unlock` promoted this primary, and it has no standbys yet."""
        memory, leads = self._instance.voter.memory, self._instance.voter.leads
        return isinstance(memory, Record) and memory.is_forced and self._confirmed != leads

    def _why_step_down(self, peers: list[Peer], confirming: int, isolated_s: float) -> str | None:
        instance = self._instance
        needed = instance.voter.quorum.sync_standbys
        # A standby that has voted for a higher epoch may be released in a moment, so missing acknowledgements count
        # only after the time of an election. A newer primary stops this one at once.
        unconfirmed_s = self._unconfirmed.update(confirming < needed)
        fenced = not instance.settings.failpoints.on("fence-off")
        counted = confirming if fenced and unconfirmed_s >= CANDIDACY_S else needed
        decided = next_step(
            instance.voter.quorum, instance.voter.memory, Facts(primary=True, confirming=counted), peers
        )
        if isinstance(decided, StepDown):
            return decided.why
        if fenced and should_fence(isolated_s):
            return "it is isolated, so the others may have elected a new primary"
        return None

    def _why_no_logins(self, answers: Answers) -> str | None:
        """Return why PostgreSQL must stop because it accepts no new clients, or None."""
        instance = self._instance
        if is_paused := instance.server.paused:
            instance.pace.alert()
        if (paused_s := self._paused.update(is_paused)) > PAUSED_S:
            return f"its postmaster has been paused for {paused_s:.0f} s"
        better = [
            a for a in answers.values() if a and a.streaming and not a.damage and a.login_s < SLOW_LOGIN_S
        ]
        return why_replace(instance.actions.login_check.logins, others_accept=bool(better))
