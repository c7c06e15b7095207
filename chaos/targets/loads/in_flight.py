"""What clients do while all breaks, for `load` of an experiment: work that a server finds hard to come back from.

Each is at its worst when its block begins, and goes on until its server is gone. What it was acknowledged is judged as
the other clients' writes are, and nothing that it never committed may be there afterwards.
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

from chaos.clients.ledger import LEDGER, in_words
from chaos.clients.postgres import Endpoint, Login, parameters
from chaos.events import Decision, Operation, Outcome
from chaos.experiment import LoadKind
from chaos.history import History
from chaos.targets.target import TargetError, insist, wait_until

WORKLOAD = "load@"
"""How their writes are called. Nobody waits for the next one, so there are no gaps to judge (gaps.by_workload)."""
CONNECT = {"connect_timeout": 3, "keepalives_idle": 2, "keepalives_interval": 1, "keepalives_count": 5}
"""Nobody says that a server is gone whose pod is gone, too."""
STATEMENT_MS = 60_000
WORST_S = 120.0
ANSWERED_S = 20.0
"""For somebody to take writes, once the platform had its time to recover."""
POLL_S = 0.1

TABLE = "chaos_load"
DATABASE = "kube_flask_chaos"
INSERT = f"INSERT INTO {LEDGER} (value) VALUES (%s)"
MANY = 20_000
"""Rows at a time: 6 MB."""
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
"""What they, or a run that was killed, leave, and how that is removed."""
DDL = (
    (
        f"CREATE INDEX {TABLE}_{{n}} ON {TABLE} (n)",
        f"SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('{TABLE}_{{n}}')",
    ),
    # A default that differs from row to row: the whole table is written anew, and its indexes with it.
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
"""What is done in each round, and what must be true once it was acknowledged."""


@dataclass
class Superuser:
    """The role that runs the load: not every role may make checkpoints and databases."""

    members: Mapping[str, Endpoint]
    login: Login
    """To the database of the ledger."""
    history: History
    run: str
    kind: LoadKind
    _numbers: Iterator[int] = field(default_factory=count, init=False)

    def connect(self, member: str = "") -> connection:
        """Log in to a member, or to the one that takes writes; each statement commits. Raises psycopg2.Error."""
        to = [self.members[member]] if member else list(self.members.values())
        keywords = parameters(to, self.login) | CONNECT | {"options": f"-c statement_timeout={STATEMENT_MS}"}
        conn: connection = psycopg2.connect(**keywords)
        conn.autocommit = True
        return conn

    def ask(self, statement: str, *values: str, member: str = "") -> list[tuple[object, ...]]:
        """Return the rows of a statement, if it has any. Raises psycopg2.Error."""
        with closing(self.connect(member)) as conn, conn.cursor() as cursor:
            cursor.execute(statement, values or None)
            return list(cursor.fetchall()) if cursor.description else []

    def holds(self, question: str, *values: str, member: str = "") -> bool:
        """Return what a yes-or-no question is answered; one without a row is a no. Raises psycopg2.Error."""
        return self.ask(question, *values, member=member) == [(True,)]

    def value(self) -> str:
        """Return another value for the ledger."""
        return f"{self.run}-{self.kind}-{next(self._numbers)}"

    def tell(self, value: str, began: float, outcome: Outcome, error: str = "") -> None:
        """Write down what somebody who wanted this value in the ledger knows of it."""
        operation = Operation(WORKLOAD + self.kind, value, began, began, time.monotonic(), outcome, error)
        self.history.append(operation)

    def checkpoint(self) -> None:
        """Have every member begin here after a crash. Raises psycopg2.Error, TargetError."""
        self.ask("CHECKPOINT")
        [(redo,)] = self.ask(REDO)

        def begins_there(member: str) -> bool:
            # A standby can only begin where its primary could, and first has to hear of that.
            self.ask("CHECKPOINT", member=member)
            return self.holds(BEGINS_AT, str(redo), member=member)

        for member in self.members:
            if not wait_until(partial(begins_there, member), WORST_S):
                raise TargetError(f"{member} made no checkpoint within {WORST_S:g} s.")

    def clean(self) -> None:
        """Remove what is left of any load. Raises psycopg2.Error."""
        for look, remove in LEFT:
            for (name,) in self.ask(look):
                self.ask(remove.format(name))


Work = Callable[[Event, Event], None]
"""Is given what to set once it is at its worst, and what tells it to end."""


@contextmanager
def _at_work(work: Work) -> Iterator[None]:
    """Have it under way during the block. Raises psycopg2.Error, TargetError when it does not come to its worst."""
    worst, over = Event(), Event()
    with ThreadPoolExecutor(1, "load") as pool:
        under_way = pool.submit(work, worst, over)
        try:
            if not wait_until(lambda: worst.is_set() or under_way.done(), WORST_S, every_s=POLL_S):
                raise TargetError(f"The load was not at its worst within {WORST_S:g} s.")
            if not worst.is_set():
                under_way.result()
            # That it loses its server later is what it is for.
            yield
        finally:
            over.set()


@contextmanager
def _uncommitted(
    client: Superuser, step: str, enough: int, most: int, pause_s: float = 0.0
) -> Iterator[None]:
    """Repeat a step in one transaction that is never committed, `enough` times before the block begins."""
    value, began = client.value(), time.monotonic()
    client.tell(value, began, "fail", "never committed")
    client.ask(f"CREATE TABLE {TABLE} (n int, t text)")

    def work(worst: Event, over: Event) -> None:
        with closing(client.connect()) as conn, conn.cursor() as cursor:
            cursor.execute("BEGIN")
            cursor.execute(INSERT, (value,))
            for number in range(most):
                cursor.execute(step)
                if number == enough:
                    worst.set()
                if over.wait(pause_s):
                    return
            over.wait()

    with _at_work(work):
        yield


@contextmanager
def savepoints(client: Superuser) -> Iterator[None]:
    """An import with a savepoint for each row, and a checkpoint on every member in its middle.

    From 65 savepoints on a server that starts there cannot tell what the transaction has done until it hears its end.
    """
    with _uncommitted(client, SAVED_ROW, enough=100, most=100_000, pause_s=0.005):
        client.checkpoint()
        yield


def transaction(client: Superuser) -> AbstractContextManager[None]:
    """One transaction that has written 100 MB, and goes on."""
    return _uncommitted(client, ROW.format(rows=MANY), enough=20, most=100)


@contextmanager
def prepared(client: Superuser) -> Iterator[None]:
    """Transactions that are prepared, which nobody but their owner may end; he commits them afterwards."""
    if not client.holds(CAN_PREPARE):
        raise TargetError(
            "No transaction can be prepared here: postgres.parameters.max_prepared_transactions is 0."
        )
    client.ask(f"CREATE TABLE {TABLE} (n int, t text)")
    values = [_prepare(client, rows) for rows in (1, 100)]
    client.checkpoint()
    values.append(_prepare(client, 1))
    yield
    for value in values:
        # One that is gone is missing in the ledger.
        with suppress(psycopg2.errors.UndefinedObject):
            client.ask(f"COMMIT PREPARED '{value}'")


def _prepare(client: Superuser, rows: int) -> str:
    """Return the value that is in the ledger once this is committed, and the transaction's name."""
    value, began = client.value(), time.monotonic()
    with closing(client.connect()) as conn, conn.cursor() as cursor:
        cursor.execute("BEGIN")
        cursor.execute(INSERT, (value,))
        for _ in range(rows):
            cursor.execute(SAVED_ROW)
        cursor.execute(f"PREPARE TRANSACTION '{value}'")
    client.tell(value, began, "ok")
    return value


