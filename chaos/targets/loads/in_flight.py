"""Background loads that are in progress when a fault hits, and that make crash recovery harder.

Each load is a context manager that is entered once the work is at its most critical point. The work continues until its
server fails. Its acknowledged writes are checked like those of other clients, and its uncommitted writes must be absent
afterwards.

The ledger is the table into which the test clients insert unique values.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from threading import Event

import psycopg2
import psycopg2.errors
from psycopg2.extensions import connection

from kube_flask.chaos.clients.ledger import LEDGER, one_line_error
from kube_flask.chaos.clients.postgres import Endpoint, Login, open_connection
from kube_flask.chaos.events import Decision, Operation, Outcome
from kube_flask.chaos.experiment import LoadKind
from kube_flask.chaos.history import History
from kube_flask.chaos.target import TargetError, retry_call, wait_until

WORKLOAD = "load@"
"""The workload name prefix of these writes. They have no fixed rate, so no downtime is measured for them."""
CONNECT = {"connect_timeout": 3, "keepalives_idle": 2, "keepalives_interval": 1, "keepalives_count": 5}
"""TCP keepalives detect a server whose pod vanished without closing its connections."""
STATEMENT_MS = 60_000
CRITICAL_S = 120.0
ANSWERED_S = 20.0
"""Timeout for an instance to accept writes during cleanup, after the platform has had time to recover."""
POLL_S = 0.1

TABLE = "chaos_load"
DATABASE = "kube_flask_chaos"
INSERT = f"INSERT INTO {LEDGER} (value) VALUES (%s)"
MANY = 20_000
"""Rows per large insert, about 6 MB."""
ROW = f"INSERT INTO {TABLE} SELECT n, repeat(md5(n::text), 8) FROM generate_series(1, {{rows}}) n"
SAVED_ROW = f"SAVEPOINT a; {ROW.format(rows=1)}; RELEASE a"
REDO = "SELECT redo_lsn::text FROM pg_control_checkpoint()"
BEGINS_AT = "SELECT redo_lsn >= %s::pg_lsn FROM pg_control_checkpoint()"
CAN_PREPARE = "SELECT current_setting('max_prepared_transactions')::int > 0"
COPIED = "SELECT count(*) > 0 FROM pg_stat_progress_basebackup WHERE phase LIKE 'streaming database files%'"
LEFT = (
    ("SELECT gid FROM pg_prepared_xacts WHERE gid LIKE 'chaos-%'", "ROLLBACK PREPARED '{}'"),
    (f"SELECT datname FROM pg_database WHERE datname LIKE '{DATABASE}%'", "DROP DATABASE IF EXISTS {}"),
    (f"SELECT '{TABLE}'", "DROP TABLE IF EXISTS {}"),
)
"""Pairs of a query that finds leftovers of a load or a killed run, and the statement that removes each."""
DDL = (
    (
        f"CREATE INDEX {TABLE}_{{n}} ON {TABLE} (n)",
        f"SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('{TABLE}_{{n}}')",
    ),
    # A volatile default forces a rewrite of the whole table and its indexes.
    (
        f"ALTER TABLE {TABLE} ADD COLUMN c{{n}} float DEFAULT random()",
        f"SELECT count(*) = count(c{{n}}) AND count(*) > 0 FROM {TABLE}",
    ),
    (
        f"CREATE DATABASE {DATABASE}_kept_{{n}}",
        f"SELECT count(*) = 1 FROM pg_database WHERE datname = '{DATABASE}_kept_{{n}}'",
    ),
    (f"CREATE DATABASE {DATABASE}_gone_{{n}}", "SELECT true"),
    (
        f"DROP DATABASE {DATABASE}_gone_{{n}}",
        f"SELECT count(*) = 0 FROM pg_database WHERE datname = '{DATABASE}_gone_{{n}}'",
    ),
)
"""The statements of each round, each with a query that must return true once the statement was acknowledged."""


@dataclass
class Superuser:
    """The client that runs a load. It is a superuser because loads run CHECKPOINT and CREATE DATABASE."""

    members: Mapping[str, Endpoint]
    login: Login
    """A login to the database that holds the ledger table."""
    history: History
    run: str
    kind: LoadKind
    _numbers: Iterator[int] = field(default_factory=count, init=False)

    def connect(self, member: str = "") -> connection:
        """Open an autocommit connection to an instance, by default the primary. Raises psycopg2.Error."""
        to = [self.members[member]] if member else list(self.members.values())
        conn = open_connection(to, self.login, **CONNECT, options=f"-c statement_timeout={STATEMENT_MS}")
        conn.autocommit = True
        return conn

    def query(self, statement: str, *values: str, member: str = "") -> list[tuple[object, ...]]:
        """Run a statement and return its rows, if any. Raises psycopg2.Error."""
        with closing(self.connect(member)) as conn, conn.cursor() as cursor:
            cursor.execute(statement, values or None)
            return list(cursor.fetchall()) if cursor.description else []

    def holds(self, question: str, *values: str, member: str = "") -> bool:
        """Run a boolean query. No row counts as false. Raises psycopg2.Error."""
        return self.query(question, *values, member=member) == [(True,)]

    def value(self) -> str:
        """Return a new unique value for the ledger table."""
        return f"{self.run}-{self.kind}-{next(self._numbers)}"

    def record(self, value: str, began: float, outcome: Outcome, error: str = "") -> None:
        """Record the outcome of writing this value in the history."""
        operation = Operation(WORKLOAD + self.kind, value, began, began, time.monotonic(), outcome, error)
        self.history.append(operation)

    def checkpoint(self) -> None:
        """Make crash recovery start at this point on every instance. Raises psycopg2.Error and TargetError."""
        self.query("CHECKPOINT")
        [(redo,)] = self.query(REDO)

        def begins_there(member: str) -> bool:
            # A standby can create a restartpoint only after it has replayed the primary's checkpoint record.
            self.query("CHECKPOINT", member=member)
            return self.holds(BEGINS_AT, str(redo), member=member)

        for member in self.members:
            if not wait_until(partial(begins_there, member), CRITICAL_S):
                raise TargetError(f"{member} made no checkpoint within {CRITICAL_S:g} s.")

    def clean(self) -> None:
        """Remove the leftovers of any load. Raises psycopg2.Error."""
        for query_leftovers, remove in LEFT:
            for (name,) in self.query(query_leftovers):
                self.query(remove.format(name))


Work = Callable[[Event, Event], None]
"""A load's main loop. It sets the first event at its critical point, and returns when the second is set."""


