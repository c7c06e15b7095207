"""Write one table or database of a scratch copy as a manifest line, followed by a pg_dump archive.

This changes the scratch copy.
"""

from __future__ import annotations

import json
import logging
import subprocess
from collections.abc import Sequence
from dataclasses import asdict, replace
from typing import IO

from ha.backup.partial.compare import dump_flags, first_line, row_digests
from ha.backup.partial.contents import select_contents
from ha.backup.partial.describe_database import describe_database
from ha.backup.partial.isolate_table import isolate_table
from ha.backup.partial.request import Manifest, Refused, Request
from ha.backup.partial.sessions import LOAD_S, PARAMETERS, Sessions
from ha.backup.partial.trial_load import trial_load

__all__ = ["export"]

log = logging.getLogger("ha.restore")
ACCESS = """
SELECT format('GRANT %%s ON DATABASE %%I TO %%s%%s;', string_agg(privilege_type, ', ' ORDER BY privilege_type), datname,
    CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
    CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
FROM pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba)))
WHERE datname = %(name)s AND grantee <> datdba GROUP BY datname, grantee, is_grantable
UNION ALL
SELECT format('ALTER DATABASE %%I CONNECTION LIMIT %%s IS_TEMPLATE %%s ALLOW_CONNECTIONS %%s;',
    datname, datconnlimit, datistemplate::text, datallowconn::text)
FROM pg_database WHERE datname = %(name)s AND (datconnlimit <> -1 OR datistemplate OR NOT datallowconn)
"""
"""The statements that open a restored database to the roles that could enter the original."""
EVENT_TRIGGERS = "SELECT format('ALTER EVENT TRIGGER %I DISABLE', evtname) FROM pg_event_trigger"
TEMPORARY_SCHEMAS = (
    "SELECT format('DROP SCHEMA %I CASCADE', nspname) FROM pg_namespace WHERE nspname ^@ 'pg_temp_'"
)
"""The temporary tables of the source's sessions are still in the catalog, and may inherit from the wanted table."""
FORGET_PARAMETERS = """
UPDATE pg_db_role_setting SET setconfig = (
    SELECT array_agg(one) FROM unnest(setconfig) one WHERE one ~ '^(search_path=|[^=]*[.])') WHERE setrole = 0
"""
"""Removes PostgreSQL's own parameters from ALTER DATABASE SET and ALTER ROLE ALL SET, except the search path.

The temporary role may not override some of them, such as a library to preload that no longer exists.
"""
INVALID = -2
"""The datconnlimit of a database whose DROP DATABASE has not finished."""
LIST_S = 3600


def export(sessions: Sessions, request: Request, out: IO[bytes]) -> None:
    """Write the manifest and the archive. Raises Refused, psycopg2.Error and OSError."""
    log.info("reading the definitions")
    manifest = _describe(sessions, request)
    dsn = sessions.loader.dsn(request.database, **PARAMETERS)
    command = ["pg_dump", "--format=custom", "--compress=1", *dump_flags(request), f"--dbname={dsn}"]
    _admit(sessions)
    log.info("checking that the definitions can be loaded")
    definitions = trial_load(sessions, request, manifest, command)
    with (
        sessions.admin(request.database) as inside,
        sessions.as_loader(request.database, manifest.search_path) as loader,
    ):
        log.info("reading the rows for their checksums")
        rows = row_digests(inside, loader, request)
    _admit(sessions)
    log.info("starting the dump")
    contents, left_out = select_contents(_list(command, sessions.environment))
    manifest = replace(
        manifest, contents=contents, definitions=definitions, rows=rows, left_out=manifest.left_out + left_out
    )
    out.write(json.dumps(asdict(manifest)).encode() + b"\n")
    out.flush()
    done = subprocess.run(command, stdout=out, stderr=subprocess.PIPE, env=sessions.environment, check=False)
    if done.returncode:
        raise Refused(first_line(done.stderr) or "pg_dump was interrupted")


def _describe(sessions: Sessions, request: Request) -> Manifest:
    with sessions.admin() as home:
        limits = home.column("SELECT datconnlimit FROM pg_database WHERE datname = %s", (request.database,))
        if not limits:
            raise Refused(f"there was no database {request.database!r} at {request.at}")
        if limits == [INVALID]:
            raise Refused(
                f"DROP DATABASE had begun to delete {request.database!r} at {request.at}; choose an earlier time"
            )
        access = home.column(ACCESS, {"name": request.database})
        sessions.loader.create(home, LOAD_S)
        home.run("ALTER ROLE {} BYPASSRLS", request.role)
        home.run("ALTER DATABASE {} ALLOW_CONNECTIONS true CONNECTION LIMIT -1", request.database)
        home.run("GRANT CONNECT ON DATABASE {} TO {}", request.database, request.role)
    with sessions.admin(request.database) as inside:
        inside.run_generated(EVENT_TRIGGERS)
        inside.run_generated(TEMPORARY_SCHEMAS)
        database = None if request.table else describe_database(inside, request, access)
        inside.rows(FORGET_PARAMETERS)
        return database or isolate_table(sessions, inside, request)


def _admit(sessions: Sessions) -> None:
    with sessions.admin() as home:
        sessions.loader.admit(home)


def _list(command: Sequence[str], environment: dict[str, str]) -> str:
    """Return the table of contents of the archive that the command writes. Only the archive's beginning is read.

    Nothing else changes the scratch copy, so a second run of the command numbers the entries in the same way.
    """
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=environment) as dump:
        try:
            listed = subprocess.run(
                ["pg_restore", "--list"], stdin=dump.stdout, capture_output=True, timeout=LIST_S, check=False
            )
        finally:
            dump.kill()
        if listed.returncode:
            raise Refused(first_line(dump.communicate()[1] or listed.stderr))
    return listed.stdout.decode(errors="replace")
