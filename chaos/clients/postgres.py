"""PostgreSQL as an attempt sees it: asynchronous connections, kept sessions, and what an error means for a write."""

from __future__ import annotations

import asyncio
import ipaddress
import select
import time
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ, connection, cursor

from chaos.clients.generator import ready

NAME = "kube-flask-chaos"
PAUSE_S = 0.2
"""Between two tries to open a session; one after the other, so that a server that comes back is not stormed."""


@dataclass(frozen=True)
class Endpoint:
    """Where a PostgreSQL (or a pooler) listens.

    `host` is a numeric address, or the folder of a Unix socket: a name may not resolve while something is broken,
    so it is resolved before an endpoint is made. `name` is what a server's certificate is checked against.
    """

    host: str
    port: int
    name: str = ""

    def __post_init__(self) -> None:
        if not self.host.startswith("/"):
            ipaddress.ip_address(self.host)


@dataclass(frozen=True)
class Login:
    """As whom to connect. `application_name` also chooses pgpool's route (todo-rw, todo-ro).

    `options` are further libpq keywords, such as sslmode.
    """

    user: str
    password: str = field(repr=False)
    database: str
    application_name: str = NAME
    options: Mapping[str, str] = field(default_factory=dict)


def parameters(endpoints: Sequence[Endpoint], login: Login) -> dict[str, Any]:
    """Return the keywords for libpq: of several endpoints it tries each, in this order, until one is writable.

    The login's own `target_session_attrs` goes before that.
    """
    return {
        "target_session_attrs": "read-write" if len(endpoints) > 1 else "any",
        **login.options,
        "host": ",".join(end.name or end.host for end in endpoints),
        "hostaddr": ",".join("" if end.host.startswith("/") else end.host for end in endpoints),
        "port": ",".join(str(end.port) for end in endpoints),
        "user": login.user,
        "password": login.password,
        "dbname": login.database,
        "application_name": login.application_name,
    }


class Servers:
    """The endpoints of one client, in the order in which it asks them.

    The server that let it write last comes first, as with drivers that know their servers (pgjdbc with
    targetServerType=primary): in a random order a client with few attempts may find a dead standby several times in a
    row. The one that timed out or refused comes last: libpq asks no other after one that refuses a login, as a former
    primary does until it follows the new one, and those drivers go on.
    """

    def __init__(self, endpoints: Sequence[Endpoint], login: Login) -> None:
        self._order, self._login = tuple(endpoints), login

    async def connect(self, deadline: float) -> connection:
        """Open a connection. Raises psycopg2.Error, and TimeoutError at the deadline; it is closed then."""
        conn: connection = psycopg2.connect(**parameters(self._order, self._login), async_=1)
        try:
            await _settle(conn, deadline)
        except BaseException as error:
            if isinstance(error, TimeoutError | psycopg2.Error):
                self._put(conn, last=True)
            conn.close()
            raise
        self._put(conn, last=False)
        return conn

    def _put(self, conn: connection, last: bool) -> None:
        """Put the one that let it in, or was being asked to (libpq, PQhost), at an end of the order."""
        asked = conn.info.host, conn.info.port
        self._order = tuple(
            sorted(self._order, key=lambda end: ((end.name or end.host, end.port) == asked) == last)
        )


async def execute(cur: cursor, deadline: float, statement: str, *values: object) -> None:
    """Run one statement; its rows are the cursor's. Raises psycopg2.Error, and TimeoutError at the deadline."""
    cur.execute(statement, values or None)
    await _settle(cur.connection, deadline)


async def _settle(conn: connection, deadline: float) -> None:
    # libpq may change its socket while it connects, so it is asked for each time.
    while (state := conn.poll()) != POLL_OK:
        await ready(conn.fileno(), "read" if state == POLL_READ else "write", deadline)


@dataclass
class Session:
    """One connection by its name; `conn` is None while it has yet to be opened."""

    name: str
    conn: connection | None = None


class Sessions:
    """Keeps `number` connections open; belongs to the generator's thread."""

    def __init__(self, name: str, number: int, servers: Servers, timeout_s: float) -> None:
        self._number, self._servers, self._timeout_s = number, servers, timeout_s
        self._name, self._made = name, 0
        self._idle: deque[Session] = deque()
        self._in_use = 0
        self._filling = False

    def take(self) -> Session:
        """Return the session that has rested longest, or a new one without a connection when none is open."""
        self._in_use += 1
        while self._idle:
            session = self._idle.popleft()
            if session.conn is not None and alive(session.conn):
                return session
            _close(session)
        return self._named()

    def give_back(self, session: Session) -> None:
        """Take a session back; one that is closed, or one too many, is dropped."""
        self._in_use -= 1
        usable = session.conn is not None and not session.conn.closed
        if usable and len(self._idle) + self._in_use < self._number:
            self._idle.append(session)
        else:
            _close(session)

    async def fill(self) -> None:
        """Open what is missing, unless that is under way."""
        if self._filling:
            return
        self._filling = True
        try:
            while len(self._idle) + self._in_use < self._number:
                try:
                    conn = await self._servers.connect(time.monotonic() + self._timeout_s)
                except (psycopg2.Error, TimeoutError):
                    await asyncio.sleep(PAUSE_S)
                else:
                    self._idle.append(self._named(conn))
        finally:
            self._filling = False

    def _named(self, conn: connection | None = None) -> Session:
        session = Session(f"{self._name}-{self._made}", conn)
        self._made += 1
        return session

    def close(self) -> None:
        """Close what is open."""
        while self._idle:
            _close(self._idle.popleft())


def alive(conn: connection) -> bool:
    """Tell whether a resting connection still stands: one that the server closed stays readable for ever.

    Without this look every session that one fault broke would cost an attempt of its own.
    """
    try:
        for _ in range(2):
            # Not select(): it refuses descriptors from 1024 on.
            poller = select.poll()
            poller.register(conn.fileno(), select.POLLIN)
            if not poller.poll(0):
                return True
            conn.poll()
    except psycopg2.Error:
        pass
    return False


def _close(session: Session) -> None:
    if session.conn is not None:
        session.conn.close()
