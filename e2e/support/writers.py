"""Long-lived sessions that write rows periodically and record each outcome. Failed writes are never retried."""

from __future__ import annotations

import math
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from itertools import count, cycle
from typing import Any

import psycopg2
from psycopg2.extensions import connection

from e2e.support.platform import log_in, primary, query, wait_healthy
from e2e.support.waiting import eventually
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

__all__ = ["EVERY_S", "INSERT", "Attempt", "Writers", "p95", "write"]

NAME = "pooled-writer"
TABLE = "pooled_rows"
INSERT = f"INSERT INTO {TABLE} VALUES (%s)"
EVERY_S = 5.0
"""Interval between a session's writes. 200 sessions then write 40 rows per second, which two cores can sustain."""
AT_COMMIT = "at COMMIT"


@dataclass(frozen=True)
class Attempt:
    """One write transaction. Times are `time.monotonic()` values."""

    session: str
    row: str
    began: float
    ended: float
    error: str = ""

    @property
    def waited(self) -> float:
        """The latency that the client saw, in seconds."""
        return self.ended - self.began

    @property
    def is_unknown(self) -> bool:
        """Whether COMMIT failed, so that the client cannot know if the row was stored."""
        return AT_COMMIT in self.error


def p95(values: Iterable[float]) -> float:
    """Return the 95th percentile (nearest rank)."""
    ordered = sorted(values)
    return ordered[math.ceil(0.95 * len(ordered)) - 1]


def write(session: connection, row: str) -> None:
    """Write a row with separate BEGIN, INSERT and COMMIT messages, as frameworks do. Raises psycopg2.Error."""
    with session.cursor() as cursor:
        cursor.execute("BEGIN")
        cursor.execute(INSERT, (row,))
        try:
            cursor.execute("COMMIT")
        except psycopg2.Error as error:
            raise psycopg2.OperationalError(f"{AT_COMMIT}: {error}") from error


