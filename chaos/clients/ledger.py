"""The ledger: a table of unique values, its writers and readers over SQL, and what each server holds after a run."""

# ruff: noqa: D102  What the methods of workloads are for stands at Workload.

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from typing import Literal

import psycopg2
from psycopg2.extensions import TRANSACTION_STATUS_IDLE, connection

from chaos.clients.generator import Task, Workload
from chaos.clients.postgres import (
    Endpoint,
    Login,
    Servers,
    Session,
    Sessions,
    execute,
    parameters,
)
from chaos.events import Attempt, Present
from chaos.observers.recorder import DEADLINE, INSERT, explain, outcome_of
from chaos.targets.target import TargetError, wait_until

UNSETTLED = 64
"""How many writes of unknown outcome are remembered; what is older was looked for often enough."""
LEDGER = "chaos_ledger"
Kind = Literal["ledger", "todos"]
COLUMNS: dict[Kind, tuple[str, str]] = {"ledger": (LEDGER, "value"), "todos": ("todos", "title")}
# No unique constraint: a value that was written twice must be seen, not refused. The index is for the readers;
# with the collation it serves prefixes, too. That it is there is asked first: to ask by CREATE INDEX waits for every
# insert under way, and one that no standby confirms never ends.
READY = f"SELECT to_regclass('{LEDGER}_value') IS NOT NULL"
CREATE = f"""
CREATE TABLE IF NOT EXISTS {LEDGER} (value text COLLATE "C" NOT NULL, at timestamptz NOT NULL DEFAULT now());
CREATE INDEX IF NOT EXISTS {LEDGER}_value ON {LEDGER} (value)
"""
CHUNK = 10_000
"""Rows at a time: one line of a history holds them, and a million rows are never in memory at once."""
CONNECT_S = 3
QUERY_MS = 60_000
SPARE_SESSIONS = 4
"""Beyond those that can be blocked at once: for those that end a moment after their deadline."""
LOOK = f"SELECT current_setting('cluster_name'), EXISTS (SELECT FROM {LEDGER} WHERE value = %s)"


@dataclass
class Book:
    """The writes of one workload; belongs to the generator's thread."""

    acknowledged: Task | None = None
    """The newest with an acknowledgement."""
    _under_way: dict[str, Task] = field(default_factory=dict)
    _unknown: deque[Task] = field(default_factory=lambda: deque(maxlen=UNSETTLED))

    def begun(self, task: Task) -> None:
        self._under_way[task.value] = task

    def ended(self, task: Task, attempt: Attempt) -> None:
        del self._under_way[task.value]
        if attempt.outcome == "ok":
            self.acknowledged = task
        elif attempt.outcome == "unknown":
            self._unknown.append(task)

    @property
    def unsettled(self) -> Task | None:
        """A write that may be shown without having been acknowledged: the longest under way, or else an unknown one.

        If it is shown and then lost, a client acted on something that never happened.
        """
        oldest = next(iter(self._under_way.values()), None)
        if oldest is None and self._unknown:
            self._unknown.rotate()
            return self._unknown[0]
        return oldest


def _connect(endpoints: Sequence[Endpoint], login: Login) -> connection:
    keywords = parameters(endpoints, login)
    options = f"{keywords.get('options', '')} -c statement_timeout={QUERY_MS}".strip()
    conn: connection = psycopg2.connect(**{**keywords, "connect_timeout": CONNECT_S, "options": options})
    return conn


def ask(
    endpoints: Sequence[Endpoint], login: Login, statement: str, *values: str
) -> list[tuple[object, ...]]:
    """Return the rows of a statement, if it has any; of several endpoints the writable one's. Raises psycopg2.Error."""
    with closing(_connect(endpoints, login)) as conn, conn, conn.cursor() as cur:
        cur.execute(statement, values or None)
        return list(cur.fetchall()) if cur.description else []


def prepare(endpoints: Sequence[Endpoint], login: Login) -> None:
    """Make the ledger's table where it is missing. Raises psycopg2.Error."""
    if ask(endpoints, login, READY) == [(False,)]:
        ask(endpoints, login, CREATE)


