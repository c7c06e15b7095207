"""PostgreSQL access for the workloads: endpoints, logins, asynchronous connections and a session pool."""

from __future__ import annotations

import asyncio
import ipaddress
import select
import time
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, cast

import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ, connection, cursor

from kube_flask.chaos.clients.generator import wait_for_fd

NAME = "kube-flask-chaos"
RECONNECT_DELAY_S = 0.2
"""The shortest delay after a failed connection. Sessions open one at a time, not to flood a recovering server."""
CLOSED = "server closed the connection unexpectedly"
"""libpq's error for a connection that was accepted and then closed without a response."""


@dataclass(frozen=True)
class Endpoint:
    """The address of a PostgreSQL server or a pooler.

    `host` is an IP address or the directory of a Unix socket. Host names are resolved beforehand, because DNS may fail
    during a fault. `name` is the host name that the server's certificate is verified against.
    """

    host: str
    port: int
    name: str = ""

    def __post_init__(self) -> None:
        if not self.host.startswith("/"):
            ipaddress.ip_address(self.host)


@dataclass(frozen=True)
class Login:
    """Credentials and database for a connection. `application_name` also selects pgpool's route (todo-rw, todo-ro).

    `options` are additional libpq keywords, such as sslmode.
    """

    user: str
    password: str = field(repr=False)
    database: str
    application_name: str = NAME
    options: Mapping[str, str] = field(default_factory=dict)


def parameters(endpoints: Sequence[Endpoint], login: Login) -> dict[str, Any]:
    """Return libpq's connection keywords. Given several endpoints, libpq tries them in order until one is writable.

    A `target_session_attrs` in the login's options overrides this.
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


def open_connection(endpoints: Sequence[Endpoint], login: Login, **more: Any) -> connection:
    """Open a blocking connection to the first suitable endpoint. `more` are libpq keywords. Raises psycopg2.Error.

    A port that Docker publishes accepts a connection even if its server is down, and then closes it. libpq tries no
    further host after that, so this function then tries the endpoints one by one.
    """
    keywords = parameters(endpoints, login) | more
    try:
        return cast(connection, psycopg2.connect(**keywords))
    except psycopg2.OperationalError as error:
        if len(endpoints) == 1 or CLOSED not in str(error):
            raise
        for endpoint in endpoints:
            place = {key: parameters([endpoint], login)[key] for key in ("host", "hostaddr", "port")}
            with suppress(psycopg2.OperationalError):
                return cast(connection, psycopg2.connect(**keywords | place))
        raise


class Servers:
    """The endpoints of one client, in the order in which it tries them.

    The server that last accepted a connection is tried first, as in drivers that cache host status (pgjdbc with
    targetServerType=primary). With a random order, a client that makes few attempts could hit a dead standby several
    times in a row.

    A server that timed out or rejected the login is tried last. A former primary rejects logins until it follows the
    new primary. libpq tries no further host after a rejected login, whereas those drivers do.
    """

    def __init__(self, endpoints: Sequence[Endpoint], login: Login) -> None:
        self._order, self._login = tuple(endpoints), login

    async def connect(self, deadline: float) -> connection:
        """Open a connection. Raises psycopg2.Error, or TimeoutError at the deadline, after closing the socket."""
        conn: connection = psycopg2.connect(**parameters(self._order, self._login), async_=1)
        try:
            await wait_for_result(conn, deadline)
        except BaseException as error:
            if isinstance(error, TimeoutError | psycopg2.Error):
                self._reorder(conn, last=True)
            conn.close()
            raise
        self._reorder(conn, last=False)
        return conn

    def _reorder(self, conn: connection, last: bool) -> None:
        """Move the endpoint that libpq tried last (PQhost) to the front or the back of the order."""
        tried = conn.info.host, conn.info.port
        self._order = tuple(
            sorted(self._order, key=lambda end: ((end.name or end.host, end.port) == tried) == last)
        )


async def execute(cur: cursor, deadline: float, statement: str, *values: object) -> None:
    """Run one statement; fetch its rows from `cur`. Raises psycopg2.Error, or TimeoutError at the deadline."""
    cur.execute(statement, values or None)
    await wait_for_result(cur.connection, deadline)


async def wait_for_result(conn: connection, deadline: float) -> None:
    """Wait for the pending operation to finish. Raises psycopg2.Error, or TimeoutError at the deadline."""
    # libpq may switch sockets while it connects, so fileno() is called on every iteration.
    while (state := conn.poll()) != POLL_OK:
        await wait_for_fd(conn.fileno(), "read" if state == POLL_READ else "write", deadline)


@dataclass
class Session:
    """A named connection. `conn` is None until it is opened."""

    name: str
    conn: connection | None = None


class SessionPool:
    """A pool that keeps `number` connections open. Use it only from the generator's thread.

    It retries no more often than its workload's `rate`: each attempt costs a TLS login on up to three instances, so
    the retries of a light workload would otherwise prolong the outage that it measures.
    """

    def __init__(self, name: str, number: int, servers: Servers, timeout_s: float, rate: float) -> None:
        self._number, self._servers, self._timeout_s = number, servers, timeout_s
        self._retry_s = max(RECONNECT_DELAY_S, 1 / rate)
        self._name, self._created = name, 0
        self._idle: deque[Session] = deque()
        self._in_use = 0
        self._filling = False

    def take(self) -> Session:
        """Return the session that has been idle longest, or a new, unconnected one if none is idle."""
        self._in_use += 1
        while self._idle:
            session = self._idle.popleft()
            if session.conn is not None and alive(session.conn):
                return session
            _close(session)
        return self._new_session()

    def release(self, session: Session) -> None:
        """Return a session to the pool. It is dropped if it is closed or the pool is full."""
        self._in_use -= 1
        usable = session.conn is not None and not session.conn.closed
        if usable and len(self._idle) + self._in_use < self._number:
            self._idle.append(session)
        else:
            _close(session)

    async def fill(self) -> None:
        """Open the missing connections, unless another call is already doing so."""
        if self._filling:
            return
        self._filling = True
        try:
            while len(self._idle) + self._in_use < self._number:
                try:
                    conn = await self._servers.connect(time.monotonic() + self._timeout_s)
                except (psycopg2.Error, TimeoutError):
                    await asyncio.sleep(self._retry_s)
                else:
                    self._idle.append(self._new_session(conn))
        finally:
            self._filling = False

    def _new_session(self, conn: connection | None = None) -> Session:
        session = Session(f"{self._name}-{self._created}", conn)
        self._created += 1
        return session

    def close(self) -> None:
        """Close all idle connections."""
        while self._idle:
            _close(self._idle.popleft())


def alive(conn: connection) -> bool:
    """Return whether an idle connection is still open. A socket that the server closed stays readable forever.

    Without this check, every session that a fault broke would cause one more failed attempt.
    """
    try:
        for _ in range(2):
            # select() cannot handle file descriptors of 1024 and above.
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
