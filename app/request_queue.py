"""Admit as many requests to the database as there are connections, and queue the others first in, first out.

PgBouncer holds transactions during a failover, but that is not enough. It does not refuse early under overload, and it
cannot hold anything when its own pod terminates. Without this queue, new requests would overtake those that have been
waiting.
"""

from __future__ import annotations

import threading
import time
from collections import deque

__all__ = ["RECOVERY_S", "Queue", "pause_s"]

PAUSE_S, PAUSE_MAX_S = 0.05, 0.4
"""First and longest pause between two attempts. A request thus ends well within a second of the database's return."""
RECENT, RECENT_S = 50, 3.0
"""The service time is estimated from this many recent requests; with fewer, one slow moment would cause refusals.

When requests are slow, the sample is limited to this many seconds of work per connection, so that the estimate adapts
before too many requests are queued.
"""
RECOVERY_S = 30.0
"""For this long after an outage, no request is refused for a long expected wait: the database is catching up."""


def pause_s(tries: int) -> float:
    """Return the pause before the next attempt, after `tries` retries."""
    return min(PAUSE_S * 2.0**tries, PAUSE_MAX_S)


class Queue:
    """Admits `slots` requests at a time and holds at most `capacity`, running and waiting together.

    A request is also refused at once if its expected wait exceeds `patience_s`. Otherwise, under overload, all requests
    would wait until their deadline, and the database would work for clients that have given up.
    """

    def __init__(self, slots: int, capacity: int, patience_s: float = float("inf")) -> None:
        self._slots, self._free, self._capacity_left, self._patience_s = slots, slots, capacity, patience_s
        self._lock = threading.Lock()
        self._waiting: deque[threading.Event] = deque()
        self._recent, self._healed_at = deque[float](), 0.0
        self._epoch: int | None = None

    def enter(self, until: float) -> bool:
        """Wait for a slot until the monotonic time `until`. Return False if the request is refused or times out."""
        turn = threading.Event()
        with self._lock:
            if not self._capacity_left or self._wait_s() > self._patience_s:
                return False
            self._capacity_left -= 1
            if self._free:
                self._free -= 1
                return True
            self._waiting.append(turn)
        if turn.wait(max(0.0, until - time.monotonic())):
            return True
        with self._lock:
            # The slot may have been granted just after the timeout.
            if turn.is_set():
                return True
            self._waiting.remove(turn)
            self._capacity_left += 1
            return False

    def leave(self, took_s: float | None = None) -> None:
        """Pass the slot to the next request. `took_s` is the service time, if the transaction succeeded."""
        with self._lock:
            if took_s is not None:
                self._recent.append(took_s)
                while (
                    len(self._recent) > RECENT or sum(self._recent) - self._recent[0] > RECENT_S * self._slots
                ):
                    self._recent.popleft()
            self._capacity_left += 1
            if self._waiting:
                self._waiting.popleft().set()
            else:
                self._free += 1

    def record_outage(self) -> None:
        """Record a database outage."""
        self._healed_at = time.monotonic() + RECOVERY_S

    def answered_in(self, epoch: int) -> None:
        """Record the epoch (election number) of the primary that answered.

        A new epoch reveals a failover that caused no error here, because PgBouncer held the transactions meanwhile.
        """
        if self._epoch not in (None, epoch):
            self.record_outage()
        self._epoch = epoch

    def _wait_s(self) -> float:
        """Estimate how long a new request would wait."""
        if time.monotonic() < self._healed_at:
            return 0.0
        # Ignore the slowest requests, as many as there are slots: an outage may have held up one in each slot.
        usual = sorted(self._recent)[: -self._slots]
        return len(self._waiting) / self._slots * sum(usual) / max(1, len(usual))
