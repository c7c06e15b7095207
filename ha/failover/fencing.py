"""Fencing: decide when a primary must stop itself, which prevents split brain.

A primary stops when it is deposed (a newer epoch has a primary, or its standbys have voted for one), when it is
isolated from its standbys and from the majority of agents, or when it accepts no new connections. It could get no
commit acknowledged after a failover anyway, but it would serve stale reads. If the agent itself hangs, watchdog.py
stops the primary. See docs/design/failover.md, "Fencing".
"""

from __future__ import annotations

import logging

from ha.failover.election_timing import CANDIDACY_S, next_step, progressing_standbys
from ha.failover.instance import Instance
from ha.postgres.monitoring.login_check import SLOW_LOGIN_S, why_replace
from ha.postgres.monitoring.status import Answers, ConditionTimer, NodeStatus, peers_of, primary_of
from ha.quorum.next_action import StepDown
from ha.quorum.record import NEVER, Epoch, Quorum, Record
from ha.quorum.vote import Facts, Peer

__all__ = ["FENCE_AFTER_S", "Fencing", "is_isolated", "should_fence"]

log = logging.getLogger("ha.node")
FENCE_AFTER_S = 1.75
"""How long a primary keeps running after it has noticed its isolation. Noticing takes about 2 s, until the standbys'
last progress and the other agents' last responses have expired."""
DEPOSED_S = 1.0
"""How long the main loop gets to stop a primary that has a successor, before PostgreSQL is killed."""
PAUSED_S = 2.5
"""A postmaster counts as paused if every poll for this long found it stopped by a signal. Open sessions still work."""


def is_isolated(quorum: Quorum, confirming: int, heard: int) -> bool:
    """Return whether the others may have elected a new primary: too few standbys acknowledge, and no majority responds.

    heard: how many other voting instances' agents have responded recently. The agents of standbys that are only
    restarting still respond.
    """
    return confirming < quorum.sync_standbys and heard + 1 < quorum.members // 2 + 1


def should_fence(isolated_s: float) -> bool:
    """Return whether a primary that has been isolated for `isolated_s` without interruption must stop.

    This ends its stale reads at most 5 s after it was cut off. No acknowledged write depends on it.
    """
    return isolated_s >= FENCE_AFTER_S


class Fencing:
    """Tracks how long each reason to stop the primary has lasted. None of its state has to survive a restart."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._isolated, self._unconfirmed, self._paused = ConditionTimer(), ConditionTimer(), ConditionTimer()
        self._deposed = ConditionTimer()
        self._confirmed: Epoch | None = None
        """The last epoch in which enough standbys acknowledged this primary's commits."""

    def track_isolation(self, me: NodeStatus, answers: Answers) -> float:
        """Return for how many seconds this primary has been isolated. Called at every tick, before the vote lock.

        answers: the statuses of the other voting instances.
        """
        voter = self._instance.voter
        heard = sum(answer is not None for answer in answers.values())
        if me.confirming >= voter.quorum.sync_standbys:
            self._confirmed = voter.leads
        isolated = is_isolated(voter.quorum, me.confirming, heard) and not self._may_be_alone()
        return self._isolated.update(isolated)

    def why_step_down(self, me: NodeStatus, answers: Answers, isolated_s: float) -> str | None:
        """Return why the primary must stop now, or None. The caller holds the vote lock."""
        peers = peers_of(self._instance.settings, answers)
        why = self._why_deposed_or_isolated(peers, progressing_standbys(me), isolated_s)
        return why or self._why_no_logins(answers)

    def kill_if_deposed(self) -> None:
        """Kill PostgreSQL if it still runs as primary a second after a newer primary has appeared.

        The main loop normally stops it at once, but needs the vote lock. A vote holds that lock for as long as a
        stalled disk blocks the write of the vote record. So a background task calls this without the lock.
        """
        instance = self._instance
        leads, newest = instance.voter.leads, primary_of(instance.of_voters(instance.peers.voter_statuses()))
        is_deposed = leads is not None and newest is not None and (newest.leads or NEVER) > leads
        if self._deposed.update(is_deposed and instance.actions.primary) >= DEPOSED_S:
            log.warning("decision step down: there is a newer primary, and this agent is blocked; SIGKILL")
            instance.server.kill()

    def _may_be_alone(self) -> bool:
        """Return whether isolation is expected: `ha unlock` promoted this primary, and it has no standbys yet."""
        memory, leads = self._instance.voter.record, self._instance.voter.leads
        return isinstance(memory, Record) and memory.is_forced and self._confirmed != leads

    def _why_deposed_or_isolated(self, peers: list[Peer], confirming: int, isolated_s: float) -> str | None:
        instance = self._instance
        needed = instance.voter.quorum.sync_standbys
        # A standby that has voted for a higher epoch stops acknowledging, but resumes if that candidate gives up. So
        # missing acknowledgements count only once an election would be over. A newer primary stops this one at once.
        unconfirmed_s = self._unconfirmed.update(confirming < needed)
        fenced = not instance.settings.failpoints.on("fence-off")
        counted = confirming if fenced and unconfirmed_s >= CANDIDACY_S else needed
        decided = next_step(
            instance.voter.quorum, instance.voter.record, Facts(primary=True, confirming=counted), peers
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
