"""SQL questions with a hard deadline, however the other side hangs."""

from __future__ import annotations

import re
import select
import time
from contextlib import closing
from typing import Any
from weakref import WeakKeyDictionary

import psycopg2
import psycopg2.extensions

__all__ = ["FULL", "LISTED", "Silence", "Talk", "ask", "prepared", "wait"]

RENEW_S = 5.0
"""How long a session is asked again. A new one costs a server ten times what the question does, and only a new one
shows a server that lets nobody in any more."""
LISTED = "regexp_count(current_setting('synchronous_standby_names'), '-[0-9]')"
"""The number of members that a server was started with."""
FULL = re.compile(r"too many clients already|remaining connection slots are reserved")
"""What a server says that lives and has no room for another session, not even of this role."""
_PREPARED: WeakKeyDictionary[psycopg2.extensions.connection, dict[str, str]] = WeakKeyDictionary()
"""By session and query: the statement that executes it."""


class Silence(OSError):
    """No row came back.

    answered: a server replied, if only with an error. ended: the session is over, instead of being silent.
    lost: a session that had stood was over, and no new one could be had.
    """

    def __init__(self, text: str, *, answered: bool = False, ended: bool = False) -> None:
        super().__init__(text)
        self.answered, self.ended, self.lost = answered, ended, False


def prepared(session: psycopg2.extensions.connection, query: str) -> str:
    """Return what runs the query as a prepared statement of this session, which the caller must close if that fails.

    Planning a query of the system views costs a server several times what running it does.
    """
    known = _PREPARED.setdefault(session, {})
    if query in known:
        return known[query]
    name = f"ha_{len(known)}"
    known[query] = f"EXECUTE {name}"
    return f"PREPARE {name} AS {query}; EXECUTE {name}"


def ask(sql: str, *, within_s: float, **dsn: Any) -> tuple[Any, ...]:
    """Connect, ask, and return the first row. Raises Silence.

    Give `hostaddr`, or an address as host: a name lookup is one blocking call of libpq, under no deadline.
    """
    with closing(Talk(renew_s=0)) as talk:
        return talk.ask(sql, within_s=within_s, **dsn)


class Talk:
    """Questions to one server over one session, for as long as that is answered in time and `renew_s` seconds."""

    def __init__(self, renew_s: float = RENEW_S) -> None:
        self._renew_s = renew_s
        self._session: psycopg2.extensions.connection | None = None
        self._dsn: dict[str, Any] = {}
        self._began = 0.0

    def close(self) -> None:
        """End the session; the next question begins another."""
        if self._session is not None:
            self._session.close()
        self._session = None

    @property
    def stirs(self) -> bool:
        """Whether something came that nobody asked for: nearly always the end of the session. Not while asking."""
        return self.stirs_within(0)

    def stirs_within(self, seconds: float) -> bool:
        """Wait at most so long for that; False at once without a session."""
        return self._session is not None and any(select.select([self._session], [], [], seconds))

    def ask(self, sql: str, *, within_s: float, **dsn: Any) -> tuple[Any, ...]:
        """Ask, and return the first row. Raises Silence, and then the session is over."""
        deadline = time.monotonic() + within_s
        if dsn != self._dsn:
            self.close()
        elif self._session is not None and time.monotonic() - self._began > self._renew_s:
            self._renew(self._session, deadline)
        old = self._session is not None
        try:
            return self._row(sql, deadline, dsn)
        except Silence as silence:
            self.close()
            # That an old session has ended says nothing about the server that is there now.
            if not (old and silence.ended):
                raise
        try:
            return self.ask(sql, within_s=deadline - time.monotonic(), **dsn)
        except Silence as silence:
            silence.lost = True
            raise

    def _renew(self, old: psycopg2.extensions.connection, deadline: float) -> None:
        """Begin another session; where the server has no room for one, the old one goes on. Raises Silence."""
        self._session = None
        try:
            self._begin(deadline, self._dsn)
        except psycopg2.Error as error:
            self.close()
            if not FULL.search(str(error)):
                old.close()
                raise _silence(error) from error
            self._session = old
        except Silence:
            self.close()
            old.close()
            raise
        else:
            old.close()

    def _begin(self, deadline: float, dsn: dict[str, Any]) -> None:
        """Raises psycopg2.Error and Silence."""
        self._dsn, self._began = dsn, time.monotonic()
        self._session = psycopg2.connect(async_=True, **dsn)
        wait(self._session, deadline)

    def _row(self, sql: str, deadline: float, dsn: dict[str, Any]) -> tuple[Any, ...]:
        try:
            if self._session is None:
                self._begin(deadline, dsn)
            assert self._session is not None
            cursor = self._session.cursor()
            cursor.execute(prepared(self._session, sql) if self._renew_s else sql)
            wait(self._session, deadline)
            row: tuple[Any, ...] | None = cursor.fetchone()
        except psycopg2.Error as error:
            raise _silence(error) from error
        if row is None:
            raise Silence("no row", answered=True)
        return row


def _silence(error: psycopg2.Error) -> Silence:
    text = " ".join(str(error).split())
    return Silence(text, answered="FATAL:" in text or error.pgcode is not None, ended=True)


def wait(connection: psycopg2.extensions.connection, deadline: float) -> None:
    """Poll until the pending operation is done; raises Silence at the deadline.

    What has come by then is taken: whoever had to wait for a core must not call the other side silent.
    """
    while True:
        state = connection.poll()
        if state == psycopg2.extensions.POLL_OK:
            return
        reads = [connection] if state == psycopg2.extensions.POLL_READ else []
        writes = [connection] if state == psycopg2.extensions.POLL_WRITE else []
        if not any(select.select(reads, writes, [], max(0.0, deadline - time.monotonic()))):
            raise Silence("no answer in time")
