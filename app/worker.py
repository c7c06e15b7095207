"""gunicorn's threaded worker with a deadline per request, so that no client can hold up the others."""

from __future__ import annotations

import socket
import time
from contextlib import suppress
from typing import Any

from gunicorn.util import close_graceful  # type: ignore[import-untyped]
from gunicorn.workers.gthread import ThreadWorker  # type: ignore[import-untyped]

from app.deadline import Deadlines

__all__ = ["Worker"]

CLIENT_S = 60.0
"""Time for a client to send its request and read the response."""


class Worker(ThreadWorker):  # type: ignore[misc]
    """Closes the connection of a client that is too slow."""

    waits_s = 0.0
    """Additional time for the application to handle the request."""

    def init_process(self) -> None:
        """Set up the deadlines in the worker's own process."""
        self.deadlines = Deadlines()
        super().init_process()

    def handle(self, conn: Any) -> Any:
        """Serve one request of a connection, in a worker thread."""
        with self.deadlines.closing(conn.sock.fileno(), time.monotonic() + self.waits_s + CLIENT_S):
            stays_open = super().handle(conn)
        if not stays_open:
            _await_close(conn.sock)
        return stays_open


def _await_close(sock: socket.socket) -> None:
    """Wait up to 2 s for the client to close its end.

    gunicorn would wait in the worker's main thread, which meanwhile accepts no connection, not even a probe's.
    """
    with suppress(OSError):
        close_graceful(sock.dup())
        sock.shutdown(socket.SHUT_RD)
