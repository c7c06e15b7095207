"""A client-side deadline for each statement of a blocking psycopg2 session.

The kernel of a frozen backend still acknowledges TCP packets, so neither keepalives nor statement_timeout end the wait.
"""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

import psycopg2
import psycopg2.extensions

__all__ = ["GRACE_S", "cursor_with_deadline", "interruptible"]

GRACE_S = 1.0
"""The client-side deadline is this much longer than statement_timeout.

A backend that is not frozen then reports its own timeout first, and the session stays open.
"""


def cursor_with_deadline(seconds: float) -> type[psycopg2.extensions.cursor]:
    """Return a cursor_factory whose `execute` closes the session and raises OperationalError after `seconds`."""

    class DeadlineCursor(psycopg2.extensions.cursor):
        def execute(self, query: Any, vars: Any = None) -> None:
            with _deadline(self.connection, seconds):
                super().execute(query, vars)

    return DeadlineCursor


@contextmanager
def interruptible(session: psycopg2.extensions.connection) -> Iterator[Callable[[], None]]:
    """Yield a function with which another thread closes the connection, so that a waiting statement fails."""
    # Use a duplicate: libpq closes its descriptor on an error, and another thread could then reuse the number.
    with socket.socket(fileno=os.dup(session.fileno())) as duplicate:

        def interrupt() -> None:
            with suppress(OSError):
                duplicate.shutdown(socket.SHUT_RDWR)

        yield interrupt


@contextmanager
def _deadline(session: psycopg2.extensions.connection, seconds: float) -> Iterator[None]:
    expired = threading.Event()
    with interruptible(session) as interrupt:

        def expire() -> None:
            expired.set()
            interrupt()

        timer = threading.Timer(seconds, expire)
        timer.daemon = True
        timer.start()
        try:
            yield
        except psycopg2.Error as error:
            if not expired.is_set():
                raise
            session.close()
            raise psycopg2.OperationalError(f"the server did not answer within {seconds:g} s") from error
        finally:
            timer.cancel()
            timer.join()
