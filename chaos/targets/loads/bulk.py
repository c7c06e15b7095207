"""Bulk loads: an import, an index build and VACUUM FULL, which run while the faults last and must succeed.

The ledger is the table into which the test clients insert unique values.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from threading import Event
from typing import Any

import psycopg2
from psycopg2.extensions import connection

from kube_flask.chaos.clients.ledger import REPLAYED, WRITTEN, one_line_error
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import BULK, Decision, Operation, Outcome
from kube_flask.chaos.observers.recorder import explain, settle
from kube_flask.chaos.target import TargetError, wait_until
from kube_flask.chaos.targets.loads.in_flight import CONNECT, INSERT, TABLE, Superuser

ROWS_PER_MB = 3456
"""The table's rows per megabyte: 27 rows of 288 bytes fit into an 8 kB page."""
STATEMENTS = {
    # generate_series in FROM would first write all its rows to a temporary file.
    "import": f"CREATE TABLE {TABLE} AS SELECT n, repeat(md5(n::text), 8) AS t"
    " FROM (SELECT generate_series(1, {rows}) AS n) numbers",
    "index": f"CREATE INDEX ON {TABLE} (n)",
    "vacuum-full": f"VACUUM FULL {TABLE}",
}
BULK_LOADS: Mapping[str, tuple[tuple[str, ...], tuple[str, ...]]] = {
    "bulk-import": ((), ("import",)),
    "index-build": (("import",), ("index",)),
    "vacuum-full": (("import", "index"), ("vacuum-full",)),
    "import-index-vacuum": ((), ("import", "index", "vacuum-full")),
}
"""The statements that run before the first fault, and those that run during the faults."""
LEAST_S, S_PER_MB = 300.0, 1.0
"""A statement times out after LEAST_S plus S_PER_MB for each megabyte of the table."""
POLL_S = 0.25


class _Stopped(Exception):
    """The run is being interrupted."""


@dataclass(frozen=True)
class BulkLoad:
    """Runs the statements in one session. `keywords` are an ordinary role's libpq parameters. `admin` cleans up."""

    admin: Superuser
    keywords: Mapping[str, Any]
    size_mb: int

    def run(self, names: tuple[str, ...], stop: Event) -> str:
        """Run and record the statements up to the first failure; return its error, or an empty string."""
        if not names:
            return ""
        name, value, began = names[0], self.admin.value(), time.monotonic()
        keywords: dict[str, Any] = {**self.keywords, **CONNECT}
        try:
            with closing(psycopg2.connect(**keywords, async_=1)) as conn:
                _wait(conn, DEADLINES.served, stop)
                self._execute(conn, stop, "SET statement_timeout = 0")
                for name in names:
                    self._execute(conn, stop, STATEMENTS[name].format(rows=self.size_mb * ROWS_PER_MB))
                    # Insert a ledger row too, because the checkers expect one for every acknowledged operation.
                    self._execute(conn, stop, INSERT, value)
                    self._record(name, value, began, "ok")
                    value, began = self.admin.value(), time.monotonic()
        except (psycopg2.Error, TimeoutError, _Stopped) as error:
            why = "interrupted" if isinstance(error, _Stopped) else explain(error)
            self._record(name, value, began, "unknown", why)
            return why
        return ""

    def _execute(self, conn: connection, stop: Event, statement: str, *values: str) -> None:
        cursor = conn.cursor()
        cursor.execute(statement, values or None)
        try:
            _wait(conn, LEAST_S + S_PER_MB * self.size_mb, stop)
        except TimeoutError, _Stopped:
            # The server would otherwise finish the statement for a client that has gone.
            with suppress(psycopg2.Error):
                conn.cancel()
            raise

    def _record(self, name: str, value: str, began: float, outcome: Outcome, error: str = "") -> None:
        self.admin.history.append(
            Operation(BULK + name, value, began, began, time.monotonic(), outcome, error)
        )


def _wait(conn: connection, within_s: float, stop: Event) -> None:
    """Wait for the connection's answer. Raises psycopg2.Error, TimeoutError, _Stopped."""
    deadline = time.monotonic() + within_s
    while not stop.is_set():
        try:
            return settle(conn, time.monotonic() + POLL_S)
        except TimeoutError:
            if time.monotonic() > deadline:
                raise
    raise _Stopped


@contextmanager
def bulk_load(load: BulkLoad) -> Iterator[Callable[[Event], object]]:
    """Prepare the load and yield the function that runs it; drop its table afterwards. Raises TargetError."""
    admin = load.admin
    before, during = BULK_LOADS[admin.kind]
    try:
        admin.clean()
    except psycopg2.Error as error:
        raise TargetError(f"The load {admin.kind} cannot start: {one_line_error(error)}.") from error
    try:
        if why := load.run(before, Event()):
            raise TargetError(f"The load {admin.kind} cannot start: {why}.")
        yield partial(load.run, during)
        _wait_for_replay(admin)
    finally:
        try:
            admin.clean()
        except psycopg2.Error as error:
            admin.history.append(Decision(f"load {admin.kind}", time.monotonic(), one_line_error(error)))


def _wait_for_replay(admin: Superuser) -> None:
    """Let the standbys replay their backlog: rows that a standby lacks at the end of the run count as lost."""
    with suppress(psycopg2.Error):  # the health checker reports an instance that is down
        [(written,)] = admin.query(WRITTEN)
        wait_until(
            lambda: all(admin.query(REPLAYED, str(written), member=member) for member in admin.members),
            DEADLINES.healthy,
            every_s=1.0,
        )