def forget(endpoints: Sequence[Endpoint], login: Login, run: str | None = None, of: Kind = "ledger") -> None:
    """Remove the rows of a run; without a run, the ledger's table. Raises psycopg2.Error.

    Raises ValueError for all rows of a table that is not the ledger: it may hold a user's own.
    """
    table, column = COLUMNS[of]
    if run is not None:
        ask(endpoints, login, f"DELETE FROM {table} WHERE starts_with({column}, %s)", f"{run}-")
    elif of == "ledger":
        ask(endpoints, login, f"DROP TABLE IF EXISTS {table}")
    else:
        raise ValueError(f"only a run's own rows may be removed from {table}; name the run")


def rows(endpoints: Sequence[Endpoint], login: Login, run: str, of: Kind = "ledger") -> Iterator[list[str]]:
    """Yield what is stored of a run, duplicates included, in lists of at most CHUNK. Raises psycopg2.Error.

    What is read is one snapshot. Asked through several endpoints, it is the writable one's.
    """
    table, column = COLUMNS[of]
    with closing(_connect(endpoints, login)) as conn, conn.cursor(name="chaos_rows") as cur:
        cur.execute(f"SELECT {column} FROM {table} WHERE starts_with({column}, %s)", (f"{run}-",))
        while chunk := cur.fetchmany(CHUNK):
            yield [value for (value,) in chunk]


class Ledger(Workload):
    """Inserts unique values, each attempt on a connection of its own, or on one that was opened before.

    rate: attempts a second. timeout_s: seconds from the beginning, the connect included, to COMMIT's answer; then the
    socket is closed (never a cancel request: a cancelled wait for a standby reports success). sessions: how many are
    kept open, None for as many as can be blocked at once, and some. One that breaks is replaced beside the schedule; an
    attempt opens its own only when none is open.
    """

    def __init__(
        self,
        name: str,
        rate: float,
        endpoints: Sequence[Endpoint],
        login: Login,
        timeout_s: float = 1.0,
        sessions: int | None = 0,
    ) -> None:
        self.name, self.rate, self.timeout_s, self._keeps = name, rate, timeout_s, sessions != 0
        number = math.ceil(rate * timeout_s) + SPARE_SESSIONS if sessions is None else sessions
        self._servers = Servers(endpoints, login)
        self._sessions = Sessions(name, number, self._servers, timeout_s)
        self._taken: dict[str, Session] = {}
        self.book = Book()

    def task(self, run: str, number: int) -> Task:
        """Return the insert of the next value, on the session that has rested longest."""
        value = f"{run}-{self.name}-{number}"
        session = self._taken[value] = self._sessions.take()
        # Connections that are not kept are one client's: what that was acknowledged, its fresh reads must show.
        who = session.name if self._keeps else self.name
        task = Task(value, "write", who, lambda: self._attempt(value, session))
        self.book.begun(task)
        return task

    async def _attempt(self, value: str, session: Session) -> Attempt:
        deadline = time.monotonic() + self.timeout_s
        try:
            conn = session.conn = session.conn or await self._servers.connect(deadline)
        except (psycopg2.Error, TimeoutError) as error:
            return Attempt("fail", explain(error))
        attempt = await insert(conn, value, deadline)
        if self._keeps:
            await roll_back(conn, deadline)
        return attempt

    def done(self, task: Task, attempt: Attempt) -> None:
        self._sessions.give_back(self._taken.pop(task.value))
        self.book.ended(task, attempt)

    async def prepare(self) -> None:
        await self._sessions.fill()

    def close(self) -> None:
        for session in self._taken.values():
            self._sessions.give_back(session)
        self._sessions.close()


class Probe(Ledger):
    """Tries to write to one member on connections opened before: a deposed one must refuse.

    Of a standby every attempt fails with 25006. An acknowledgement names the server that gave it, by its own word: a
    node port may lead elsewhere for a moment, and a member must not be blamed for what another one did.
    """

    def __init__(self, member: str, endpoint: Endpoint, login: Login, rate: float = 5.0) -> None:
        super().__init__(f"probe@{member}", rate, (endpoint,), login, sessions=None)


async def insert(conn: connection, value: str, deadline: float) -> Attempt:
    """BEGIN, INSERT, COMMIT; on any error the connection is left as it is. Never raises because of the server."""
    commit_sent, server = False, ""
    try:
        conn.notices.clear()
        cur = conn.cursor()
        await execute(cur, deadline, "BEGIN")
        await execute(cur, deadline, INSERT, value)
        [(server,)] = cur.fetchall()
        commit_sent = True
        await execute(cur, deadline, "COMMIT")
    except TimeoutError:
        # A client that gives up stops listening: a late answer must reach no one.
        conn.close()
        return Attempt("unknown" if commit_sent else "fail", DEADLINE)
    except psycopg2.Error as error:
        return Attempt(outcome_of(error.pgcode, commit_sent=commit_sent), explain(error))
    # COMMIT of a transaction that had failed answers without an error, with another tag.
    if cur.statusmessage != "COMMIT":
        return Attempt("fail", f"COMMIT answered {cur.statusmessage}")
    # A cancelled wait for the standbys is acknowledged all the same, with a warning.
    return Attempt("ok", " ".join(conn.notices[-1].split()) if conn.notices else "", server)


