"""The application: a PostgreSQL client that never waits for long."""

from __future__ import annotations

import select
import time
from contextlib import closing
from typing import Any

import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ, connection

from e2e.lifecycle.ledger import Rows

TIMEOUT_S = 15.0
SETUP = """
SET scram_iterations = 1; CREATE ROLE app LOGIN SUPERUSER PASSWORD 'app';
CREATE TABLE public.ledger (name text PRIMARY KEY)
"""


def query(address: str, statement: str, database: str = "postgres") -> list[tuple[Any, ...]]:
    """Run a statement. Raises psycopg2.Error, also after TIMEOUT_S.

    The session is asynchronous, because statement_timeout does not end a commit's wait for a standby.
    """
    deadline = time.monotonic() + TIMEOUT_S
    login = {"user": "app", "password": "app", "dbname": database, "sslmode": "disable"}
    with closing(psycopg2.connect(host=address, async_=True, **login)) as session:
        _finish(session, deadline)
        cursor = session.cursor()
        cursor.execute(statement)
        _finish(session, deadline)
        return cursor.fetchall() if cursor.description else []


def _finish(session: connection, deadline: float) -> None:
    while (state := session.poll()) != POLL_OK:
        waits = ([session], []) if state == POLL_READ else ([], [session])
        if not any(select.select(*waits, [], max(deadline - time.monotonic(), 0))):
            raise psycopg2.OperationalError(f"no answer in {TIMEOUT_S:.0f} s")


def rows(address: str) -> Rows:
    """Return the rows that an instance has. Raises psycopg2.Error."""
    return Rows(name for (name,) in query(address, "TABLE public.ledger"))


def insert(address: str, name: str) -> None:
    """Commit a row. This may be repeated after an error, and then waits for a standby again. Raises psycopg2.Error."""
    query(
        address,
        f"INSERT INTO public.ledger VALUES ('{name}') ON CONFLICT (name) DO UPDATE SET name = '{name}'",
    )


def switch_wal(address: str) -> str:
    """Complete the current WAL segment, and return its name. Raises psycopg2.Error."""
    return str(query(address, "SELECT pg_walfile_name(pg_switch_wal() - 1)")[0][0])
