"""Run SQL queries with a hard deadline, even if the server hangs."""

from __future__ import annotations

import os
import re
import select
import socket
import time
from contextlib import closing
from typing import Any
from weakref import WeakKeyDictionary

import psycopg2
import psycopg2.extensions

__all__ = ["FULL", "LISTED", "WALSENDERS", "QueryFailed", "SqlSession", "ask", "prepared", "wait"]

SESSION_TIMEOUT_S = 60.0
"""How long a login or a query may stay unanswered before its session is closed and another one is opened."""
LISTED = "regexp_count(current_setting('synchronous_standby_names'), '-[0-9]')"
"""An SQL expression for the number of instances in synchronous_standby_names."""
WALSENDERS = """(
SELECT *, (SELECT application_name FROM pg_stat_get_activity(sender.pid)) AS application_name
FROM pg_stat_get_wal_senders() AS sender) AS walsenders"""
"""A substitute for pg_stat_replication in health checks. That view joins pg_authid, so locks or a disk can block it."""
FULL = re.compile(r"too many clients already|remaining connection slots are reserved")
"""Matches the errors of a healthy server that has no free connection slot for this role."""
_PREPARED: WeakKeyDictionary[psycopg2.extensions.connection, dict[str, str]] = WeakKeyDictionary()
"""The EXECUTE statement for each prepared query, by session."""


class QueryFailed(OSError):
    """A query returned no row, because of a timeout, an error or an empty result.

    answered: the server replied, if only with an error. ended: the session failed, as opposed to a timeout. lost: an
    established session was closed, and the retry in a new session failed too.
    """

    def __init__(self, text: str, *, answered: bool = False, ended: bool = False) -> None:
        super().__init__(text)
        self.answered, self.ended, self.lost = answered, ended, False


def prepared(session: psycopg2.extensions.connection, query: str) -> str:
    """Return SQL that runs the query as a prepared statement. If that SQL fails, the caller must close the session.

    Planning a query of the system views costs several times as much as running it.
    """
    known = _PREPARED.setdefault(session, {})
    if query in known:
        return known[query]
    name = f"ha_{len(known)}"
    known[query] = f"EXECUTE {name}"
    return f"PREPARE {name} AS {query}; EXECUTE {name}"


def ask(sql: str, *, within_s: float, **dsn: Any) -> tuple[Any, ...]:
    """Run one query in a new session, and return its first row. Raises QueryFailed.

    Pass `hostaddr`, or an IP address as `host`: libpq's name lookup blocks and ignores the deadline.
    """
    with closing(SqlSession(prepares=False)) as talk:
        return talk.ask(sql, within_s=within_s, **dsn)


class SqlSession:
    """Queries one server over a session that stays open for as long as it works.

    A missed deadline does not close the session: the next query first waits for the pending login or answer. So a
    server whose logins take longer than one deadline is still reached, and a slow one gets no additional logins.
    """

    def __init__(self, *, prepares: bool = True) -> None:
        self._prepares = prepares
        self._session: psycopg2.extensions.connection | None = None
        self._cursor: psycopg2.extensions.cursor | None = None
        """psycopg2 needs the cursor of a pending query to live until the answer arrives."""
        self._dsn: dict[str, Any] = {}
        self._pending_since: float | None = None

    def close(self) -> None:
        """Close the session; the next query opens another."""
        if self._session is not None:
            self._session.close()
        self._session = self._cursor = self._pending_since = None

    def has_input_within(self, seconds: float) -> bool:
        """Wait up to `seconds` for the server to send something. Return False at once if there is no session."""
        return self._session is not None and any(select.select([self._session], [], [], seconds))

    def ask(self, sql: str, *, within_s: float, **dsn: Any) -> tuple[Any, ...]:
        """Run a query and return its first row, never the late answer to an earlier one. Raises QueryFailed."""
        deadline = time.monotonic() + within_s
        is_overdue = (
            self._pending_since is not None and time.monotonic() - self._pending_since > SESSION_TIMEOUT_S
        )
        if dsn != self._dsn or is_overdue:
            self.close()
        was_open = self._cursor is not None
        try:
            return self._row(sql, deadline, dsn)
        except QueryFailed as silence:
            # The old session may have been closed by a server that has since restarted, so retry in a new one.
            if not (was_open and silence.ended):
                raise
        try:
            return self._row(sql, deadline, dsn)
        except QueryFailed as silence:
            silence.lost = True
            raise

    def _row(self, sql: str, deadline: float, dsn: dict[str, Any]) -> tuple[Any, ...]:
        try:
            if self._session is None:
                self._dsn, self._session = dsn, psycopg2.connect(async_=True, **dsn)
            self._complete(self._session, deadline)
            self._cursor = self._session.cursor()
            self._cursor.execute(prepared(self._session, sql) if self._prepares else sql)
            self._complete(self._session, deadline)
            row: tuple[Any, ...] | None = self._cursor.fetchone()
        except psycopg2.Error as error:
            self.close()
            raise _silence(error) from error
        if row is None:
            raise QueryFailed("no row", answered=True)
        return row

    def _complete(self, session: psycopg2.extensions.connection, deadline: float) -> None:
        """Wait for the pending login or query, if there is one. Raises psycopg2.Error and QueryFailed."""
        self._pending_since = self._pending_since or time.monotonic()
        try:
            wait(session, deadline)
        except QueryFailed:
            if not _is_connected(session):
                # The kernel retransmits a SYN with growing delays, so a new attempt reaches a restarted server sooner.
                self.close()
            raise
        self._pending_since = None


def _is_connected(session: psycopg2.extensions.connection) -> bool:
    """Return whether the server's kernel has accepted the connection."""
    try:
        with socket.socket(fileno=os.dup(session.fileno())) as copy:
            copy.getpeername()
    except OSError:
        return False
    return True


def _silence(error: psycopg2.Error) -> QueryFailed:
    text = " ".join(str(error).split())
    return QueryFailed(text, answered="FATAL:" in text or error.pgcode is not None, ended=True)


def wait(connection: psycopg2.extensions.connection, deadline: float) -> None:
    """Poll until the pending operation is done. Raises QueryFailed at the deadline.

    Data that has already arrived is read even after the deadline, so that a CPU-starved agent does not blame the
    server.
    """
    while True:
        state = connection.poll()
        if state == psycopg2.extensions.POLL_OK:
            return
        reads = [connection] if state == psycopg2.extensions.POLL_READ else []
        writes = [connection] if state == psycopg2.extensions.POLL_WRITE else []
        if not any(select.select(reads, writes, [], max(0.0, deadline - time.monotonic()))):
            raise QueryFailed("no answer in time")
