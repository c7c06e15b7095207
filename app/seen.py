"""Track the newest WAL position that a client has seen, in a header or in cookies, for read-your-writes.

A position is a primary's epoch (its election term) and an LSN. A standby has everything up to a position if it follows
that epoch or a later one and has replayed that LSN. This holds because every acknowledged write has the same LSN on all
later timelines.
"""

from __future__ import annotations

import random
import re
from collections.abc import Iterable
from typing import Any, NamedTuple

import psycopg2
from flask import Flask, Response, g, request
from sqlalchemy import Connection
from sqlalchemy.exc import OperationalError

__all__ = ["HEADER", "POSITION", "WalPosition", "init_app", "newest", "parse", "position", "seen"]

HEADER = "Todo-Seen"
COOKIES = [f"seen{number}" for number in range(8)]
"""The first cookie is for reads, and each write sets one of the others at random.

Responses may reach a browser out of order. With several cookies, an older position rarely overwrites a newer one.
"""
KEPT_S = 3600
"""Lifetime of the cookies. A standby that lags by more than this is not used for reads."""


POSITION = """
SELECT coalesce(nullif(current_setting('kube_flask.epoch', true), ''), '0'),
       CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END - '0/0'
"""


class WalPosition(NamedTuple):
    """An epoch and an LSN as a number."""

    epoch: int
    lsn: int

    def __str__(self) -> str:
        return f"{self.epoch}-{self.lsn:X}"

    def includes(self, other: WalPosition) -> bool:
        """Return whether a server at this position has everything up to `other`."""
        return self.epoch >= other.epoch and self.lsn >= other.lsn


def parse(text: str) -> WalPosition | None:
    """Parse a position from a header or cookie. Return None if it is malformed."""
    match = re.fullmatch(r"([0-9]{1,19})-([0-9A-F]{1,16})", text, re.ASCII)
    return WalPosition(int(match[1]), int(match[2], 16)) if match else None


def newest(texts: Iterable[str]) -> WalPosition | None:
    """Return the lowest position that includes all valid ones, or None if there is none."""
    positions = [seen for text in texts if (seen := parse(text))]
    return (
        WalPosition(max(one.epoch for one in positions), max(one.lsn for one in positions))
        if positions
        else None
    )


def position(connection: Connection) -> WalPosition:
    """Query the server's current position, outside a transaction. Raises SQLAlchemyError."""
    try:
        # Use the driver directly: going through SQLAlchemy would double the cost of this query.
        server: Any = connection.connection.dbapi_connection
        with server.cursor() as cursor:
            cursor.execute(POSITION)
            return seen(cursor.fetchone())
    except psycopg2.Error as error:
        connection.invalidate()
        raise OperationalError(POSITION, None, error, connection_invalidated=True) from error


def seen(row: Any) -> WalPosition:
    """Convert a result row of the POSITION query."""
    epoch, lsn = row
    return WalPosition(int(epoch), int(lsn))


def init_app(app: Flask) -> None:
    """Read the position from each request, and send the new one with each response."""

    @app.before_request
    def _read() -> None:
        header = request.headers.get(HEADER)
        g.uses_header = header is not None
        texts = [header] if header is not None else [request.cookies.get(name, "") for name in COOKIES]
        g.seen, g.wrote = newest(texts), False

    @app.after_request
    def _send(response: Response) -> Response:
        now: Any = g.get("now")
        if now is not None:
            response.headers[HEADER] = str(now)
        if now is not None and not g.uses_header:
            name = random.choice(COOKIES[1:]) if g.wrote else COOKIES[0]
            response.set_cookie(name, str(now), max_age=KEPT_S, httponly=True, samesite="Lax")
        return response
