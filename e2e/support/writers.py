"""Open sessions that write a row now and then, and what became of each row. Nobody tries anything again."""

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

from chaos.clients.postgres import Endpoint
from chaos.deadlines import DEADLINES
from chaos.targets.kind import KindTarget
from e2e.support.platform import log_in, primary, query, wait_healthy
from e2e.support.waiting import eventually

__all__ = ["EVERY_S", "INSERT", "Attempt", "Writers", "p95", "write"]

NAME = "pooled-writer"
TABLE = "pooled_rows"
INSERT = f"INSERT INTO {TABLE} VALUES (%s)"
EVERY_S = 5.0
"""Between two rows of a session: 200 of them write 40 a second, as two cores may carry the whole cluster."""
AT_COMMIT = "at COMMIT"


@dataclass(frozen=True)
class Attempt:
    """One transaction; the moments are those of the monotonic clock."""

    session: str
    row: str
    began: float
    ended: float
    error: str = ""

    @property
    def waited(self) -> float:
        """How long its client waited."""
        return self.ended - self.began

    @property
    def is_unknown(self) -> bool:
        """Whether its client cannot know if the row is there."""
        return AT_COMMIT in self.error


def p95(values: Iterable[float]) -> float:
    """Return the least of the values that 95 % of them do not exceed."""
    ordered = sorted(values)
    return ordered[math.ceil(0.95 * len(ordered)) - 1]


def write(session: connection, row: str) -> None:
    """Write a row in a transaction of three messages, as frameworks do. Raises psycopg2.Error."""
    with session.cursor() as cursor:
        cursor.execute("BEGIN")
        cursor.execute(INSERT, (row,))
        try:
            cursor.execute("COMMIT")
        except psycopg2.Error as error:
            raise psycopg2.OperationalError(f"{AT_COMMIT}: {error}") from error


class Writers(ExitStack):
    """Used as a context, which has a table of its own and ends all who write to it."""

    def __init__(self, target: KindTarget) -> None:
        super().__init__()
        self._target = target
        self._attempts: list[Attempt] = []
        self._threads: list[threading.Thread] = []
        self._ending = threading.Event()
        self._writing: set[str] = set()
        """The sessions that no error has ended."""

    def __enter__(self) -> Writers:
        self._ask(f"DROP TABLE IF EXISTS {TABLE}; CREATE TABLE {TABLE} (name text PRIMARY KEY)")
        self.callback(self._ask, f"DROP TABLE {TABLE}")
        self.callback(wait_healthy, self._target)
        return self

    def __exit__(self, *why: Any) -> None:
        # Before their sessions are closed under them.
        self._ending.set()
        deadline = time.monotonic() + DEADLINES.cut_off
        for thread in self._threads:
            thread.join(max(0.0, deadline - time.monotonic()))
        super().__exit__(*why)

    def _ask(self, statement: str) -> list[tuple[object, ...]]:
        target = self._target
        return query(target, target.access.clients.of(primary(target).name), NAME, statement)

    def session(self, door: Endpoint) -> connection:
        """Open a session that is closed in the end. Raises psycopg2.Error."""
        return self.enter_context(closing(log_in(self._target, door, NAME)))

    def sessions(self, name: str, doors: Iterable[Endpoint], many: int, every_s: float = EVERY_S) -> None:
        """Have so many sessions of psycopg2 write, which never opens one anew; in turn at each of the doors."""
        opened = [self.session(door) for door, _ in zip(cycle(doors), range(many))]
        self.start(name, [partial(write, session) for session in opened], every_s)

    def logins(self, doors: Iterable[Endpoint]) -> None:
        """Have somebody log in each second for one row, in turn at each of the doors."""
        turns = cycle(doors)

        def once(row: str) -> None:
            # A login waits for the new primary, as a transaction does.
            session = log_in(self._target, next(turns), NAME, connect_timeout=int(DEADLINES.promoted))
            with closing(session):
                write(session, row)

        self.start("login", [once], 1.0, goes_on=True)

    def start(
        self, name: str, writes: Sequence[Callable[[str], None]], every_s: float, *, goes_on: bool = False
    ) -> None:
        """Call each with one row after the other, evenly spread over the time; an error ends it unless it `goes_on`."""
        for number, one in enumerate(writes):
            session, first = f"{name}/{number}", time.monotonic() + every_s * number / len(writes)
            self._writing.add(session)
            thread = threading.Thread(target=self._work, args=(session, one, first, every_s, goes_on))
            thread.daemon = True
            thread.start()
            self._threads.append(thread)

    def _work(
        self, session: str, one: Callable[[str], None], first: float, every_s: float, goes_on: bool
    ) -> None:
        for number in count():
            # At its own moments, whatever it has waited for: else all would write at once after a hold.
            if self._ending.wait((first - time.monotonic()) % every_s):
                return
            row, began, said = f"{session}/{number}", time.monotonic(), ""
            try:
                one(row)
            except Exception as error:  # noqa: BLE001  Whatever a client raises is what the tests look for.
                said = repr(error)
            self._attempts.append(Attempt(session, row, began, time.monotonic(), said))
            if said and not goes_on:
                self._writing.discard(session)
                return

    def follow(self, name: str, many: int, program: subprocess.Popen[str]) -> None:
        """Take the lines `row=NAME/SESSION/NUMBER SECONDS [ERROR]` of a program with so many sessions."""
        self._writing.update(f"{name}/{number}" for number in range(many))

        def read() -> None:
            said = []
            for line in program.stdout or ():
                if not line.startswith("row="):
                    said.append(line)
                    continue
                row, seconds, *error = line.removeprefix("row=").strip().split(" ", 2)
                session, now = row.rpartition("/")[0], time.monotonic()
                self._attempts.append(Attempt(session, row, now - float(seconds), now, "".join(error)))
                if error:
                    self._writing.discard(session)
            if not self._ending.is_set():
                now = time.monotonic()
                self._attempts.append(Attempt(name, "", now, now, f"it has ended: {''.join(said[-20:])}"))
                self._writing.difference_update(f"{name}/{number}" for number in range(many))

        reader = threading.Thread(target=read, daemon=True)
        self.enter_context(program)
        self.callback(reader.join)
        self.callback(program.kill)
        reader.start()

    def attempts(self, name: str = "", since: float = 0.0) -> list[Attempt]:
        """Return those that have ended since then, of the sessions whose names begin so."""
        return [one for one in self._attempts[:] if one.session.startswith(name) and one.ended >= since]

    def failed(self, name: str = "") -> list[Attempt]:
        """Return those that ended with an error."""
        return [one for one in self.attempts(name) if one.error]

    def longest_wait_s(self, since: float = 0.0) -> float:
        """Return how long a transaction has lasted at most."""
        return round(max(one.waited for one in self.attempts(since=since)), 3)

    def wait_for_each(self, within: float = DEADLINES.promoted) -> None:
        """Wait until each session has begun and ended one more, as who hangs shows no error. Raises AssertionError."""
        now = time.monotonic()

        def silent() -> set[str]:
            return self._writing - {one.session for one in self.attempts(since=now) if one.began >= now}

        eventually(silent, lambda left: not left, within=within)

    def stored(self) -> set[object]:
        """Return the rows that the primary has."""
        return {row for (row,) in self._ask(f"SELECT name FROM {TABLE}")}

    def lost(self) -> set[str]:
        """Return the rows that were acknowledged and that the primary does not have."""
        acknowledged = {one.row for one in self.attempts() if not one.error}
        assert acknowledged, "nothing was acknowledged"
        return acknowledged - self.stored()
