"""Admits as many requests to the database as there are connections; the others wait in their order.

The pooled port holds transactions while there is no primary, but it refuses nobody early when there are too many, and
holds nothing when its own pod ends. Without an order, new requests would pass those that have waited since then.
"""

from __future__ import annotations

import threading
import time
from collections import deque

__all__ = ["HEALS_S", "Queue", "pause_s"]

PAUSE_S, PAUSE_MAX_S = 0.05, 0.4
"""Between two tries: soon at first, and well within the second that a request may wait longer than the database is
away."""
LATELY, LATELY_S = 50, 3.0
"""How long the database takes is known from so many of the last ones: fewer, and one slow moment sends others away. But
where they are slow, only from what each place did in so many seconds: else too many wait before it is known."""
HEALS_S = 30.0
"""After the database was away nobody is sent away for so long: it is slow at first, and then catches up."""


def pause_s(tries: int) -> float:
    """How long a request waits that has tried so often."""
    return min(PAUSE_S * 2.0**tries, PAUSE_MAX_S)


class Queue:
    """places: how many ask at once. most: how many may be here in all; more are sent away.

    So is, at once, whoever would wait longer than patience_s by what the database took for the last ones: else all
    would wait until their deadline, and the database would work for clients that have gone.
    """

    def __init__(self, places: int, most: int, patience_s: float = float("inf")) -> None:
        self._places, self._free, self._room, self._patience_s = places, places, most, patience_s
        self._lock = threading.Lock()
        self._waiting: deque[threading.Event] = deque()
        self._lately, self._healed_at = deque[float](), 0.0
        self._epoch: int | None = None

    def enter(self, until: float) -> bool:
        """Wait for a place until a monotonic second; False when there is no room, or no time left."""
        turn = threading.Event()
        with self._lock:
            if not self._room or self._wait_s() > self._patience_s:
                return False
            self._room -= 1
            if self._free:
                self._free -= 1
                return True
            self._waiting.append(turn)
        if turn.wait(max(0.0, until - time.monotonic())):
            return True
        with self._lock:
            # Its turn may have come just now.
            if turn.is_set():
                return True
            self._waiting.remove(turn)
            self._room += 1
            return False

    def leave(self, took_s: float | None = None) -> None:
        """Give the place to the next one. took_s: how long the database worked for this one, if it did its work."""
        with self._lock:
            if took_s is not None:
                self._lately.append(took_s)
                while (
                    len(self._lately) > LATELY
                    or sum(self._lately) - self._lately[0] > LATELY_S * self._places
                ):
                    self._lately.popleft()
            self._room += 1
            if self._waiting:
                self._waiting.popleft().set()
            else:
                self._free += 1

    def away(self) -> None:
        """Note that the database is away."""
        self._healed_at = time.monotonic() + HEALS_S

    def answered_in(self, epoch: int) -> None:
        """Note whose answer has come: where a pool holds transactions, only a new epoch tells of a failover."""
        if self._epoch not in (None, epoch):
            self.away()
        self._epoch = epoch

    def _wait_s(self) -> float:
        """How long one more would wait."""
        if time.monotonic() < self._healed_at:
            return 0.0
        # The slowest, one for each place, may have been held up when the database went away.
        usual = sorted(self._lately)[: -self._places]
        return len(self._waiting) / self._places * sum(usual) / max(1, len(usual))