async def roll_back(conn: connection, deadline: float) -> None:
    """End what an error left open, so that the session can be used again; a session that cannot is closed."""
    try:
        if not conn.closed and conn.get_transaction_status() != TRANSACTION_STATUS_IDLE:
            await execute(conn.cursor(), deadline, "ROLLBACK")
    except (psycopg2.Error, TimeoutError):
        conn.close()


@dataclass(eq=False)
class LedgerReads(Workload):
    """Looks in turn for the newest acknowledged value of `of`, and for one that has no acknowledgement (yet).

    fresh: the endpoint promises to show whatever `of` was acknowledged before; such a read counts as one of the
    session that wrote the value. The other reads only tell what was shown, or how stale a standby is.
    """

    name: str
    rate: float
    endpoints: Sequence[Endpoint]
    login: Login
    of: Ledger
    fresh: bool = False
    timeout_s: float = 1.0

    def task(self, run: str, number: int) -> Task | None:
        unsettled = self.of.book.unsettled if number % 2 else None
        wanted = unsettled or self.of.book.acknowledged
        if wanted is None:
            return None
        value = wanted.value
        session = wanted.session if self.fresh else ""
        return Task(value, "read", session, lambda: self._attempt(value), fresh=self.fresh)

    async def _attempt(self, value: str) -> Attempt:
        deadline, conn = time.monotonic() + self.timeout_s, None
        try:
            conn = await Servers(self.endpoints, self.login).connect(deadline)
            cur = conn.cursor()
            if self.fresh:
                # As the application does: a standby, to which a pgpool without a primary may send it, refuses this.
                await execute(cur, deadline, "BEGIN READ WRITE")
            await execute(cur, deadline, LOOK, value)
            [(server, found)] = cur.fetchall()
        except (psycopg2.Error, TimeoutError) as error:
            return Attempt("fail", explain(error))
        finally:
            if conn is not None:
                conn.close()
        return Attempt("ok", server=server, found=found)


# -- what each server holds after a run ------------------------------------------------------------

CAUGHT_UP_S = 20.0
"""For a standby to have replayed what its primary had written."""
RECOVERY = "SELECT pg_is_in_recovery()"
REPLAYED = "SELECT 1 WHERE NOT pg_is_in_recovery() OR pg_last_wal_replay_lsn() >= %s::pg_lsn"
"""Has a row once that is so."""
WRITTEN = "SELECT pg_current_wal_lsn()"


def recovering(endpoint: Endpoint, login: Login) -> bool:
    """Tell whether a server is a standby, or still starting. Raises psycopg2.Error."""
    return ask([endpoint], login, RECOVERY) == [(True,)]


def present(
    members: Mapping[str, Endpoint], tables: Mapping[Kind, Login], run: str, *, late: bool = False
) -> Iterator[Present]:
    """Yield what every member has of a run, once it has replayed what the primary had written.

    tables: with whose login each is read. late: a member that does not catch up is read as it is; what it lacks counts
    as lost there. Raises psycopg2.Error, and TargetError for such a member without `late`.
    """
    anybody = next(iter(tables.values()))
    [(written,)] = ask(list(members.values()), anybody, WRITTEN)
    for member, endpoint in members.items():
        has_all = partial(ask, [endpoint], anybody, REPLAYED, str(written))
        if not wait_until(has_all, CAUGHT_UP_S, every_s=0.1) and not late:
            where = f"{endpoint.host}:{endpoint.port}"
            raise TargetError(
                f"{where} has not replayed {written} within {CAUGHT_UP_S:g} s; is it streaming?"
            )
        for of, login in tables.items():
            at = time.monotonic()
            for values in rows([endpoint], login, run, of):
                yield Present(member, of, at, tuple(values), last=False)
            yield Present(member, of, at, (), last=True)


def in_words(error: Exception) -> str:
    """Return an error as one line without a full stop."""
    return " ".join(str(error).split()).rstrip(".")
