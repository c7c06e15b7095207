"""Run a local PostgreSQL for the tests that need a real server."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg2
import psycopg2.extensions

BINARIES = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
START_S = 20


@dataclass(frozen=True)
class Postgres:
    """A running server. The superuser connects over the Unix socket, and other roles need a password."""

    folder: Path
    port: int

    def connect(self, dbname: str = "postgres") -> psycopg2.extensions.connection:
        found = psycopg2.connect(host=str(self.folder), port=self.port, user="postgres", dbname=dbname)
        found.autocommit = True
        return found

    def query(self, statement: str, dbname: str = "postgres", values: Any = None) -> list[Any]:
        """Run SQL in a new session of the superuser, and return the rows."""
        with closing(self.connect(dbname)) as session:
            return rows(session, statement, values)

    def log_in(self, user: str, password: str, dbname: str) -> psycopg2.extensions.connection:
        return psycopg2.connect(host="127.0.0.1", port=self.port, user=user, password=password, dbname=dbname)


def rows(session: psycopg2.extensions.connection, statement: str, values: Any = None) -> list[Any]:
    """Run SQL, and return the rows."""
    with session.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchall() if cursor.description is not None else []


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@contextmanager
def local_postgres(
    new_database: Callable[[Path], None], *parameters: str, program: Path | None = None
) -> Iterator[Postgres]:
    """Run a server in a new temporary folder. Each parameter is `name=value`, and `program` replaces `postgres`."""
    # PostgreSQL refuses to run as root, and other users cannot read pytest's temporary folders.
    user = "postgres" if os.getuid() == 0 else None
    folder, program = Path(tempfile.mkdtemp(prefix="ha-pg-")), program or BINARIES[-1].with_name("postgres")
    if user:
        shutil.chown(folder, user)
    port = free_port()
    data = folder / "data"
    new_database(data)
    options = ("fsync=off", "listen_addresses=127.0.0.1", f"port={port}", f"unix_socket_directories={folder}")
    flags = [part for option in (*options, *parameters) for part in ("-c", option)]
    with (folder / "log").open("w") as log:
        process = subprocess.Popen([program, "-D", data, *flags], user=user, stderr=log)
    found = Postgres(folder, port)
    try:
        await_session(found.connect).close()
        yield found
    finally:
        process.send_signal(signal.SIGINT)  # "fast": does not wait for clients
        process.wait(START_S)
        shutil.rmtree(folder)


def standby_of(primary: Postgres) -> AbstractContextManager[Postgres]:
    """Run a streaming standby of this server."""

    def clone(data: Path) -> None:
        source = f"--dbname=host={primary.folder} port={primary.port} user=postgres"
        flags = "--write-recovery-conf", "--checkpoint=fast", "--no-sync"
        command = [str(BINARIES[-1].with_name("pg_basebackup")), f"--pgdata={data}", source, *flags]
        subprocess.run(command, user="postgres" if os.getuid() == 0 else None, cwd="/", check=True)

    return local_postgres(clone)


def await_row(postgres: Postgres, query: str) -> tuple[Any, ...]:
    """Repeat a query until it returns a row, and return that row."""
    deadline = time.monotonic() + START_S
    with closing(postgres.connect()) as session, session.cursor() as cursor:
        while True:
            cursor.execute(query)
            if cursor.rowcount:
                return cursor.fetchall()[0]
            assert time.monotonic() < deadline, f"no row: {query}"
            time.sleep(0.01)


@contextmanager
def unacknowledged_commit(
    postgres: Postgres, session: psycopg2.extensions.connection, statement: str
) -> Iterator[None]:
    """Keep the statement's commit waiting for a synchronous standby. Afterwards, raise any error that it gets."""
    with closing(postgres.connect()) as admin, admin.cursor() as cursor, ThreadPoolExecutor(1) as thread:

        def require(standby: str) -> None:
            cursor.execute("ALTER SYSTEM SET synchronous_standby_names = %s", (standby,))
            cursor.execute("SELECT pg_reload_conf()")

        require("absent")
        try:
            # Commits wait only once the checkpointer has reloaded, which it does before it starts a checkpoint.
            await_row(postgres, "SELECT WHERE current_setting('synchronous_standby_names') <> ''")
            cursor.execute("CHECKPOINT")
            commit = thread.submit(session.cursor().execute, statement)
            await_row(postgres, "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
            yield
        finally:
            require("")
    commit.result()


@contextmanager
def terminated_commit(postgres: Postgres, session: psycopg2.extensions.connection) -> Iterator[None]:
    """Keep a commit waiting while the block terminates its session, on a server with the library `kube_flask`.

    Check that the commit stays hidden until its acknowledgement, and that the session then exits.
    """
    pid, table = session.info.backend_pid, "SELECT 1 WHERE to_regclass('held') IS NOT NULL"
    with (
        suppress(psycopg2.OperationalError),
        unacknowledged_commit(postgres, session, "CREATE TABLE held ()"),
    ):
        yield
        assert postgres.query(table) == []
    await_row(postgres, f"{table} AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = {pid})")


def await_session(connect: Callable[[], Any], within_s: float = START_S) -> psycopg2.extensions.connection:
    """Connect to a server that is starting."""
    deadline = time.monotonic() + within_s
    while True:
        try:
            return connect()
        except psycopg2.OperationalError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)
