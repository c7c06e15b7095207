"""Ordinary sessions after login, so that the sanitizers also see the relay and read/write splitting."""

import io
import threading
from contextlib import closing

import psycopg2

from e2e.pgpool_sandbox.servers import BACKEND_ROLE, POOLER_ROLE, PORT, READ_PORT, connect

ROUTES = (
    (POOLER_ROLE, PORT, "orders", False),
    (POOLER_ROLE, PORT, "todo-rw", False),
    (POOLER_ROLE, PORT, "todo-ro", True),
    (POOLER_ROLE, PORT, "read-write-split", True),
    (POOLER_ROLE, PORT, "my-read-write-split-app", False),
    (POOLER_ROLE, READ_PORT, "orders", True),
    (BACKEND_ROLE, PORT, "read-write-split", False),
    (BACKEND_ROLE, READ_PORT, "orders", True),
)
"""Role, port, application_name, and whether a standby answers a SELECT."""
ROUNDS = 3
"""The sessions run more than once, so that later ones get child processes that have served a client."""
LONG = 200_000
"""A size in bytes that is several times the buffer through which pgpool relays messages."""


def _value(connection: psycopg2.extensions.connection, statement: str, *values: object) -> object:
    with connection.cursor() as cursor:
        cursor.execute(statement, values or None)
        return cursor.fetchall()[0][0] if cursor.description else None


def _check_reads() -> None:
    for user, port, name, on_standby in ROUTES * ROUNDS:
        for sslmode in ("disable", "require"):
            with closing(connect(user, port, application_name=name, sslmode=sslmode)) as connection:
                assert _value(connection, "SELECT pg_is_in_recovery()") == on_standby, (user, port, name)
                assert _value(connection, "SELECT %s", "x" * LONG) == "x" * LONG
                assert _value(connection, "SHOW pool_nodes") == "0"


def _check_writes(name: str) -> None:
    with closing(connect(application_name=name)) as connection, connection.cursor() as cursor:
        cursor.execute("CREATE TABLE written (n int)")
        cursor.execute("BEGIN")
        assert _value(connection, "SELECT pg_is_in_recovery()") == (name == "read-write-split")
        cursor.copy_expert("COPY written FROM STDIN", io.StringIO("1\n" * LONG))
        assert _value(connection, "SELECT count(*) FROM written") == LONG
        assert _value(connection, "SELECT pg_is_in_recovery()") is False
        cursor.execute("COMMIT")
        assert _value(connection, "SELECT pg_is_in_recovery()") == (name == "read-write-split")
        for statement in (
            "DROP TABLE written",
            "SET my.setting = 1",
            "ALTER ROLE CURRENT_USER SET work_mem = '5MB'",
        ):
            cursor.execute(statement)


def _check_cancel() -> None:
    with closing(connect()) as connection:
        threading.Timer(2, connection.cancel).start()
        try:
            _value(connection, "SELECT pg_sleep(60)")
        except psycopg2.errors.QueryCanceled:
            return
    raise AssertionError("the statement was not cancelled")


def check() -> None:
    """Read, write and cancel through pgpool. Raises AssertionError and psycopg2.Error."""
    _check_reads()
    for name in ("orders", "read-write-split"):
        _check_writes(name)
    _check_cancel()
