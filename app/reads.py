"""Read-your-writes routing: read from a standby that has everything the client has seen, else from the primary."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Any, cast

from flask import Flask, current_app, g
from sqlalchemy import Connection, Engine
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.orm import Session

from app import metrics
from app.db import KNOWN
from app.retry import run
from app.seen import WalPosition, position

__all__ = ["Standbys", "init_app", "read"]

ANSWER_S = 0.5
"""Timeout for a read on a standby. After it, the primary serves the read."""
BACKOFF_S = 1.0
"""After a standby has failed to answer, all reads go to the primary for this long."""


class Standbys:
    """Reads from the standbys through pgpool's read port."""

    def __init__(self, engine: Engine, *, stale: bool) -> None:
        self.engine, self._stale = engine, stale
        self._skip_until = 0.0
        self._lock = threading.Lock()

    def read[Result](
        self, seen: WalPosition, work: Callable[[Session], Result]
    ) -> tuple[Result, WalPosition] | None:
        """Run `work` on a standby and return its result and WAL position, or None if the standby is behind or down."""
        if time.monotonic() < self._skip_until:
            return None
        deadlines = current_app.extensions["deadlines"]
        try:
            with self.engine.connect() as connection:
                descriptor = cast("Any", connection.connection.dbapi_connection).fileno()
                with deadlines.closing(descriptor, time.monotonic() + ANSWER_S):
                    return self._read_if_current(connection, seen, work)
        except SQLAlchemyError:
            with self._lock:
                self._skip_until = time.monotonic() + BACKOFF_S
            return None

    def _read_if_current[Result](
        self, connection: Connection, seen: WalPosition, work: Callable[[Session], Result]
    ) -> tuple[Result, WalPosition] | None:
        # A connection stays with one standby, whose WAL position only advances. If the position cached on the
        # connection is already new enough, the standby need not be queried for it.
        known: WalPosition | None = connection.info.get(KNOWN)
        if known is None or not known.includes(seen):
            known = connection.info[KNOWN] = position(connection)
            if not (self._stale or known.includes(seen)):
                return None
        with current_app.extensions["db"](bind=connection) as session:
            result = work(session)
        # Query the position again, because the read may have returned rows that the standby replayed after the last
        # check.
        connection.info[KNOWN] = position(connection)
        return result, connection.info[KNOWN]


def init_app(app: Flask, engine: Engine | None, *, stale: bool) -> None:
    """Read from the standbys through `engine`, or only from the primary if it is None.

    With `stale`, a client may be shown older data than it has already seen.
    """
    app.extensions["standbys"] = Standbys(engine, stale=stale) if engine else None


def read[Result](work: Callable[[Session], Result]) -> Result:
    """Run a read for this request. Raises SQLAlchemyError at the request's deadline.

    A client without a recorded position reads from the primary, because it may have learned of a write in another way.
    """
    standbys: Standbys | None = current_app.extensions["standbys"]
    if standbys and g.seen:
        if found := standbys.read(g.seen, work):
            result, g.now = found
            metrics.count("reads", "standby")
            return result
        metrics.count("reads", "primary, as no standby had it")
    return run(work)
