"""Give the source the rows that the applications have written here since the switch.

Each table that differs is replaced, in one transaction for each database, which commits only when all tables are equal.
A temporary role without memberships writes them, because a constraint or an index can run a user's function.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

import psycopg2

from ha.move import catalog, large_objects, schema_dump
from ha.move.catalog import Table
from ha.move.compare import differing_buckets, read_both
from ha.move.initial_copy import copy_sequences
from ha.move.replica import Database
from ha.move.scope import MoveError, Scope, Session, quoted
from ha.move.snapshot_copy import round_floats
from ha.move.source import Source, create_reader, remove_objects
from ha.move.source_disk import free_mb
from ha.move.state import State
from ha.move.target import Target

__all__ = ["STANDBYS_S", "WITH_A_DUMP", "CopyBack", "fingerprints"]

WITH_A_DUMP = (
    "Go back with a dump (docs/how-to/move.md), "
    "or leave them here with `kube-flask move reopen --without-copy`"
)
STANDBYS_S = 600.0
"""The time in which the source's standbys must have the copied rows, so that its failover cannot lose them."""
CHUNK_BYTES = 1 << 16
SIZE_MB = "SELECT coalesce(sum(pg_total_relation_size(one)), 0)::bigint >> 20 FROM unnest(%s::regclass[]) one"
WAL_MB = "SELECT setting::int FROM pg_settings WHERE name = 'max_wal_size'"
SCHEMAS = "SELECT nspname FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$)'"


def fingerprints(databases: Iterable[Database]) -> dict[str, str]:
    """Return a hash of each copied database's schema, as this server prints it."""
    return {one.ours: _fingerprint(one.loaded.entries) for one in databases if one.loaded}


def _fingerprint(entries: schema_dump.Entries) -> str:
    return hashlib.sha256(json.dumps(_compared(entries), sort_keys=True).encode()).hexdigest()


def _compared(entries: schema_dump.Entries) -> schema_dump.Entries:
    return {key: texts for key, texts in entries.items() if not key.startswith(schema_dump.PRESENT_BEFORE)}


@dataclass(frozen=True)
class CopyBack:
    """One attempt. `report` takes the present step. The methods raise MoveError and psycopg2.Error."""

    scope: Scope
    source: Source
    target: Target
    state: State
    report: Callable[[str], None]

    def check(self) -> None:
        """Raise MoveError unless rows are all that has changed. This changes nothing."""
        if not self.source.is_superuser:
            raise MoveError(f"only a superuser in move.from can copy later writes back. {WITH_A_DUMP}")
        for ours, theirs in self.state.databases.items():
            entries = self.target.dump(self.scope, ours, self.state.name)
            if _fingerprint(entries) == self.state.schemas.get(ours):
                continue
            pair = _compared(self.source.dump(self.scope, theirs)), _compared(entries)
            if differences := schema_dump.differences(*pair, {}):
                raise MoveError(
                    f"the schema of {ours} has changed since the switch ({differences[0]}), so later writes do not fit"
                    f" the source. {WITH_A_DUMP}"
                )

    def run(self, require_primary: Callable[[], object]) -> int:
        """Copy while neither side accepts writes, and return the number of tables that have differed."""
        self.report("comparing the schema")
        self.check()
        self._drop_roles()
        password = create_reader(self.scope, self.source, list(self.state.databases.values()))
        source = replace(self.source, reader_password=password)
        # As in logical replication, the rows arrive without triggers and without checks of foreign keys.
        self._admin().run("ALTER ROLE {} SET session_replication_role = replica", source.name)
        self.target.create_roles(self.scope, ())
        writers = {ours: source.reader(self.scope, theirs) for ours, theirs in self.state.databases.items()}
        # A later primary terminates these sessions. One that has already opened the source could not.
        require_primary()
        count = sum(self._copy_database(source, ours, writer) for ours, writer in writers.items())
        self._commit(writers.values())
        self.scope.close(*writers.values())
        self._drop_roles()
        return count

    def _commit(self, writers: Iterable[Session]) -> None:
        """Commit within STANDBYS_S, because a source that lacks its synchronous standby would wait for ever."""
        self.report("committing on the source")
        self.scope.limit(STANDBYS_S)
        try:
            for writer in writers:
                writer.rows("COMMIT")
        except psycopg2.Error as error:
            if self.scope.is_interrupted:
                raise MoveError("the source's synchronous standbys have not acknowledged the copy") from error
            raise
        finally:
            self.scope.limit(None)

    def _admin(self) -> Session:
        return self.source.admin(self.scope, next(iter(self.state.databases.values())))

    def _drop_roles(self) -> None:
        remove_objects(self.scope, self.source, self.state.databases)
        self.target.drop_roles(self.scope, self.state.name, self.state.databases)

    def _copy_database(self, source: Source, ours: str, writer: Session) -> int:
        theirs = self.state.databases[ours]
        there, here = source.admin(self.scope, theirs), self.target.admin(self.scope, ours)
        there.rows("SET statement_timeout = 0")
        if large_objects.digest(there) != large_objects.digest(here):
            raise MoveError(f"the large objects of {ours} have changed since the switch. {WITH_A_DUMP}")
        tables, sequences = catalog.tables(here), catalog.sequences(here)
        _let_write(there, source.name, tables, sequences)
        self.target.let_read(here, tables, sequences)
        reader, parameters = self.target.reader(self.scope, ours), source.session_values(self.scope, theirs)
        writer.rows("BEGIN")
        differing = self._differing(f"{ours}: comparing rows", writer, reader, tables)
        _require_space(there, here, differing)
        for number, table in enumerate(differing):
            self.report(f"{ours}: copying back: {number} of {len(differing)} tables")
            _replace_rows(reader, writer, table, parameters)
        # A deferred ALWAYS trigger would otherwise run at the commit, after the comparison.
        writer.rows("SET CONSTRAINTS ALL IMMEDIATE")
        round_floats(source, writer, reader)
        if differing and (left := self._differing(f"{ours}: comparing rows again", writer, reader, tables)):
            raise MoveError(
                f"the rows of {left[0]} still differ after the copy; an ALWAYS trigger or a client writes to it"
            )
        copy_sequences(reader, writer, sequences)
        self.scope.close(reader)
        return len(differing)

    def _differing(self, step: str, there: Session, here: Session, tables: Sequence[Table]) -> list[Table]:
        # Planning a query runs users' functions in index expressions, which could change a table that was found equal.
        there.rows("SAVEPOINT comparison; SET LOCAL transaction_read_only = on")
        found = []
        for number, table in enumerate(tables):
            self.report(f"{step}: {number} of {len(tables)} tables")
            found += [table] if differing_buckets(*read_both(there, here, table)) else []
        there.rows("ROLLBACK TO comparison; RELEASE comparison")
        return found