@contextmanager
def ddl(client: Superuser) -> Iterator[None]:
    """Indexes, tables that are written anew, and databases that come and go."""
    client.ask(f"CREATE TABLE {TABLE} (n int, t text)")
    client.ask(ROW.format(rows=MANY))
    done: dict[str, str] = {}

    def work(worst: Event, over: Event) -> None:
        with closing(client.connect()) as conn, conn.cursor() as cursor:
            for number in count():
                for statement, truth in DDL:
                    value, began = client.value(), time.monotonic()
                    try:
                        cursor.execute(statement.format(n=number))
                    except psycopg2.Error as error:
                        client.tell(value, began, "unknown", in_words(error))
                        raise
                    client.tell(value, began, "ok")
                    done[value] = truth.format(n=number)
                    if over.is_set():
                        return
                worst.set()

    with _at_work(work):
        yield
    # An acknowledged value is looked for in the ledger: there it is if what was done still is.
    for value, truth in done.items():
        if client.holds(truth):
            client.ask(INSERT, value)


@contextmanager
def clone(client: Superuser) -> Iterator[None]:
    """A standby that gets all data anew."""
    client.ask(
        f"CREATE TABLE {TABLE} AS SELECT n, repeat(md5(n::text), 8) AS t FROM generate_series(1, 1500000) n"
    )
    standby = next(name for name in client.members if client.holds("SELECT pg_is_in_recovery()", member=name))
    # Nobody has voted for it, so its data is thrown away.
    client.ask("SELECT pg_promote(false)", member=standby)
    if not wait_until(partial(client.holds, COPIED), WORST_S, every_s=POLL_S):
        raise TargetError(f"{standby} was not cloned within {WORST_S:g} s.")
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
    """Have the load there during the block. Raises TargetError when it does not begin.

    What cannot be looked at afterwards is noted only: that nobody answers is for the checkers to find.
    """
    try:
        client.clean()
        stack = ExitStack()
        stack.enter_context(LOADS[client.kind](client))
    except psycopg2.Error as error:
        raise TargetError(f"The load {client.kind} cannot begin: {in_words(error)}.") from error
    try:
        yield
    finally:
        for after in (stack.close, client.clean):
            try:
                insist(client.connect, psycopg2.Error, ANSWERED_S).close()
                after()
            except psycopg2.Error as error:
                client.history.append(Decision(f"load {client.kind}", time.monotonic(), in_words(error)))
