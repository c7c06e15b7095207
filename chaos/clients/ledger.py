"""The ledger workload: writers and readers of a table of unique values, and each instance's rows after a run."""

# ruff: noqa: D102  Workload documents these methods.

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from typing import Literal

import psycopg2
from psycopg2.extensions import TRANSACTION_STATUS_IDLE, connection

from kube_flask.chaos.clients.cancel import execute_or_cancel
from kube_flask.chaos.clients.generator import Task, Workload
from kube_flask.chaos.clients.postgres import (
    Endpoint,
    Login,
    Servers,
    Session,
    SessionPool,
    execute,
    open_connection,
)
from kube_flask.chaos.events import CHECK, RETRY, Attempt, Present
from kube_flask.chaos.observers.recorder import DEADLINE, explain, outcome_of
from kube_flask.chaos.target import TargetError, wait_until

MAX_UNKNOWN_WRITES = 64
"""How many writes with an unknown outcome are remembered. Older ones have been read back often enough."""
LEDGER = "chaos_ledger"
Kind = Literal["ledger", "todos"]
COLUMNS: dict[Kind, tuple[str, str]] = {"ledger": (LEDGER, "value"), "todos": ("todos", "title")}
# `value` is not unique: a duplicate write must be detected, not rejected. Its index is for the readers, and the "C"
# collation makes it usable for prefix searches. Only clients that retry set `key`; a table that an earlier release left
# behind lacks it. READY checks for the last index first, because CREATE INDEX IF NOT EXISTS waits for every insert in
# flight, and an insert that no standby acknowledges never finishes.
READY = f"SELECT to_regclass('{LEDGER}_key') IS NOT NULL"
CREATE = f"""
CREATE TABLE IF NOT EXISTS {LEDGER} (value text COLLATE "C" NOT NULL, at timestamptz NOT NULL DEFAULT now());
CREATE INDEX IF NOT EXISTS {LEDGER}_value ON {LEDGER} (value);
ALTER TABLE {LEDGER} ADD COLUMN IF NOT EXISTS key text COLLATE "C";
CREATE UNIQUE INDEX IF NOT EXISTS {LEDGER}_key ON {LEDGER} (key) WHERE key IS NOT NULL
"""
_WITH_KEY = f"INSERT INTO {LEDGER} (value, key) VALUES (%s, %s)"
FIRST_INSERT = f"{_WITH_KEY} RETURNING current_setting('cluster_name')"
"""A first attempt has no ON CONFLICT. If a pooler runs it twice, it fails, and the checkers find an unexpected row."""
RETRIED_INSERT = f"""{_WITH_KEY} ON CONFLICT DO NOTHING;
SELECT current_setting('cluster_name'), (SELECT value FROM {LEDGER} WHERE key = %s)"""
"""Each retry has the first attempt's key and a value of its own. Otherwise it could replace a lost row unnoticed."""
RETRY_PAUSES_S = (0.1, 0.5, 1.0, 2.0, 4.0, 8.0)
"""The backoff of the examples in docs/how-to/connect.md."""
RATE_PER_RETRY = 5.0
"""A workload retries one write at a time for each so many that it starts in a second.

Every retry logs in. Retrying all writes of an outage would saturate a small machine, and so prolong that outage.
"""
Execute = Callable[..., Awaitable[None]]
CHUNK = 10_000
"""Rows per fetch and per history line, so that a million rows are never in memory at once."""
TIMEOUT_S = 1.0
"""The default timeout of an attempt."""
CONNECT_S = 3
QUERY_MS = 60_000
SPARE_SESSIONS = 4
"""Extra sessions beyond those that can be blocked at once, to cover attempts that end just after their deadline."""
POOL_S = 3.0
"""A pool is sized for attempts that block for at most this long, so that its idle sessions do not fill the server."""
FIND_VALUE = f"SELECT current_setting('cluster_name'), EXISTS (SELECT FROM {LEDGER} WHERE value = %s)"


