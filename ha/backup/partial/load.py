"""Load an exported table into a new schema, or an exported database into a new database, on the primary.

Until the copy is complete, the temporary role owns the new schema or has a privilege on the new database. `discard`
drops only that, so it cannot touch live data, and it also works on another primary after a failover.
"""

from __future__ import annotations

import logging
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryFile
from typing import IO

import psycopg2
import psycopg2.errors

from ha.backup.partial.compare import changed_definitions, definitions, row_digests
from ha.backup.partial.destination import create_database, create_schema
from ha.backup.partial.request import Manifest, Outcome, Refused, Request
from ha.backup.partial.sessions import LOAD_S, PARAMETERS, Sessions
from ha.databases.access_catalog import RESTORED
from ha.loader.archive import HEAD_BYTES, keep_search_path, split_names
from ha.loader.empty_database import remove_guard
from ha.loader.materialized_views import fill_views
from ha.loader.ownership import apply_ownership, from_json, ownership_differences
from ha.loader.session import Session, quoted

__all__ = ["check_names", "check_space", "copy_exists", "discard", "load"]

log = logging.getLogger("ha.restore")
MB = 1 << 20
USABLE = 0.7
"""The share of the free space that the copy may take. The rest is for its WAL and for the live data."""
IS_DATABASE = "SELECT FROM pg_database WHERE datname = %s"
IS_SCHEMA = "SELECT FROM pg_namespace WHERE nspname = %s"
PUBLICATIONS = "SELECT pubname FROM pg_publication WHERE puballtables AND pubinsert ORDER BY 1"
UNFINISHED = """
SELECT format('DROP DATABASE %%I WITH (FORCE)', datname) FROM pg_database, pg_roles r
WHERE datname = %s AND rolname = %s AND (datdba = r.oid OR r.oid IN (SELECT grantee FROM aclexplode(datacl)))
"""
LISTS = ("search_path", "temp_tablespaces", "session_preload_libraries", "local_preload_libraries")
"""The parameters for which SET takes each name as a value of its own (GUC_LIST_QUOTE)."""


def check_names(sessions: Sessions, request: Request) -> None:
    """Raise Refused if the new name is taken, or if a table has no database to go into or would be published."""
    with sessions.admin() as admin:
        if not request.table:
            if admin.rows(IS_DATABASE, (request.new_name,)):
                raise Refused(
                    f"the database {request.new_name!r} exists already; choose another name with --as"
                )
            return
        if not admin.rows(IS_DATABASE, (request.database,)):
            raise Refused(
                f"there is no database {request.database!r}: a table is written as DATABASE.TABLE or "
                "DATABASE.SCHEMA.TABLE, and a dropped database is restored with --database"
            )
    with sessions.admin(request.database) as admin:
        if admin.rows(IS_SCHEMA, (request.new_name,)):
            raise Refused(f"the schema {request.new_name!r} exists already; choose another name with --as")
        if not request.allow_publication and (found := admin.column(PUBLICATIONS)):
            raise Refused(
                f"the publication {found[0]!r} is FOR ALL TABLES, so the copy's rows would stop every subscriber "
                "that lacks the new table; use --database, or else --allow-publication"
            )


def check_space(size: int, free: int) -> None:
    """Raise Refused if a copy of this size would leave the primary's volume too full."""
    if size > free * USABLE:
        raise Refused(
            f"the copy takes {size // MB} MB and more for its WAL, and the primary has {free // MB} MB free; "
            "enlarge the volumes with `kube-flask grow`"
        )


