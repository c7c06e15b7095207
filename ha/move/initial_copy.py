"""Copy one database as of a snapshot. If that is a new replication slot's, subscribe to the slot afterwards.

Rows are loaded before any index exists, and with COPY FREEZE. Without FREEZE, the first index build would set hint
bits and so write every page to the WAL a second time.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

import psycopg2.errors

from ha.loader.archive import keep_search_path_in, read_search_path
from ha.loader.empty_database import prepare_database, remove_guard
from ha.loader.materialized_views import fill_views
from ha.loader.ownership import Owned, apply_ownership
from ha.move import catalog, large_objects, parameters, privileges, schema_dump
from ha.move.catalog import RELATIONS, Table
from ha.move.scope import MoveError, Program, Scope, Session, quoted
from ha.move.source import VALUE_FORMATS, Source, for_program
from ha.move.target import Target, force_row_security

__all__ = ["InitialCopy", "Loaded", "copy_sequences", "import_snapshot", "loadable"]

STREAMS = 2
MB = 1 << 20
LOAD_S = 30 * 24 * 3600
"""The loader's password expires after this time, in case no agent ever drops the role."""
LOAD_PARAMETERS = VALUE_FORMATS | {"synchronous_commit": "local"}
PSQL = ("psql", "--no-psqlrc", "--quiet", "--no-password", "--set=ON_ERROR_STOP=1")
ENTRY = re.compile(r"(\d+); (\d+) \d+ (.*)")
"""A line of `pg_restore --list`: the entry's number, its catalog's OID, and a description."""
NOT_LOADED = ("2615", "3079", "3466")
"""Schemas and extensions are created separately, and only a superuser can create an event trigger."""
NOT_LOADED_TEXTS = ("COMMENT - EXTENSION ", "COMMENT - EVENT TRIGGER ", "MATERIALIZED VIEW DATA ")
SCHEMAS = """
SELECT nspname FROM pg_namespace n WHERE nspname !~ '^(pg_|information_schema$|kube_flask_move)'
AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = n.tableoid AND objid = n.oid AND deptype = 'e')
"""
EXTENSIONS = (
    "SELECT extname, nspname FROM pg_extension e JOIN pg_namespace n ON n.oid = extnamespace ORDER BY e.oid"
)
FILLED_VIEWS = f"{RELATIONS} SELECT name FROM relations WHERE relkind = 'm' AND relispopulated"
TO_ANALYZE = f"{RELATIONS} SELECT name FROM relations WHERE relkind IN ('r', 'p') AND NOT relispartition"
"""The tables without their partitions, which ANALYZE processes with their parent."""
SETVAL = """
SELECT count(setval(name::regclass, value, is_called))
FROM unnest(%s::text[], %s::bigint[], %s::boolean[]) AS sequences (name, value, is_called)
"""


def loadable(listing: str) -> list[str]:
    """Return the numbers of the archive's entries that the loader loads."""
    entries = [match.groups() for line in listing.split("\n") if (match := ENTRY.fullmatch(line))]
    return [
        number
        for number, kind, text in entries
        if kind not in NOT_LOADED and not text.startswith(NOT_LOADED_TEXTS)
    ]


def import_snapshot(snapshot: str) -> str:
    """Return the statements that begin a transaction with an exported snapshot."""
    name = snapshot.replace("'", "")
    return f"BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT '{name}'"


def copy_sequences(there: Session, here: Session, names: Sequence[str]) -> None:
    """Give the target's sequences the source's values, and read them back. Raises MoveError."""
    values = catalog.sequence_values(there, names)
    here.rows(SETVAL, (list(names), [value for value, _ in values], [called for _, called in values]))
    if catalog.sequence_values(here, names) != values:
        raise MoveError("the target's sequences differ from the source's")