@dataclass
class WriteTracker:
    """Tracks the writes of one workload for its readers. Use it only from the generator's thread."""

    acknowledged: Task | None = None
    """The most recently acknowledged write."""
    _in_flight: dict[str, Task] = field(default_factory=dict)
    _unknown: deque[Task] = field(default_factory=lambda: deque(maxlen=MAX_UNKNOWN_WRITES))

    def begun(self, task: Task) -> None:
        self._in_flight[task.value] = task

    def ended(self, task: Task, attempt: Attempt) -> None:
        del self._in_flight[task.value]
        if attempt.outcome == "ok":
            self.acknowledged = task
        elif attempt.outcome == "unknown":
            self._unknown.append(task)

    @property
    def unacknowledged(self) -> Task | None:
        """A write that is not acknowledged: the oldest one in flight, or else one with an unknown outcome.

        If a read returns such a write and it is later lost, a client has seen data that was never durable.
        """
        oldest = next(iter(self._in_flight.values()), None)
        if oldest is None and self._unknown:
            self._unknown.rotate()
            return self._unknown[0]
        return oldest


def _connect(endpoints: Sequence[Endpoint], login: Login) -> connection:
    options = f"{login.options.get('options', '')} -c statement_timeout={QUERY_MS}".strip()
    return open_connection(endpoints, login, connect_timeout=CONNECT_S, options=options)


def run_statement(
    endpoints: Sequence[Endpoint], login: Login, statement: str, *values: str
) -> list[tuple[object, ...]]:
    """Run a statement and return its rows, if any. Of several endpoints, use the primary. Raises psycopg2.Error."""
    with closing(_connect(endpoints, login)) as conn, conn, conn.cursor() as cur:
        cur.execute(statement, values or None)
        return list(cur.fetchall()) if cur.description else []


def prepare(endpoints: Sequence[Endpoint], login: Login) -> None:
    """Create the ledger table if it is missing. Raises psycopg2.Error."""
    if run_statement(endpoints, login, READY) == [(False,)]:
        run_statement(endpoints, login, CREATE)


def forget(endpoints: Sequence[Endpoint], login: Login, run: str | None = None, of: Kind = "ledger") -> None:
    """Delete the rows of a run, or drop the ledger table if `run` is None. Raises psycopg2.Error.

    Raises ValueError if `run` is None for any other table, because that table may hold a user's own data.
    """
    table, column = COLUMNS[of]
    if run is not None:
        run_statement(endpoints, login, f"DELETE FROM {table} WHERE starts_with({column}, %s)", f"{run}-")
    elif of == "ledger":
        run_statement(endpoints, login, f"DROP TABLE IF EXISTS {table}")
    else:
        raise ValueError(f"only the rows of one run may be deleted from {table}; name the run")


def rows(endpoints: Sequence[Endpoint], login: Login, run: str, of: Kind = "ledger") -> Iterator[list[str]]:
    """Yield the stored values of a run, duplicates included, in lists of at most CHUNK. Raises psycopg2.Error.

    All rows come from one snapshot. Of several endpoints, the writable one is read.
    """
    table, column = COLUMNS[of]
    with closing(_connect(endpoints, login)) as conn, conn.cursor(name="chaos_rows") as cur:
        cur.execute(f"SELECT {column} FROM {table} WHERE starts_with({column}, %s)", (f"{run}-",))
        while chunk := cur.fetchmany(CHUNK):
            yield [value for (value,) in chunk]