@contextmanager
def _in_progress(work: Work) -> Iterator[None]:
    """Run the work in a thread, and enter the block at its critical point. Raises psycopg2.Error, TargetError."""
    critical, over = Event(), Event()
    with ThreadPoolExecutor(1, "load") as pool:
        under_way = pool.submit(work, critical, over)
        try:
            if not wait_until(lambda: critical.is_set() or under_way.done(), CRITICAL_S, every_s=POLL_S):
                raise TargetError(f"The load did not reach its critical point within {CRITICAL_S:g} s.")
            if not critical.is_set():
                under_way.result()
            # Later errors of the work are ignored, because the fault is meant to kill its connection.
            yield
        finally:
            over.set()


@contextmanager
def _uncommitted(
    client: Superuser, step: str, enough: int, most: int, pause_s: float = 0.0
) -> Iterator[None]:
    """Repeat a statement in a transaction that never commits. Enter the block after `enough` repetitions."""
    value, began = client.value(), time.monotonic()
    client.record(value, began, "fail", "never committed")
    client.query(f"CREATE TABLE {TABLE} (n int, t text)")

    def work(critical: Event, over: Event) -> None:
        with closing(client.connect()) as conn, conn.cursor() as cursor:
            cursor.execute("BEGIN")
            cursor.execute(INSERT, (value,))
            for number in range(most):
                cursor.execute(step)
                if number == enough:
                    critical.set()
                if over.wait(pause_s):
                    return
            over.wait()

    with _in_progress(work):
        yield


@contextmanager
def savepoints(client: Superuser) -> Iterator[None]:
    """Run an import with one savepoint per row, and a checkpoint on every instance in the middle of it.

    With more than 64 subtransactions the snapshot overflows: a standby that starts from that checkpoint cannot accept
    queries until it learns that the transaction has ended.
    """
    with _uncommitted(client, SAVED_ROW, enough=100, most=100_000, pause_s=0.005):
        client.checkpoint()
        yield


