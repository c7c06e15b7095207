"""Enforce a request's deadline by shutting down its socket, whatever the other end is doing.

A cancel request would not do: it needs a server that answers, and it does not end a COMMIT that waits for a standby.
The client is told that the outcome is unknown (app/errors.py).
"""

from __future__ import annotations

import heapq
import itertools
import os
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

__all__ = ["Deadlines"]

POLL_S = 0.2
"""Longest delay between a deadline and the shutdown of its socket."""


class Deadlines:
    """Shuts down sockets whose deadline has passed, from one thread that starts on first use."""

    def __init__(self) -> None:
        self._open: dict[int, tuple[float, int]] = {}
        self._due: list[tuple[float, int]] = []
        self._numbers = itertools.count()
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._idle = False

    @contextmanager
    def closing(self, descriptor: int, at: float) -> Iterator[None]:
        """Shut down the socket at monotonic time `at`, unless the block has been left by then."""
        # Keep a duplicate: libpq closes its descriptor when the connection fails, and a new socket may get that number.
        number, descriptor = next(self._numbers), os.dup(descriptor)
        with self._changed:
            self._open[number] = (at, descriptor)
            heapq.heappush(self._due, (at, number))
            if self._thread is None or not self._thread.is_alive():
                self._thread = threading.Thread(target=self._watch, name="deadlines", daemon=True)
                self._thread.start()
            if self._idle:
                self._idle = False
                self._changed.notify()
        try:
            yield
        finally:
            with self._changed:
                del self._open[number]
            os.close(descriptor)

    def _watch(self) -> None:
        with self._changed:
            while True:
                while self._due and self._due[0][1] not in self._open:
                    heapq.heappop(self._due)
                if not self._due:
                    self._idle = True
                    self._changed.wait()
                elif (left := self._due[0][0] - time.monotonic()) > 0:
                    # Polling costs less than waking this thread for every request.
                    self._changed.wait(min(left, POLL_S))
                else:
                    _, number = heapq.heappop(self._due)
                    _shut(self._open[number][1])


def _shut(descriptor: int) -> None:
    """Shut down the connection without closing the file descriptor, which `closing` still holds."""
    with suppress(OSError), socket.socket(fileno=os.dup(descriptor)) as connection:
        connection.shutdown(socket.SHUT_RDWR)
