"""Poll rarely while the cluster is healthy, and often from the moment that anything happens.

An idle agent spends its CPU time on polls. Rare polls do not slow a failover down, because failures arrive as events: a
process exits, a connection closes, or another agent sends a request or a changed status.

The agent is "calm" when there has been no such event for ALERT_S seconds.
"""

from __future__ import annotations

import threading
import time

__all__ = ["CALM_PERIOD_S", "Pace"]

CALM_PERIOD_S = 1.0
"""The shortest pause between two polls or heartbeats in a healthy cluster."""
ALERT_S = 3.0
"""How long polls stay frequent after the last event."""


class Pace:
    """Tracks whether the agent is calm (no event for ALERT_S), and wakes its periodic tasks at the next event."""

    def __init__(self) -> None:
        self._alert_until = time.monotonic() + ALERT_S
        self._lock = threading.Lock()
        self._sleepers: list[threading.Event] = []
        self.failover_until = 0.0
        """While writes wait for a new primary: the monotonic time until which housekeeping leaves the CPU to it."""

    @property
    def is_calm(self) -> bool:
        """Whether nothing has happened lately."""
        return time.monotonic() >= self._alert_until

    def wakes(self, sleeper: threading.Event) -> None:
        """Register a task's wake-up event, which is set whenever the agent stops being calm."""
        self._sleepers.append(sleeper)

    def alert(self) -> None:
        """Record an event or a continuing problem, which makes polls frequent."""
        with self._lock:
            was_calm, self._alert_until = self.is_calm, time.monotonic() + ALERT_S
        for sleeper in self._sleepers if was_calm else ():
            sleeper.set()

    def pause_s(self, alert_s: float, calm_s: float = CALM_PERIOD_S) -> float:
        """Return a task's next pause: `alert_s` after a recent event, and at least `calm_s` while the agent is calm."""
        return max(alert_s, calm_s) if self.is_calm else alert_s
