"""Fencing, which prevents split brain: when a primary is isolated, and killing a deposed one whose agent is blocked.

A deposed or isolated primary can get no commit acknowledged, but it would serve stale reads. The decider stops it. If
the agent itself hangs, watchdog.py does. See docs/design/failover.md, "Fencing".
"""

from __future__ import annotations

import logging

from ha.base.timeouts import DEPOSED_S
from ha.failover.instance import Instance
from ha.postgres.monitoring.status import ConditionTimer, primary_of
from ha.quorum.record import NEVER, Quorum

__all__ = ["Fencing", "is_isolated"]

log = logging.getLogger("ha.node")


def is_isolated(quorum: Quorum, confirming: int, heard: int) -> bool:
    """Return whether the others may have elected a new primary: too few standbys acknowledge, and no majority responds.

    heard: how many other voting instances' agents have responded recently, with a vote record. The agents of standbys
    that are only restarting still respond.
    """
    return confirming < quorum.sync_standbys and heard + 1 < quorum.members // 2 + 1


class Fencing:
    """Kills a deposed primary from a thread of its own, without the decider."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._deposed = ConditionTimer()

    def kill_if_deposed(self) -> None:
        """Kill PostgreSQL if it still runs as primary a second after a newer primary has appeared.

        The main loop normally stops it at once, but needs the vote lock. A vote holds that lock for as long as a
        stalled disk blocks the write of the vote record. So a background task calls this without the lock.
        """
        instance = self._instance
        leads, newest = (
            instance.voter.primary_in_epoch,
            primary_of(instance.of_voters(instance.peers.voter_statuses())),
        )
        is_deposed = leads is not None and newest is not None and (newest.primary_in_epoch or NEVER) > leads
        if self._deposed.update(is_deposed and instance.control.primary) >= DEPOSED_S:
            log.warning("decision step down: there is a newer primary, and this agent is blocked; SIGKILL")
            instance.server.kill()