def load(sessions: Sessions, request: Request, manifest: Manifest, archive: IO[bytes]) -> Outcome:
    """Load the archive completely or not at all. Raises Refused, psycopg2.Error, RuntimeError and OSError."""
    check_names(sessions, request)
    with sessions.admin() as home:
        roles = set(home.column("SELECT rolname FROM pg_roles"))
        owners = {one.owner for one in from_json(manifest.ownership) if one.kind == "own"}
        if missing := sorted({manifest.owner, *owners} - roles):
            raise Refused(f"the owner {missing[0]!r} no longer exists; create that role first")
        sessions.loader.create(home, LOAD_S, sessions=1)
        # The live database's event triggers expect their users' rights, and may send the DDL elsewhere.
        if request.table and home.connection.server_version >= 170000:
            home.run("ALTER ROLE {} SET event_triggers = off", request.role)
    database = request.database if request.table else request.new_name
    try:
        if request.table:
            create_schema(sessions, request, manifest)
        else:
            create_database(sessions, database, manifest)
        log.info("loading the definitions, the rows and any indexes")
        _run_pg_restore(sessions, database, manifest, archive)
        log.info("comparing the copy with the backup")
        differences = _verify(sessions, request, manifest, database)
        log.info("setting the owners and privileges")
        with sessions.admin(database) as inside:
            schema, wanted = request.new_name if request.table else "", from_json(manifest.ownership)
            apply_ownership(inside, wanted, roles, manifest.owner, schema)
            differences += [
                f"the privileges on {one}" for one in ownership_differences(inside, wanted, schema)
            ]
        left_out = (_finish_table if request.table else _finish_database)(sessions, request, manifest)
    except BaseException:
        # If the server is down, the command repeats this on the next primary.
        with suppress(psycopg2.Error):
            discard(sessions, request)
        raise
    return Outcome(manifest.left_out + left_out, differences)


def discard(sessions: Sessions, request: Request) -> None:
    """Drop what an unfinished load has created. After a finished one, this does nothing. Raises psycopg2.Error."""
    loader = sessions.loader
    with sessions.admin() as home:
        if not loader.exists(home):
            return
        # The load and the command may both clean up at once.
        home.rows("SELECT pg_advisory_lock(hashtext(%s))", (loader.role,))
        with suppress(psycopg2.errors.UndefinedObject):
            loader.lock_out(home)
            if not request.table:
                home.run_generated(UNFINISHED, (request.new_name, loader.role))
            elif home.rows(IS_DATABASE, (request.database,)):
                with sessions.admin(request.database) as inside:
                    loader.release(inside)
            loader.drop(home)


def copy_exists(sessions: Sessions, request: Request) -> bool:
    """Return whether the new database or schema exists. After `discard`, that means that the load has finished."""
    with sessions.admin() as home:
        has_database = bool(
            home.rows(IS_DATABASE, (request.database if request.table else request.new_name,))
        )
    if not (has_database and request.table):
        return has_database
    with sessions.admin(request.database) as inside:
        return bool(inside.rows(IS_SCHEMA, (request.new_name,)))


def _run_pg_restore(sessions: Sessions, database: str, manifest: Manifest, archive: IO[bytes]) -> None:
    with NamedTemporaryFile("w") as contents, TemporaryFile() as errors:
        contents.write("".join(f"{entry};\n" for entry in manifest.contents))
        contents.flush()
        command = sessions.loader.restore_command(
            database, Path(contents.name), manifest.search_path, **PARAMETERS
        )
        restore = subprocess.Popen(
            ["timeout", str(LOAD_S), "nice", "-n", "15", *command],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=errors,
            env=sessions.environment,
        )
        assert restore.stdin
        try:
            # If pg_restore stops reading, its own error says why.
            with suppress(BrokenPipeError), restore.stdin:
                restore.stdin.write(keep_search_path(archive.read(HEAD_BYTES)))
                shutil.copyfileobj(archive, restore.stdin)
            restore.wait()
        finally:
            restore.terminate()
            restore.wait()
        if restore.returncode:
            errors.seek(max(0, errors.tell() - MB))
            raise Refused(_why_failed(errors.read().decode(errors="replace"), is_table=bool(manifest.tables)))


