"""Copy one database as of a new replication slot's snapshot, and then subscribe to that slot.

Rows are loaded before any index exists, and with COPY FREEZE. Without FREEZE, the first index build would set hint
bits and so write every page to the WAL a second time.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import psycopg2.errors

from ha.backup.partial.ownership import owners
from ha.move import catalog
from ha.move.catalog import Table
from ha.move.scope import MoveError, Program, Scope, Session, quoted
from ha.move.source import Source
from ha.move.target import Target

__all__ = ["InitialCopy", "copy_sequences", "loadable"]

STREAMS = 2
MB = 1 << 20
PSQL = ("psql", "--no-psqlrc", "--quiet", "--no-password", "--set=ON_ERROR_STOP=1")
ENTRY = re.compile(r"(\d+); (\d+) \d+ (.*)")
"""A line of `pg_restore --list`: the entry's number, its catalog's OID, and a description that ends in the owner."""
PG_DEFAULT_ACL, NOT_LOADED = "826", ("2615", "3079", "3466")
"""Schemas and extensions are created separately, and only a superuser can create an event trigger."""
NOT_LOADED_TEXTS = ("COMMENT - EXTENSION ", "COMMENT - EVENT TRIGGER ", "ACL pg_catalog ")
SCHEMAS = "SELECT nspname FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$|kube_flask_move)'"
EXTENSIONS = "SELECT extname, nspname FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace"
DEFAULTS = """
SELECT coalesce(rolname, ''), split_part(setting, '=', 1), substr(setting, strpos(setting, '=') + 1)
FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) setting
WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
ORDER BY setdatabase
"""
"""The values of ALTER ROLE SET and ALTER DATABASE SET. Those for this database come last, so that they win."""
CONTEXT = "SELECT context FROM pg_settings WHERE lower(name) = lower(%s)"
SETVAL = """
SELECT count(setval(name::regclass, value, is_called))
FROM unnest(%s::text[], %s::bigint[], %s::boolean[]) AS sequences (name, value, is_called)
"""


def loadable(listing: str, roles: Collection[str]) -> list[str]:
    """Return the numbers of the archive's entries that a role without superuser rights loads."""
    entries = [match.groups() for line in listing.split("\n") if (match := ENTRY.fullmatch(line))]
    return [
        number
        for number, kind, text in entries
        if kind not in NOT_LOADED
        and not text.startswith(NOT_LOADED_TEXTS)
        and (kind != PG_DEFAULT_ACL or text.rpartition(" ")[2] in roles)
    ]