def _require_space(there: Session, here: Session, tables: Sequence[Table]) -> None:
    """Raise MoveError unless the source can hold these tables once more, because the deleted rows stay until VACUUM."""
    [size] = here.column(SIZE_MB, ([table.sql for table in tables],))
    needed = size + min(size, there.column(WAL_MB)[0])
    if (free := free_mb(there, "base")) is not None and needed > free:
        raise MoveError(
            f"the changed tables and their WAL need {needed} MB on the source, which has {free} MB free."
            " Enlarge its volumes"
        )


def _let_write(admin: Session, role: str, tables: Iterable[Table], sequences: Iterable[str]) -> None:
    for schema in admin.column(SCHEMAS):
        admin.run("GRANT USAGE ON SCHEMA {} TO {}", schema, role)
    for table in tables:
        admin.rows(f"GRANT SELECT, INSERT, DELETE ON {table.sql} TO {role}")
    for sequence in sequences:
        admin.rows(f"GRANT SELECT, UPDATE ON SEQUENCE {sequence} TO {role}")


def _replace_rows(reader: Session, writer: Session, table: Table, parameters: Mapping[str, str]) -> None:
    """Replace a table's rows in the writer's open transaction. TRUNCATE would refuse a referenced table."""
    columns = f" ({', '.join(map(quoted, table.columns))})" if table.columns else ""
    output, into = os.pipe()

    def read() -> None:
        with open(into, "wb") as stream, reader.connection.cursor() as cursor:
            cursor.copy_expert(f"COPY {table.sql}{columns} TO STDOUT", stream)

    with ThreadPoolExecutor(1, thread_name_prefix="move-copy-back") as threads:
        reading = threads.submit(read)
        with open(output, "rb") as stream, writer.connection.cursor() as cursor:
            cursor.execute(f"DELETE FROM ONLY {table.sql}")
            # A function in a constraint may rely on the database's search_path.
            cursor.execute("SELECT set_config('search_path', %s, true)", (parameters["search_path"],))
            cursor.copy_expert(f"COPY {table.sql}{columns} FROM STDIN", stream, CHUNK_BYTES)
            cursor.execute("RESET search_path")
        reading.result()
