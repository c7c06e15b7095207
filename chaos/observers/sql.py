"""Observers that poll over SQL, five times a second: each instance's state, and each pgpool's view of the instances.

Each server is polled in its own thread, so that an unresponsive one does not delay the others.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

import psycopg2
from psycopg2.extensions import cursor

from kube_flask.chaos.clients.postgres import Endpoint, Login, parameters
from kube_flask.chaos.events import PoolView, Sample
from kube_flask.chaos.history import History
from kube_flask.chaos.observers import recorder

EVERY_S = 0.2
REFRESH_S = 1.0
ABANDON_S = 10.0
"""A connection is replaced when its login or query has taken this long."""
POOL_STATUS_QUERY = "SHOW POOL_HEALTH_CHECK_STATS"
"""Reads each backend's status and role from pgpool's shared memory (0.4 ms).

SHOW POOL_NODES has the same information, but queries every server each time (15 ms, three new sessions) and hangs while
any of them is frozen.
"""
_HOST, _STATUS, _ROLE = 1, 3, 4


class QueryFailed(Exception):
    """A query failed or timed out. The message gives a short reason."""


class Line(recorder.Line):
    """A connection to one server that is reopened after an error. Use it from one thread at a time.

    A timeout leaves the login or query running, and the next query waits for it and discards its result. A new login
    after each timeout would take the CPU that a slow server needs to recover.
    """

    def __init__(self, endpoint: Endpoint, login: Login, within_s: float = 1.0) -> None:
        """`within_s` is the timeout of each query, including the time to connect."""
        # If packets are lost, the kernel closes the connection just before the timeout. A slow server loses none.
        tcp = {"tcp_user_timeout": round(within_s * 900), "keepalives_idle": 1, "keepalives_interval": 1}
        super().__init__(parameters([endpoint], login) | tcp)
        self._within_s = within_s
        self._abandon_at = 0.0
        # psycopg2 fails a running query if its cursor is garbage-collected.
        self._cursor: cursor | None = None

    def query(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        """Run a query and return its rows. Raises QueryFailed after an error or a timeout."""
        deadline = time.monotonic() + self._within_s
        try:
            if self._conn is None:
                self._abandon_at = time.monotonic() + ABANDON_S
                self._conn = psycopg2.connect(**self._keywords, async_=1)
            recorder.settle(self._conn, deadline)
            self._abandon_at, self._cursor = time.monotonic() + ABANDON_S, self._conn.cursor()
            recorder.run(self._cursor, deadline, statement, *values)
            return self._cursor.fetchall()
        except TimeoutError:
            if time.monotonic() >= self._abandon_at:
                self.close()
            raise QueryFailed(f"no answer in {self._within_s:g} s") from None
        except psycopg2.Error as error:
            self.close()
            # The first line of libpq's message is the reason; the rest is advice.
            raise QueryFailed(next(iter(str(error).strip().splitlines()), type(error).__name__)) from error

    def __enter__(self) -> Line:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def sample(member: str, line: Line) -> Sample:
    """Query one server's state."""
    at = time.monotonic()
    try:
        [row] = line.query(recorder.STATE)
    except QueryFailed as error:
        return Sample(member, at, time.monotonic() - at, "silent", error=str(error))
    state = dict(zip(recorder.STATE_FIELDS, row, strict=True))
    return Sample(member, at, time.monotonic() - at, **state)


def view_of(pod: str, at: float, rows: Iterable[tuple[Any, ...]]) -> PoolView:
    """Build a PoolView from pgpool's rows. A backend is named after the first label of its host name."""
    backends = {str(row[_HOST]).split(".", 1)[0]: row for row in rows}
    status = {member: str(row[_STATUS]) for member, row in backends.items()}
    return PoolView(pod, at, status, {member: str(row[_ROLE]) for member, row in backends.items()})


def query_pool_view(pod: str, line: Line) -> PoolView:
    """Query one pooler pod's view of the instances."""
    at = time.monotonic()
    try:
        return view_of(pod, at, line.query(POOL_STATUS_QUERY))
    except QueryFailed as error:
        return PoolView(pod, at, error=str(error))


@dataclass(frozen=True)
class SqlPoller:
    """An observer that polls a changing set of servers: new servers are added, and removed ones are dropped."""

    name: str
    query: Callable[[str, Line], Sample | PoolView]
    connections: Callable[[], Mapping[str, Line]]
    """Returns a new connection for each current server, by name. Called once a second."""
    every_s: float = EVERY_S
    keeps_sessions: bool = True
    """If False, every query uses a new connection.

    A server that waits for open sessions before it shuts down would otherwise be down for longer because of the
    observer.
    """

    def observe(self, history: History, stop: threading.Event) -> None:
        """Poll until `stop` is set."""
        watched: dict[str, tuple[threading.Event, threading.Thread]] = {}
        while not stop.is_set():
            lines = self.connections()
            for name in set(watched) - set(lines):
                watched.pop(name)[0].set()
            for name in set(lines) - set(watched):
                what = (name, lines[name], history, end := threading.Event())
                watched[name] = end, threading.Thread(target=self._watch, args=what, daemon=True)
                watched[name][1].start()
            stop.wait(REFRESH_S)
        for end, _ in watched.values():
            end.set()
        for _, thread in watched.values():
            thread.join()

    def _watch(self, name: str, line: Line, history: History, end: threading.Event) -> None:
        with line:
            while not end.is_set():
                began = time.monotonic()
                history.append(self.query(name, line))
                if not self.keeps_sessions:
                    line.close()
                end.wait(max(0.0, began + self.every_s - time.monotonic()))


def pool_views(connections: Callable[[], Mapping[str, Line]]) -> SqlPoller:
    """Return an observer that polls all pooler pods."""
    return SqlPoller("pools", query_pool_view, connections)


def node_samples(
    members: Mapping[str, Endpoint], login: Login, every_s: float = EVERY_S, *, keeps_sessions: bool = True
) -> SqlPoller:
    """Return an observer that polls the PostgreSQL instances."""
    lines = {member: Line(endpoint, login) for member, endpoint in members.items()}
    return SqlPoller("node samples", sample, lambda: lines, every_s, keeps_sessions)