class Writers(ExitStack):
    """Context manager that creates a table, runs writers against it, and stops them and drops the table on exit."""

    def __init__(self, target: KindTarget) -> None:
        super().__init__()
        self._target = target
        self._attempts: list[Attempt] = []
        self._threads: list[threading.Thread] = []
        self._stopping = threading.Event()
        self._writing: set[str] = set()
        """The sessions that have not been stopped by an error."""

    def __enter__(self) -> Writers:
        self._query(f"DROP TABLE IF EXISTS {TABLE}; CREATE TABLE {TABLE} (name text PRIMARY KEY)")
        self.callback(self._query, f"DROP TABLE {TABLE}")
        self.callback(wait_healthy, self._target)
        return self

    def __exit__(self, *why: Any) -> None:
        # Stop the threads before their connections are closed.
        self._stopping.set()
        deadline = time.monotonic() + DEADLINES.cut_off
        for thread in self._threads:
            thread.join(max(0.0, deadline - time.monotonic()))
        super().__exit__(*why)

    def _query(self, statement: str) -> list[tuple[object, ...]]:
        target = self._target
        return query(target, target.access.clients.of(primary(target).name), NAME, statement)

    def session(self, endpoint: Endpoint) -> connection:
        """Open a connection that is closed on exit. Raises psycopg2.Error."""
        return self.enter_context(closing(log_in(self._target, endpoint, NAME)))

    def sessions(self, name: str, endpoints: Iterable[Endpoint], many: int, every_s: float = EVERY_S) -> None:
        """Start `many` psycopg2 writers, spread over the endpoints. They never reconnect."""
        opened = [self.session(endpoint) for endpoint, _ in zip(cycle(endpoints), range(many))]
        self.start(name, [partial(write, session) for session in opened], every_s)

    def logins(self, endpoints: Iterable[Endpoint]) -> None:
        """Start a writer that opens a new connection every second for one row, cycling through the endpoints."""
        turns = cycle(endpoints)

        def once(row: str) -> None:
            # During a failover, a login waits for the new primary, just as a transaction does.
            session = log_in(self._target, next(turns), NAME, connect_timeout=int(DEADLINES.promoted))
            with closing(session):
                write(session, row)

        self.start("login", [once], 1.0, continue_on_error=True)

    def start(
        self,
        name: str,
        writes: Sequence[Callable[[str], None]],
        every_s: float,
        *,
        continue_on_error: bool = False,
    ) -> None:
        """Call each function in its own thread with a new row every `every_s`, staggered evenly.

        A thread stops at its first error unless `continue_on_error` is set.
        """
        for number, one in enumerate(writes):
            session, first = f"{name}/{number}", time.monotonic() + every_s * number / len(writes)
            self._writing.add(session)
            thread = threading.Thread(
                target=self._work, args=(session, one, first, every_s, continue_on_error)
            )
            thread.daemon = True
            thread.start()
            self._threads.append(thread)

    def _work(
        self, session: str, one: Callable[[str], None], first: float, every_s: float, continue_on_error: bool
    ) -> None:
        for number in count():
            # Keep a fixed schedule regardless of latency. Otherwise all sessions would write at once after a stall.
            if self._stopping.wait((first - time.monotonic()) % every_s):
                return
            row, began, messages = f"{session}/{number}", time.monotonic(), ""
            try:
                one(row)
            except Exception as error:  # noqa: BLE001  The tests examine every error that a client raises.
                messages = repr(error)
            self._attempts.append(Attempt(session, row, began, time.monotonic(), messages))
            if messages and not continue_on_error:
                self._writing.discard(session)
                return

    def follow(
        self, name: str, many: int, program: subprocess.Popen[str], *, continue_on_error: bool = False
    ) -> None:
        """Record the `row=NAME/SESSION/NUMBER SECONDS [ERROR]` lines of an external program with `many` sessions."""
        self._writing.update(f"{name}/{number}" for number in range(many))

        def read() -> None:
            messages = []
            for line in program.stdout or ():
                if not line.startswith("row="):
                    messages.append(line)
                    continue
                row, seconds, *error = line.removeprefix("row=").strip().split(" ", 2)
                session, now = row.rpartition("/")[0], time.monotonic()
                self._attempts.append(Attempt(session, row, now - float(seconds), now, "".join(error)))
                if error and not continue_on_error:
                    self._writing.discard(session)
            if not self._stopping.is_set():
                now = time.monotonic()
                self._attempts.append(Attempt(name, "", now, now, f"exited: {''.join(messages[-20:])}"))
                self._writing.difference_update(f"{name}/{number}" for number in range(many))

        reader = threading.Thread(target=read, daemon=True)
        self.enter_context(program)
        self.callback(reader.join)
        self.callback(program.kill)
        reader.start()

    def attempts(self, name: str = "", since: float = 0.0) -> list[Attempt]:
        """Return the attempts that finished after `since`, for sessions whose name starts with `name`."""
        return [one for one in self._attempts[:] if one.session.startswith(name) and one.ended >= since]

    def failed(self, name: str = "") -> list[Attempt]:
        """Return the attempts that failed."""
        return [one for one in self.attempts(name) if one.error]

    def longest_wait_s(self, since: float = 0.0) -> float:
        """Return the longest transaction latency, in seconds."""
        return round(max(one.waited for one in self.attempts(since=since)), 3)

    def wait_for_each(self, within: float = DEADLINES.promoted) -> None:
        """Wait until every session completes a new attempt, to detect hung sessions. Raises AssertionError."""
        now = time.monotonic()

        def silent() -> set[str]:
            return self._writing - {one.session for one in self.attempts(since=now) if one.began >= now}

        eventually(silent, lambda left: not left, within=within)

    def stored(self) -> set[object]:
        """Return the rows that the primary has."""
        return {row for (row,) in self._query(f"SELECT name FROM {TABLE}")}

    def lost(self) -> set[str]:
        """Return the rows that were acknowledged and that the primary does not have."""
        acknowledged = {one.row for one in self.attempts() if not one.error}
        assert acknowledged, "nothing was acknowledged"
        return acknowledged - self.stored()