class Ledger(Workload):
    """Inserts unique values, on a new connection per attempt or on pooled connections.

    - rate: attempts per second.
    - timeout_s: the limit from the start of an attempt, connecting included, to the response to COMMIT. At the limit
      the client sends a cancel request, waits briefly for the result, and closes the socket.
    - sessions: the number of connections kept open. None means as many as can block within `POOL_S`, plus spares. A
      broken connection is replaced in the background. An attempt connects by itself only if no connection is idle.

    After a write with an unknown outcome, the client reads the value, and then retries with ON CONFLICT DO NOTHING. A
    write that certainly failed is not retried, because that would be the same as the next write of the schedule.
    """

    _execute = staticmethod(execute_or_cancel)

    def __init__(
        self,
        name: str,
        rate: float,
        endpoints: Sequence[Endpoint],
        login: Login,
        timeout_s: float = TIMEOUT_S,
        sessions: int | None = 0,
    ) -> None:
        self.name, self.rate, self.timeout_s, self._is_pooled = name, rate, timeout_s, sessions != 0
        number = math.ceil(rate * min(timeout_s, POOL_S)) + SPARE_SESSIONS if sessions is None else sessions
        self._servers = Servers(endpoints, login)
        self._sessions = SessionPool(name, number, self._servers, timeout_s, rate)
        self._taken: dict[str, Session] = {}
        self._retries: dict[str, int] = {}
        """The number of retries so far, for each key that is being retried."""
        self.writes = WriteTracker()

    def task(self, run: str, number: int) -> Task:
        """Return the insert of the next value, on the session that has been idle longest."""
        value = f"{run}-{self.name}-{number}"
        session = self._taken[value] = self._sessions.take()
        # Without a pool, all connections count as one session, so that read-your-writes is checked across them.
        session_name = session.name if self._is_pooled else self.name
        task = Task(value, "write", session_name, lambda: self._attempt(value, session))
        self.writes.begun(task)
        return task

    async def _attempt(self, value: str, session: Session) -> Attempt:
        deadline = time.monotonic() + self.timeout_s
        try:
            conn = session.conn = session.conn or await self._servers.connect(deadline)
        except (psycopg2.Error, TimeoutError) as error:
            return Attempt("fail", explain(error))
        attempt = await insert(conn, deadline, *self._statement(value), run=self._execute)
        if self._is_pooled:
            await roll_back(conn, deadline)
        return attempt

    def _statement(self, value: str) -> tuple[str, ...]:
        """Return the SQL that inserts a value, and its parameters."""
        key = _key_of(value)
        return (FIRST_INSERT, value, key) if value == key else (RETRIED_INSERT, value, key, key)

    def follow_up(self, task: Task, attempt: Attempt) -> Task | None:
        key = _key_of(task.value)
        if not task.suffix:
            if attempt.outcome != "unknown" or len(self._retries) >= self.rate / RATE_PER_RETRY:
                return None
            self._retries[key] = 0
            return Task(key, "read", "", partial(find, self._servers, key, self.timeout_s), suffix=CHECK)
        number = self._retries.pop(key)
        if (task.suffix == RETRY and attempt.outcome == "ok") or number == len(RETRY_PAUSES_S):
            return None
        self._retries[key], value = number + 1, f"{key}{RETRY}-{number + 1}"
        retry = partial(self._retry, value)
        return Task(value, "write", "", retry, suffix=RETRY, delay_s=RETRY_PAUSES_S[number])

    async def _retry(self, value: str) -> Attempt:
        session = Session("")
        try:
            return await self._attempt(value, session)
        finally:
            if session.conn is not None:
                session.conn.close()

    def done(self, task: Task, attempt: Attempt) -> None:
        self._sessions.release(self._taken.pop(task.value))
        self.writes.ended(task, attempt)

    async def prepare(self) -> None:
        await self._sessions.fill()

    def close(self) -> None:
        for session in self._taken.values():
            self._sessions.release(session)
        self._sessions.close()


class Probe(Ledger):
    """Writes directly to one instance on pooled connections, to check that a former primary rejects writes.

    On a standby every attempt fails with SQLSTATE 25006. An acknowledged write records the name that the server itself
    reports, because a NodePort may briefly route to another instance.
    """

    def __init__(
        self, member: str, endpoint: Endpoint, login: Login, rate: float = 5.0, timeout_s: float = TIMEOUT_S
    ) -> None:
        super().__init__(f"probe@{member}", rate, (endpoint,), login, timeout_s, sessions=None)


def _key_of(value: str) -> str:
    return value.partition(RETRY)[0]


async def insert(
    conn: connection, deadline: float, *statement: str, run: Execute = execute_or_cancel
) -> Attempt:
    """Run BEGIN, a statement and COMMIT, and return the outcome. Never raises for a server error, or rolls back.

    The statement returns the server's name. A retry also returns the value that is stored under its key.
    """
    commit_sent = False
    try:
        conn.notices.clear()
        cur = conn.cursor()
        await execute(cur, deadline, "BEGIN")
        await run(cur, deadline, *statement)
        [(server, *stored)] = cur.fetchall()
        if time.monotonic() > deadline:
            raise TimeoutError("no time is left to commit")
        commit_sent = True
        await run(cur, deadline, "COMMIT")
    except TimeoutError:
        # Close the connection after a timeout, so that a late response is never read.
        conn.close()
        return Attempt("unknown" if commit_sent else "fail", DEADLINE)
    except psycopg2.Error as error:
        return Attempt(outcome_of(error.pgcode, commit_sent=commit_sent), explain(error))
    tag = cur.statusmessage
    if time.monotonic() > deadline:
        # A cancel request may still be on its way, and would hit this session's next statement.
        conn.close()
    # COMMIT of an aborted transaction raises no error; it returns the command tag ROLLBACK.
    if tag != "COMMIT":
        return Attempt("fail", f"COMMIT answered {tag}")
    # A plain PostgreSQL adds a warning if the wait for a standby was cancelled. Drivers report success all the same.
    warning = " ".join(conn.notices[-1].split()) if conn.notices else ""
    return Attempt("ok", warning, server, stored=next(filter(None, stored), ""))


