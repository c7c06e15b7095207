"""Create an extension as a superuser without running a user's code.

An extension's script runs with its target schema, and those of the extensions that it requires, on the search path.
A user who may create objects there can overload a function or an operator that the script calls
(https://www.postgresql.org/docs/17/sql-createextension.html, "Caution").

- A relocatable extension is created in a temporary schema that no other session sees, and then moved.
- Where a user's schema has to be on the search path, the extension is refused if that schema has users' code.
  Trusted extensions are exempt: PostgreSQL lets the database's owner run their scripts as a superuser anyway.
"""

from __future__ import annotations

import secrets

import psycopg2
import psycopg2.extensions
from psycopg2 import sql

__all__ = ["UnsafeSchema", "create_extension"]

AVAILABLE = """
SELECT installed_version IS NOT NULL, trusted, relocatable, schema, coalesce(requires, '{}')::text[]
FROM pg_available_extensions JOIN pg_available_extension_versions USING (name)
WHERE name = %s AND version = default_version
"""
DEFAULT_SCHEMA = """
SELECT nspname FROM pg_namespace
WHERE nspname = 'public' OR nspowner = (SELECT datdba FROM pg_database WHERE datname = current_database())
ORDER BY nspname <> 'public', oid LIMIT 1
"""
"""Selects the schema for a new extension: `public`, else the first schema of the database's owner.

A search_path that users have set is ignored.
"""
USERS_CODE = """
SELECT pg_describe_object(catalog, object, 0) FROM (
  SELECT tableoid, oid, pronamespace, proowner FROM pg_proc WHERE prorettype <> 'trigger'::regtype
  UNION ALL SELECT tableoid, oid, oprnamespace, oprowner FROM pg_operator
  UNION ALL SELECT tableoid, oid, typnamespace, typowner FROM pg_type WHERE typtype = 'd'
) AS code (catalog, object, namespace, owner)
WHERE owner NOT IN (SELECT oid FROM pg_roles WHERE rolsuper) AND namespace IN (
  SELECT oid FROM pg_namespace WHERE nspname = %s
  UNION SELECT extnamespace FROM pg_extension WHERE extname = ANY (%s))
ORDER BY 1 LIMIT 1
"""
"""Finds a function, operator or domain that a non-superuser owns, in the given schema or the given extensions' ones."""
Cursor = psycopg2.extensions.cursor


class UnsafeSchema(psycopg2.Error):
    """The script of an extension could call a user's code as a superuser."""


def create_extension(session: psycopg2.extensions.connection, name: str) -> None:
    """Create an extension and those that it requires, if missing, in one transaction. Raises psycopg2.Error."""
    with session, session.cursor() as cursor:
        cursor.execute(DEFAULT_SCHEMA)
        (schema,) = cursor.fetchone() or (None,)
        _create(cursor, name, schema)


def _create(cursor: Cursor, name: str, default_schema: str | None) -> None:
    cursor.execute(AVAILABLE, (name,))
    # For an extension that the image lacks, CREATE EXTENSION below reports the error.
    installed, trusted, relocatable, own_schema, requires = cursor.fetchone() or (
        False,
        True,
        False,
        None,
        [],
    )
    if installed:
        return
    for required in requires:
        _create(cursor, required, default_schema)
    schema = own_schema or default_schema
    if not trusted:
        _refuse_users_code(cursor, name, None if relocatable else schema, requires)
    if own_schema or schema is None:
        _execute(cursor, "CREATE EXTENSION {}", name)
    elif not relocatable:
        _execute(cursor, "CREATE EXTENSION {} SCHEMA {}", name, schema)
    else:
        private = f"kube_flask_{secrets.token_hex(8)}"
        _execute(cursor, "CREATE SCHEMA {0}; CREATE EXTENSION {1} SCHEMA {0}", private, name)
        _execute(cursor, "ALTER EXTENSION {} SET SCHEMA {}; DROP SCHEMA {}", name, schema, private)


def _refuse_users_code(cursor: Cursor, name: str, schema: str | None, requires: list[str]) -> None:
    cursor.execute(USERS_CODE, (schema, requires))
    if found := cursor.fetchone():
        raise UnsafeSchema(
            f"the script of {name} runs as a superuser and could call {found[0]}, which an ordinary role owns; "
            f"review that schema, then run CREATE EXTENSION {name} as postgres"
        )


def _execute(cursor: Cursor, statement: str, *names: str) -> None:
    cursor.execute(sql.SQL(statement).format(*map(sql.Identifier, names)))
