"""A standby's failure detector: it tracks the state of the followed primary from that agent's heartbeats."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

from ha.base.settings import Member
from ha.base.timeouts import ASSURED_S
from ha.failover.election_timing import PrimaryObservation, PrimaryState, state_of
from ha.failover.peers import PERIOD_S
from ha.postgres.monitoring.status import Gone, NodeStatus, observed_seconds
from ha.quorum.record import Epoch

__all__ = ["Watcher"]

log = logging.getLogger("ha.peers")


class Watcher:
    """Tracks the state of the primary that this standby follows: the standby's failure detector.

    The primary's agent reports its epoch and whether replication makes progress. While it does, this instance refuses
    votes (failover.md, rule 6). If that agent stops responding or reports that PostgreSQL is down, this instance starts
    an election, long before repmgrd notices. `notice` is called whenever the state changes to an unhealthy one.
    """

    def __init__(
        self,
        followed_primary: Callable[[], tuple[Member, Epoch] | None],
        receives: Callable[[], bool],
        notice: Callable[[], None],
    ) -> None:
        self._followed = followed_primary
        self._receives = receives
        self._notice = notice
        self._state = PrimaryState.NO_PRIMARY
        self._no_progress = self._unheard = (0.0, time.monotonic())
        """Two timers: the seconds without replication progress, and since the peer last answered as primary.

        Each is paired with the time of the last poll.
        """
        self._assured: tuple[Epoch, float] | None = None

    @property
    def observation(self) -> PrimaryObservation:
        """The primary's latest state, and how long it has been unhealthy."""
        counted = self._no_progress if self._state is PrimaryState.NO_PROGRESS else self._unheard
        return PrimaryObservation(self._state, _until(counted, time.monotonic())[0])

    @property
    def progressing_epoch(self) -> Epoch | None:
        """The epoch of the primary that has just reported progress, while this standby streams from it."""
        epoch, at = self._assured or (None, 0.0)
        return epoch if time.monotonic() - at <= ASSURED_S and self._receives() else None

    def forget(self) -> None:
        """Reset the state when the upstream changes, because it describes the former primary."""
        self._assured, self._state = None, PrimaryState.NO_PRIMARY
        self._no_progress = self._unheard = (0.0, time.monotonic())

    def observe(self, member: Member, answer: NodeStatus | Gone | None, at: float) -> None:
        """Update the state with the result of polling `member` at the monotonic time `at`."""
        followed = self._followed()
        if followed is None or followed[0] != member:
            return
        state = state_of(answer, followed[1])
        now, is_healthy = time.monotonic(), state is PrimaryState.HEALTHY
        if self._state is PrimaryState.HEALTHY:
            # The primary was healthy until just before this status, however old its last heartbeat is. All standbys
            # must count from the same instant, or the second candidate would not leave the first enough time.
            self._no_progress = self._unheard = (0.0, max(self._unheard[1], at - PERIOD_S))
        self._no_progress = (0.0, at) if is_healthy else _until(self._no_progress, now)
        self._unheard = (
            (0.0, at) if is_healthy or state is PrimaryState.NO_PROGRESS else _until(self._unheard, now)
        )
        if is_healthy:
            self._assured = (followed[1], at)
        if state in (PrimaryState.DOWN, PrimaryState.SWITCHOVER, PrimaryState.GONE):
            self._assured = None
        worse = state is not self._state and state is not PrimaryState.HEALTHY
        self._state = state
        if worse:
            log.info("decision notice: %s, primary of epoch %s: %s", member.name, followed[1], state.value)
            self._notice()


def _until(counted: tuple[float, float], now: float) -> tuple[float, float]:
    """Advance a pair of (elapsed seconds, time of the last poll) to `now`."""
    seconds, polled_at = counted
    return seconds + observed_seconds(polled_at, now), now
