"""Create the schema or the database that receives the copy. Only the temporary role can enter it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

import psycopg2

from ha.backup.partial.request import Manifest, Refused, Request
from ha.backup.partial.sessions import Sessions
from ha.loader.empty_database import prepare_database
from ha.loader.session import Session

__all__ = ["create_database", "create_schema", "lend_access"]

FIND = "SELECT classid = 'pg_proc'::regclass, objid FROM pg_get_object_address(%s, %s::text[], %s::text[])"
ACCESS = """
WITH needed AS (SELECT oid, pronamespace, prorettype = 'trigger'::regtype AS is_trigger
    FROM pg_proc WHERE oid = ANY (%(functions)s::oid[]))
SELECT format('GRANT USAGE ON SCHEMA %%I TO %%I', nspname, %(role)s) FROM pg_namespace
WHERE nspname !~ '^pg_' AND NOT has_schema_privilege(%(role)s, oid, 'USAGE')
AND (has_schema_privilege(%(owner)s, oid, 'USAGE') OR oid IN (SELECT pronamespace FROM needed WHERE is_trigger))
UNION ALL
SELECT format('GRANT USAGE ON TYPE %%s TO %%I', oid::regtype, %(role)s) FROM pg_type
WHERE typacl IS NOT NULL AND NOT has_type_privilege(%(role)s, oid, 'USAGE')
UNION ALL
SELECT format('GRANT EXECUTE ON ROUTINE %%s TO %%I', p.oid::regprocedure, %(role)s)
FROM pg_proc p JOIN pg_language l ON l.oid = prolang LEFT JOIN needed ON needed.oid = p.oid
WHERE p.oid >= 16384 AND NOT has_function_privilege(%(role)s, p.oid, 'EXECUTE') AND (is_trigger
    OR has_function_privilege(%(owner)s, p.oid, 'EXECUTE')
        AND (needed.oid IS NOT NULL OR lanpltrusted AND NOT prosecdef))
"""
"""A table may use schemas, types and functions that are closed to PUBLIC. The role gets those that the table names,
and the functions that run with their caller's rights. It gets no right to any table."""


def lend_access(inside: Session, role: str, owner: str, needs: Iterable[Sequence[Any]]) -> None:
    """Let a role use what a table of `owner` depends on. Raises Refused if some of that no longer exists."""
    functions, missing = [], []
    for kind, names, arguments in needs:
        try:
            [(is_function, oid)] = inside.rows(FIND, (kind, names, arguments))
        except psycopg2.ProgrammingError:
            missing.append(f"{kind} {'.'.join(names)}")
        else:
            functions += [oid] if is_function else []
    if missing:
        raise Refused(
            f"the table needs what no longer exists: {', '.join(missing)}; --database restores that too"
        )
    inside.run_generated(ACCESS, {"role": role, "owner": owner, "functions": functions})


def create_schema(sessions: Sessions, request: Request, manifest: Manifest) -> None:
    """Create the schema for a table. Raises Refused and psycopg2.Error."""
    role = sessions.loader.role
    with sessions.admin(request.database) as inside:
        lend_access(inside, role, manifest.owner, manifest.needs)
        inside.run("CREATE SCHEMA {} AUTHORIZATION {}", request.new_name, role)
        inside.run("GRANT CONNECT ON DATABASE {} TO {}", request.database, role)


def create_database(sessions: Sessions, name: str, manifest: Manifest) -> None:
    """Create a database with the manifest's schemas and extensions. Raises psycopg2.Error."""
    role = sessions.loader.role
    with sessions.admin() as home:
        # The cleanup recognizes an unfinished database by its owner at first, and then by the role's privilege.
        [create] = home.column("SELECT format('CREATE DATABASE %%I OWNER %%I', %s, %s)", (name, role))
        home.rows(f"{create} TEMPLATE template0 ALLOW_CONNECTIONS false {manifest.options}")
        # As the owner, the role could open the database to others, or change its settings.
        home.run(
            "ALTER DATABASE {0} OWNER TO CURRENT_USER; REVOKE ALL ON DATABASE {0} FROM PUBLIC;"
            "GRANT CONNECT ON DATABASE {0} TO {1}; ALTER DATABASE {0} ALLOW_CONNECTIONS true",
            *(name, role),
        )
        # A superuser's materialized views are filled from tables that may force row-level security.
        home.run("ALTER ROLE {} BYPASSRLS", role)
    with sessions.admin(name) as inside:
        if "public" not in manifest.schemas:
            inside.rows("DROP SCHEMA public")
        prepare_database(inside, sessions.loader, manifest.schemas, manifest.extensions)