async def roll_back(conn: connection, deadline: float) -> None:
    """Roll back an open transaction so that the session can be reused. Close the session if that fails."""
    try:
        if not conn.closed and conn.get_transaction_status() != TRANSACTION_STATUS_IDLE:
            await execute(conn.cursor(), deadline, "ROLLBACK")
    except (psycopg2.Error, TimeoutError):
        conn.close()


@dataclass(eq=False)
class LedgerReads(Workload):
    """Alternately reads the newest acknowledged value of the writer `of`, and a value that is not acknowledged.

    With `fresh`, the endpoint guarantees that earlier acknowledged writes are visible, and the read is attributed to
    the session that wrote the value. Other reads only record what was visible, or how stale a standby is.
    """

    name: str
    rate: float
    endpoints: Sequence[Endpoint]
    login: Login
    of: Ledger
    fresh: bool = False
    timeout_s: float = TIMEOUT_S

    def __post_init__(self) -> None:
        self._servers = Servers(self.endpoints, self.login)

    def task(self, run: str, number: int) -> Task | None:
        unacknowledged = self.of.writes.unacknowledged if number % 2 else None
        wanted = unacknowledged or self.of.writes.acknowledged
        if wanted is None:
            return None
        value = wanted.value
        session = wanted.session if self.fresh else ""
        read = partial(find, self._servers, value, self.timeout_s, on_primary=self.fresh)
        return Task(value, "read", session, read, fresh=self.fresh)


async def find(servers: Servers, value: str, timeout_s: float, *, on_primary: bool = True) -> Attempt:
    """Look for a value on a new connection. Never raises for a server error."""
    deadline, conn = time.monotonic() + timeout_s, None
    try:
        conn = await servers.connect(deadline)
        cur = conn.cursor()
        if on_primary:
            # Begin as the application does. A pgpool without a primary may route to a standby, which rejects this.
            await execute(cur, deadline, "BEGIN READ WRITE")
        await execute_or_cancel(cur, deadline, FIND_VALUE, value)
        [(server, found)] = cur.fetchall()
    except (psycopg2.Error, TimeoutError) as error:
        return Attempt("fail", explain(error))
    finally:
        if conn is not None:
            conn.close()
    return Attempt("ok", server=server, found=found)


# -- the rows on each instance after a run ---------------------------------------------------------

CAUGHT_UP_S = 20.0
"""Time for a standby to replay the WAL that the primary has written."""
RECOVERY = "SELECT pg_is_in_recovery()"
REPLAYED = "SELECT 1 WHERE NOT pg_is_in_recovery() OR pg_last_wal_replay_lsn() >= %s::pg_lsn"
"""Returns a row on a primary, and on a standby that has replayed up to the given LSN."""
WRITTEN = "SELECT pg_current_wal_lsn()"


def recovering(endpoint: Endpoint, login: Login) -> bool:
    """Return whether a server is in recovery (a standby, or still starting). Raises psycopg2.Error."""
    return run_statement([endpoint], login, RECOVERY) == [(True,)]


def present(
    members: Mapping[str, Endpoint], tables: Mapping[Kind, Login], run: str, *, late: bool = False
) -> Iterator[Present]:
    """Yield each instance's rows of a run, after the instance has replayed the primary's current WAL.

    `tables` maps each table to the login that reads it. An instance that does not catch up raises TargetError. With
    `late` it is read anyway, and its missing rows count as lost on that instance. Raises psycopg2.Error.
    """
    any_login = next(iter(tables.values()))
    [(written,)] = run_statement(list(members.values()), any_login, WRITTEN)
    for member, endpoint in members.items():
        has_all = partial(run_statement, [endpoint], any_login, REPLAYED, str(written))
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


def one_line_error(error: Exception) -> str:
    """Return an error as one line without a full stop."""
    return " ".join(str(error).split()).rstrip(".")