def copy_sequences(reader: Session, loader: Session, names: Sequence[str]) -> None:
    """Give the target's sequences the source's values, and read them back. Raises MoveError."""
    values = catalog.sequence_values(reader, names)
    loader.rows(SETVAL, (list(names), [value for value, _ in values], [called for _, called in values]))
    if catalog.sequence_values(loader, names) != values:
        raise MoveError("the target's sequences differ from the source's")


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

    def run(self, slot: str, tables: Sequence[Table], on_slot: Callable[[], None]) -> None:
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
        with TemporaryDirectory(prefix="move-") as folder:
            archive = Path(folder, "schema")
            self.report("copying the schema")
            before_rows, after_rows = self._dump_schema(archive, snapshot)
            self._create_schemas()
            self._restore(archive, before_rows, f"--role={self.owner}")
            self._set_owners()
            self._copy_rows(tables, snapshot)
            # The snapshot keeps VACUUM on the source from removing dead rows.
            self.scope.close(walsender)
            self.report("creating indexes and constraints")
            self._restore(archive, after_rows, f"--jobs={STREAMS}")
        self._set_owners()
        self._copy_defaults()
        bypass = any(table.forces_row_security for table in tables)
        self.target.subscribe(self.scope, self.source, self.ours, self.theirs, slot, bypass=bypass)

    def _dump_schema(self, archive: Path, snapshot: str) -> tuple[list[str], list[str]]:
        """Write the archive, and return the entries to load before the rows and after them."""
        dump = [
            *("pg_dump", "--no-password", "--format=custom", "--section=pre-data", "--section=post-data"),
            *("--no-publications", "--no-subscriptions", "--no-security-labels", "--lock-wait-timeout=60s"),
            *(f"--exclude-schema={self.source.name}", f"--snapshot={snapshot}", f"--file={archive}"),
            f"--dbname={self.source.reader_dsn(self.theirs)}",
        ]
        self.scope.run(Program(dump, self.source.reader_login[1]))

        def entries(*flags: str) -> list[str]:
            return loadable(
                self.scope.run(Program(["pg_restore", "--list", *flags, str(archive)])), self.roles
            )

        # Privileges come after the owners are set, because a change of the owner rewrites them.
        first = entries("--section=pre-data", "--no-acl")
        loaded = set(first)
        return first, [number for number in entries() if number not in loaded]

    def _restore(self, archive: Path, entries: Iterable[str], flag: str) -> None:
        listing = archive.with_name("entries")
        listing.write_text("".join(f"{number};\n" for number in entries), encoding="ascii")
        restore = [
            *("pg_restore", "--no-password", "--exit-on-error", "--no-owner", "--no-tablespaces", flag),
            *(f"--use-list={listing}", f"--dbname={self.target.dsn(self.ours)}", str(archive)),
        ]
        self.scope.run(Program(restore, self.target.loader_password))

    def _create_schemas(self) -> None:
        """Create the schemas, and move each extension into the one that it has on the source."""
        there, here = self.source.admin(self.scope, self.theirs), self.target.admin(self.scope, self.ours)
        for schema in there.column(SCHEMAS):
            here.run("CREATE SCHEMA IF NOT EXISTS {} AUTHORIZATION {}", schema, self.owner)
        for extension, schema in set(there.rows(EXTENSIONS)) - set(here.rows(EXTENSIONS)):
            here.run("ALTER EXTENSION {} SET SCHEMA {}", extension, schema)
        self.scope.close(there, here)

    def _set_owners(self) -> None:
        """Set the owners. The superuser runs only text from the target's own catalog, never from the source."""
        there, here = self.source.admin(self.scope, self.theirs), self.target.admin(self.scope, self.ours)
        on_source = {statement.rpartition(" OWNER TO ")[0]: role for role, statement in owners(there)}
        for present, statement in owners(here):
            alter = statement.rpartition(" OWNER TO ")[0]
            wanted = on_source[alter] if on_source.get(alter) in self.roles else self.owner
            if alter in on_source and wanted != present.replace("pg_database_owner", self.owner):
                here.rows(f"{alter} OWNER TO {quoted(wanted)}")
        self.scope.close(there, here)

    def _copy_rows(self, tables: Sequence[Table], snapshot: str) -> None:
        done: list[Table] = []
        total_mb = sum(table.size for table in tables) // MB

        def copy(table: Table) -> None:
            done_mb = sum(one.size for one in done) // MB
            self.report(f"copying rows: {len(done)} of {len(tables)} tables, {done_mb} of {total_mb} MB")
            self._copy_table(table, snapshot)
            done.append(table)

        with ThreadPoolExecutor(STREAMS, thread_name_prefix="move-copy") as threads:
            list(threads.map(copy, tables))

    def _copy_table(self, table: Table, snapshot: str) -> None:
        columns = f" ({', '.join(map(quoted, table.columns))})" if table.columns else ""
        # The binary format saves both servers the conversion of every value to and from text.
        encoding = "FORMAT binary" if table.has_plain_types else "FORMAT text"
        read = [
            *(*PSQL, f"--dbname={self.source.reader_dsn(self.theirs)}"),
            "--command=BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY",
            "--command=SET TRANSACTION SNAPSHOT '{}'".format(snapshot.replace("'", "")),
            f"--command=COPY {table.sql}{columns} TO STDOUT ({encoding})",
        ]
        write = [
            *(*PSQL, f"--dbname={self.target.dsn(self.ours)}", "--single-transaction"),
            f"--command=TRUNCATE ONLY {table.sql}",
            f"--command=COPY {table.sql}{columns} FROM STDIN ({encoding}, FREEZE)",
        ]
        self.scope.run(
            Program(read, self.source.reader_login[1]), Program(write, self.target.loader_password)
        )

    def _copy_defaults(self) -> None:
        """Copy the roles' and the database's defaults that any user may set, such as search_path."""
        there, here = self.source.admin(self.scope, self.theirs), self.target.admin(self.scope, self.ours)
        for role, name, value in there.rows(DEFAULTS):
            context = here.column(CONTEXT, (name,))
            if (role and role not in self.roles) or not (
                context == ["user"] or (not context and "." in name)
            ):
                continue
            whose = f"ROLE {quoted(role)} IN DATABASE" if role else "DATABASE"
            alter = f"ALTER {whose} {quoted(self.ours)} SET {quoted(name)} FROM CURRENT".replace("%", "%%")
            # FROM CURRENT keeps a list such as search_path intact. The value lasts only for this transaction.
            here.rows(f"SELECT set_config(%s, %s, true); {alter}", (name, value))
        self.scope.close(there, here)
