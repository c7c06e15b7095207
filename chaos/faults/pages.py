"""A fault that corrupts data pages on the primary, in a database of its own."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager

import psycopg2
import psycopg2.errors
from psycopg2.extensions import cursor

from kube_flask.chaos.clients.ledger import one_line_error
from kube_flask.chaos.clients.postgres import Endpoint, Login, open_connection
from kube_flask.chaos.faults.control import FaultError

PAGE_CORRUPTED = "page-corrupted"
PAGE_FAULTS = {PAGE_CORRUPTED: "pages of a table are overwritten on the primary, and a client reads them"}
DATABASE, ROWS = "chaos_pages", 5000
READ = "SELECT count(*) FROM pages WHERE digest = md5(n::text)"
"""Counts the intact rows."""
DROP = f"DROP DATABASE IF EXISTS {DATABASE} WITH (FORCE)"
PREPARE = (
    "CREATE TABLE pages WITH (autovacuum_enabled = off) AS"
    f" SELECT n, md5(n::text) AS digest FROM generate_series(1, {ROWS}) n; ANALYZE pages",
    "VACUUM FULL pages",
    "CHECKPOINT",
)
"""VACUUM FULL writes the new file directly, so no intact copy of a page remains in shared buffers.

Without ANALYZE, the agent of a newly promoted primary would analyze the table and so read it into shared buffers again.
"""
DAMAGES = {
    "middle": "echo not what was written | dd seek=30000",
    "header": "yes not what was written | dd seek=40960 count=512",
    "zeroes": "dd if=/dev/zero seek=57344 count=4096",
}
"""Each damages another page: its rows, its header, or its first 4 kB. pg_basebackup notices only the first."""


def overwrite(file: str, damages: Iterable[str] = DAMAGES) -> str:
    """Return the statement that damages a file of PGDATA.

    It also resets the agent's count of repairs, which would suspend the repair in repeated runs.
    """
    commands = [f"{DAMAGES[name]} of={file} bs=1 conv=notrunc,nocreat status=none" for name in damages]
    return f"COPY (SELECT WHERE false) TO PROGRAM '{' && '.join(['rm -f ../repairs.json', *commands])}'"


class PageCorrupted:
    """Overwrites parts of pages in a table's file, on whichever of the instances is the primary."""

    name, on = PAGE_CORRUPTED, "cluster"
    isolates: tuple[str, ...] = ()

    def __init__(
        self, instances: Sequence[Endpoint], superuser: Login, damages: Iterable[str] = DAMAGES
    ) -> None:
        self._instances, self._superuser, self._damages = instances, superuser, damages
        self._is_injected = False

    def inject(self) -> float:
        """Corrupt the pages, and read them as a client would. Raises FaultError."""
        with self._session("Cannot create a database") as session:
            session.execute(DROP)
            session.execute(f"CREATE DATABASE {DATABASE}")
        self._is_injected = True
        with self._session("Cannot corrupt a page", dbname=DATABASE) as session:
            for statement in (*PREPARE, "SELECT pg_relation_filepath('pages')"):
                session.execute(statement)
            [(file,)] = session.fetchall()
            at = time.monotonic()
            session.execute(overwrite(file, self._damages))
            try:
                session.execute(READ)
            except psycopg2.errors.DataCorrupted:
                return at
        raise FaultError("The corrupt page was read without an error; check that data_checksums is on.")

    def heal(self) -> None:
        """Drop the database. Raises FaultError if the primary did not have all rows again by then."""
        if not self._is_injected:
            return
        self._is_injected = False
        try:
            with self._session("The corrupt page was not repaired", dbname=DATABASE) as session:
                session.execute(READ)
                [(rows,)] = session.fetchall()
        finally:
            with self._session(f"Cannot drop the database {DATABASE}") as session:
                session.execute(DROP)
        if rows != ROWS:
            raise FaultError(f"After the repair, {rows} of {ROWS} rows are intact.")

    @contextmanager
    def _session(self, failure: str, **keywords: str) -> Iterator[cursor]:
        try:
            with closing(self._connect(**keywords)) as connection, connection.cursor() as session:
                connection.autocommit = True
                session.execute("SET statement_timeout = '60s'")
                yield session
        except psycopg2.Error as error:
            raise FaultError(f"{failure}: {one_line_error(error)}.") from error

    def _connect(self, **keywords: str) -> psycopg2.extensions.connection:
        """Try each instance by itself: libpq stops its search at a standby that does not have the database yet."""
        keywords |= {"connect_timeout": "10", "target_session_attrs": "read-write"}
        errors = []
        for instance in self._instances:
            try:
                return open_connection([instance], self._superuser, **keywords)
            except psycopg2.OperationalError as error:
                errors.append(one_line_error(error))
        raise psycopg2.OperationalError("; ".join(errors))