@dataclass
class Loaded:
    """What an initial copy has made: the target's schema, the intended owners and privileges, and notes."""

    entries: schema_dump.Entries = field(default_factory=dict)
    ownership: Sequence[Owned] = ()
    defaults: dict[tuple[str, str], str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class InitialCopy:
    """The copy of the source's database `theirs` into the empty database `ours`.

    Objects keep their owner if it is in `roles`, and otherwise go to `owner`. `report` takes the present step.
    """

    scope: Scope
    source: Source
    target: Target
    ours: str
    theirs: str
    owner: str
    roles: Collection[str]
    report: Callable[[str], None]

    def run(
        self, slot: str, tables: Sequence[Table], sequences: Sequence[str], on_slot: Callable[[], None]
    ) -> Loaded:
        """Copy and subscribe. `on_slot` is called when the slot exists. Raises MoveError and psycopg2.Error."""
        self.report("waiting for the source's open transactions, to create a replication slot")
        walsender = self.source.walsender(self.scope, self.theirs)
        try:
            [(_, _, snapshot, _)] = walsender.rows(
                f"CREATE_REPLICATION_SLOT {slot} LOGICAL pgoutput EXPORT_SNAPSHOT"
            )
        except psycopg2.errors.LockNotAvailable as error:
            raise MoveError("a transaction on the source stays open for over a minute; end it") from error
        on_slot()
        # The snapshot keeps VACUUM on the source from removing dead rows.
        self._load(snapshot, tables, after_rows=lambda: self.scope.close(walsender))
        loaded = self._complete(tables, sequences, fills_views=True)
        self.target.subscribe(self.scope, self.source, self.ours, self.theirs, slot)
        return loaded

    def load(
        self, snapshot: str, tables: Sequence[Table], sequences: Sequence[str], *, with_rows: bool
    ) -> Loaded:
        """Copy as of an exported snapshot, with the large objects. Raises MoveError and psycopg2.Error."""
        if with_rows:
            self._load(snapshot, tables, after_rows=lambda: self._copy_large_objects(snapshot))
        else:
            self._load(snapshot, (), after_rows=lambda: None)
        return self._complete(tables, sequences, fills_views=with_rows)

    def at_snapshot(self, snapshot: str) -> Session:
        """Open the administrator's session on the source, in a transaction with this snapshot."""
        session = self.scope.connect(self.source.dsn(self.theirs, self.source.user), self.source.password)
        session.rows(import_snapshot(snapshot))
        return session

    def _complete(self, tables: Sequence[Table], sequences: Sequence[str], *, fills_views: bool) -> Loaded:
        self.report("setting owners, privileges and parameters")
        there, here = self.source.admin(self.scope, self.theirs), self.target.admin(self.scope, self.ours)
        ownership = self._hand_over(there, here)
        entries = self.target.dump(self.scope, self.ours, self.source.name)
        self.target.let_read(here, tables, sequences)
        notes = self._copy_parameters(there, here)
        self.report("filling materialized views")
        # In another session, because the views' queries may change the settings of theirs.
        filling = self.target.admin(self.scope, self.ours)
        if failed := fill_views(filling, set(there.column(FILLED_VIEWS)) if fills_views else ()):
            raise MoveError("its owner cannot fill the materialized view {}: {}".format(*min(failed.items())))
        force_row_security(here, tables, forced=False)
        loaded = Loaded(entries, ownership, parameters.defaults(here, self.roles), notes)
        self.scope.close(there, here, filling)
        return loaded

    def _load(self, snapshot: str, tables: Sequence[Table], after_rows: Callable[[], None]) -> None:
        """Do everything that evaluates users' expressions as the loader, which owns all objects meanwhile."""
        loader = self.target.loader
        with TemporaryDirectory(prefix="move-") as folder:
            archive = Path(folder, "schema")
            self.report("copying the schema")
            first, last = self._dump_schema(archive, snapshot)
            path = self._prepare()
            self._restore(archive, first, path)
            dsn = loader.dsn(self.ours, path, **LOAD_PARAMETERS)
            self._copy_rows(tables, snapshot, dsn)
            after_rows()
            self.report("creating indexes and constraints")
            self._restore(archive, last, path, f"--jobs={STREAMS}")
        self.report("collecting statistics")
        session = self.scope.connect(dsn, loader.password)
        # A bare ANALYZE would log a warning for each system catalog, because the loader does not own them.
        if names := session.column(TO_ANALYZE):
            session.rows(f"ANALYZE {', '.join(names)}")
        self.scope.close(session)

    def _dump_schema(self, archive: Path, snapshot: str) -> tuple[list[str], list[str]]:
        """Write the archive, and return the entries to load before the rows and after them."""
        dump = [
            *(*schema_dump.DUMP, "--format=custom", "--no-acl", "--section=pre-data", "--section=post-data"),
            "--no-blobs",
            *(f"--exclude-schema={self.source.name}", f"--snapshot={snapshot}", f"--file={archive}"),
            f"--dbname={for_program(self.source.dsn(self.theirs, self.source.user))}",
        ]
        self.scope.run(Program(dump, self.source.password))
        keep_search_path_in(archive)

        def entries(*flags: str) -> list[str]:
            return loadable(self.scope.run(Program(["pg_restore", "--list", *flags, str(archive)])))

        first = entries("--section=pre-data")
        loaded = set(first)
        return first, [number for number in entries() if number not in loaded]

    def _prepare(self) -> list[str]:
        """Create the loader, the schemas and the extensions as on the source. Return the loader's search path."""
        there, here = self.source.admin(self.scope, self.theirs), self.target.admin(self.scope, self.ours)
        self.target.loader.create(here, LOAD_S)
        schemas, theirs, ours = (
            there.column(SCHEMAS),
            dict(there.rows(EXTENSIONS)),
            dict(here.rows(EXTENSIONS)),
        )
        extensions = {name: schema for name, schema in theirs.items() if name in ours}
        # Not every extension can change its schema. The database is empty, so nothing depends on one.
        for name in (name for name, schema in extensions.items() if schema != ours[name]):
            here.run("DROP EXTENSION IF EXISTS {} CASCADE", name)
        extensions |= {name: schema for name, schema in ours.items() if name not in theirs}
        if "public" not in (*schemas, *extensions.values()):
            with suppress(psycopg2.errors.DependentObjectsStillExist):
                here.rows("DROP SCHEMA IF EXISTS public")
        prepare_database(here, self.target.loader, schemas, extensions.items())
        path = read_search_path(there, self.owner)
        self.scope.close(there, here)
        return path

    def _restore(self, archive: Path, entries: Iterable[str], path: Sequence[str], *flags: str) -> None:
        listing, loader = archive.with_name("entries"), self.target.loader
        listing.write_text("".join(f"{number};\n" for number in entries), encoding="ascii")
        restore = loader.restore_command(self.ours, listing, path, **LOAD_PARAMETERS)
        self.scope.run(Program([*restore, *flags, str(archive)], loader.password))

    def _copy_rows(self, tables: Sequence[Table], snapshot: str, dsn: str) -> None:
        done: list[Table] = []
        total_mb = sum(table.size for table in tables) // MB

        def copy(table: Table) -> None:
            done_mb = sum(one.size for one in done) // MB
            self.report(f"copying rows: {len(done)} of {len(tables)} tables, {done_mb} of {total_mb} MB")
            self._copy_table(table, snapshot, dsn)
            done.append(table)

        with ThreadPoolExecutor(STREAMS, thread_name_prefix="move-copy") as threads:
            list(threads.map(copy, tables))

    def _copy_table(self, table: Table, snapshot: str, dsn: str) -> None:
        columns = f" ({', '.join(map(quoted, table.columns))})" if table.columns else ""
        # The binary format saves both servers the conversion of every value to and from text.
        encoding = "FORMAT binary" if table.has_plain_types else "FORMAT text"
        read = [
            *(*PSQL, f"--dbname={for_program(self.source.reader_dsn(self.theirs))}"),
            f"--command={import_snapshot(snapshot)}",
            f"--command=COPY {table.sql}{columns} TO STDOUT ({encoding})",
        ]
        write = [
            *(*PSQL, f"--dbname={dsn}", "--single-transaction"),
            f"--command=TRUNCATE ONLY {table.sql}",
            f"--command=COPY {table.sql}{columns} FROM STDIN ({encoding}, FREEZE)",
        ]
        self.scope.run(
            Program(read, self.source.reader_login[1]), Program(write, self.target.loader.password)
        )

    def _copy_large_objects(self, snapshot: str) -> None:
        there, here = self.at_snapshot(snapshot), self.target.admin(self.scope, self.ours)
        if large_objects.exist(there):
            self.report("copying large objects")
            large_objects.create(there, here, self.roles, self.owner)
            read = [
                *(*PSQL, f"--dbname={for_program(self.source.dsn(self.theirs, self.source.user))}"),
                *(f"--command={import_snapshot(snapshot)}", f"--command={large_objects.READ_PAGES}"),
            ]
            write = [*PSQL, f"--dbname={here.connection.dsn}", f"--command={large_objects.WRITE_PAGES}"]
            self.scope.run(Program(read, self.source.password), Program(write))
        self.scope.close(there, here)

    def _hand_over(self, there: Session, here: Session) -> list[Owned]:
        """Lock the loader out, set the owners and privileges, and drop the loader. Return what was set."""
        loader = self.target.loader
        loader.lock_out(here)
        remove_guard(here, loader)
        adds_maintain = self.source.major < 17 <= here.connection.server_version // 10000
        found = privileges.restrictions(privileges.read(there, builtin=True), here)
        wanted = privileges.wanted(found, self.roles, self.owner, adds_maintain=adds_maintain)
        apply_ownership(here, wanted, {*self.roles, "postgres"}, self.owner)
        loader.release(here, self.owner)
        loader.drop(here)
        privileges.copy_database_privileges(there, here, self.ours, self.roles)
        return wanted

    def _copy_parameters(self, there: Session, here: Session) -> list[str]:
        notes = list(parameters.copy_defaults(there, here, self.ours, self.roles))
        values = (
            self.source.session_values(self.scope, self.theirs),
            self.target.session_values(self.scope, self.ours),
        )
        return [*notes, *parameters.copy_server_values(*values, here, self.ours)]