def transaction(client: Superuser) -> AbstractContextManager[None]:
    """Keep writing in one open transaction that has already written 100 MB."""
    return _uncommitted(client, ROW.format(rows=MANY), enough=20, most=100)


@contextmanager
def prepared(client: Superuser) -> Iterator[None]:
    """Hold prepared transactions, which must survive the fault, and commit them after the block."""
    if not client.holds(CAN_PREPARE):
        raise TargetError(
            "No transaction can be prepared here: postgres.parameters.max_prepared_transactions is 0."
        )
    client.query(f"CREATE TABLE {TABLE} (n int, t text)")
    values = [_prepare(client, rows) for rows in (1, 100)]
    client.checkpoint()
    values.append(_prepare(client, 1))
    yield
    for value in values:
        # Ignore a prepared transaction that was lost: the checkers report its missing row in the ledger table.
        with suppress(psycopg2.errors.UndefinedObject):
            client.query(f"COMMIT PREPARED '{value}'")


def _prepare(client: Superuser, rows: int) -> str:
    """Prepare a transaction that inserts a ledger value. Return that value, which is also the transaction's ID."""
    value, began = client.value(), time.monotonic()
    with closing(client.connect()) as conn, conn.cursor() as cursor:
        cursor.execute("BEGIN")
        cursor.execute(INSERT, (value,))
        for _ in range(rows):
            cursor.execute(SAVED_ROW)
        cursor.execute(f"PREPARE TRANSACTION '{value}'")
    client.record(value, began, "ok")
    return value


@contextmanager
def ddl(client: Superuser) -> Iterator[None]:
    """Keep building indexes, rewriting a table, and creating and dropping databases."""
    client.query(f"CREATE TABLE {TABLE} (n int, t text)")
    client.query(ROW.format(rows=MANY))
    done: dict[str, str] = {}

    def work(critical: Event, over: Event) -> None:
        with closing(client.connect()) as conn, conn.cursor() as cursor:
            for number in count():
                for statement, check_query in DDL:
                    value, began = client.value(), time.monotonic()
                    try:
                        cursor.execute(statement.format(n=number))
                    except psycopg2.Error as error:
                        client.record(value, began, "unknown", one_line_error(error))
                        raise
                    client.record(value, began, "ok")
                    done[value] = check_query.format(n=number)
                    if over.is_set():
                        return
                critical.set()

    with _in_progress(work):
        yield
    # The checkers look for acknowledged values in the ledger table, so insert each whose DDL change survived.
    for value, check_query in done.items():
        if client.holds(check_query):
            client.query(INSERT, value)


@contextmanager
def clone(client: Superuser) -> Iterator[None]:
    """Force a standby to be re-cloned, and enter the block while its base backup is streaming."""
    client.query(
        f"CREATE TABLE {TABLE} AS SELECT n, repeat(md5(n::text), 8) AS t FROM generate_series(1, 1500000) n"
    )
    standby = next(name for name in client.members if client.holds("SELECT pg_is_in_recovery()", member=name))
    # The agent discards the data of an instance that was promoted without an election.
    client.query("SELECT pg_promote(false)", member=standby)
    if not wait_until(partial(client.holds, COPIED), CRITICAL_S, every_s=POLL_S):
        raise TargetError(f"{standby} was not cloned within {CRITICAL_S:g} s.")
    yield


LOADS: Mapping[LoadKind, Callable[[Superuser], AbstractContextManager[None]]] = {
    "savepoints": savepoints,
    "transaction": transaction,
    "prepared": prepared,
    "ddl": ddl,
    "clone": clone,
}


@contextmanager
def under_load(client: Superuser) -> Iterator[None]:
    """Run the client's load during the block. Raises TargetError if it cannot start.

    Database errors during cleanup are only recorded, because the checkers report a database that stays down.
    """
    try:
        client.clean()
        stack = ExitStack()
        stack.enter_context(LOADS[client.kind](client))
    except psycopg2.Error as error:
        raise TargetError(f"The load {client.kind} cannot start: {one_line_error(error)}.") from error
    try:
        yield
    finally:
        for after in (stack.close, client.clean):
            try:
                retry_call(client.connect, psycopg2.Error, ANSWERED_S).close()
                after()
            except psycopg2.Error as error:
                client.history.append(
                    Decision(f"load {client.kind}", time.monotonic(), one_line_error(error))
                )