def _why_failed(output: str, *, is_table: bool) -> str:
    lines = output.splitlines()
    why = next((line for line in lines if "error:" in line), "pg_restore was interrupted")
    why = " ".join(why.removeprefix("pg_restore: error:").replace("ERROR:", "").split())
    why = why.removeprefix("could not execute query: ")
    advice = "; --database restores that too" if is_table and why.endswith("does not exist") else ""
    statement = next((line for line in lines if line.startswith("Command was: ")), "")
    where = f" in {statement.removeprefix('Command was: ')[:100]}" if statement else ""
    return f"the load failed{where}: {why}{advice}"


def _verify(sessions: Sessions, request: Request, manifest: Manifest, database: str) -> list[str]:
    """Lock the temporary role out, and return the tables whose rows differ. Raises Refused if a definition does."""
    with sessions.admin(database) as inside:
        with sessions.as_loader(database, manifest.search_path) as loader:
            # A superuser's views are filled here, because their queries must not run with their owner's rights.
            superusers = inside.column("SELECT rolname FROM pg_roles WHERE rolsuper")
            theirs = {one.identity for one in from_json(manifest.ownership) if one.owner in superusers}
            fill_views(loader, theirs.intersection(manifest.views))
        # In another session, because those queries may have changed the settings of theirs.
        with sessions.as_loader(database, manifest.search_path) as loader:
            rows = row_digests(inside, loader, request)
        sessions.loader.lock_out(inside)
        remove_guard(inside, sessions.loader)
    if changed := changed_definitions(manifest.definitions, definitions(sessions, request, database)):
        raise Refused(
            f"the copy was deleted, because it differed from the backup in {', '.join(changed[:10])}"
        )
    return [f"the rows of {table}" for table, digest in manifest.rows.items() if rows.get(table) != digest]


def _finish_table(sessions: Sessions, request: Request, manifest: Manifest) -> list[str]:
    with sessions.admin(request.database) as inside:
        inside.run("BEGIN; ALTER SCHEMA {} OWNER TO {}", request.new_name, manifest.owner)
        inside.run(f"COMMENT ON SCHEMA {{}} IS '{RESTORED}'", request.new_name)
        # Without an heir, who would also get whatever a user's function has created during the load.
        sessions.loader.release(inside)
        sessions.loader.drop(inside)
        inside.rows("COMMIT")
    return []


def _finish_database(sessions: Sessions, request: Request, manifest: Manifest) -> list[str]:
    """Give the database its owner and settings, and fill its materialized views. Return what failed."""
    name = request.new_name
    with sessions.admin() as home:
        home.run("ALTER DATABASE {} OWNER TO {}", name, manifest.owner)
        home.rows(f"COMMENT ON DATABASE {quoted(name).replace('%', '%%')} IS %s", (manifest.comment,))
        left_out = [why for setting in manifest.settings if (why := _set(home, name, *setting))]
    with sessions.admin(name) as inside:
        inside.rows(f"SET statement_timeout = '{LOAD_S}s'")
        failed = fill_views(inside, manifest.views)
    with sessions.admin(name) as inside:
        inside.rows("BEGIN")
        sessions.loader.release(inside, manifest.owner)
        sessions.loader.drop(inside)
        inside.rows("COMMIT")
    return left_out + [f"the rows of the materialized view {view}: {why}" for view, why in failed.items()]


def _set(home: Session, database: str, role: str, name: str, value: str) -> str:
    """Set a default of the database, or of a role in it. Return a description if that fails, or else ""."""
    whose = f"ROLE {quoted(role)} IN DATABASE" if role else "DATABASE"
    alter = f"ALTER {whose} {quoted(database)} SET {quoted(name)} TO ".replace("%", "%%")
    values = (split_names(home, value) or [""]) if name in LISTS else [value]
    try:
        home.rows(alter + ", ".join(["%s"] * len(values)), values)
    except (psycopg2.ProgrammingError, psycopg2.DataError) as error:
        return f"the setting {name} of {role or 'the database'}: {error.diag.message_primary}"
    return ""
