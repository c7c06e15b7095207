"""Prepare a database that has no users' objects yet, so that the loader can fill it."""

from __future__ import annotations

from collections.abc import Iterable

from ha.loader.login import Loader
from ha.loader.session import Session

__all__ = ["install_guard", "prepare_database", "remove_guard"]

GRANTS = """
SELECT format('GRANT CONNECT, CREATE, TEMPORARY ON DATABASE %%I TO %%I', current_database(), %(role)s)
UNION ALL SELECT format('GRANT USAGE, CREATE ON SCHEMA %%I TO %%I', nspname, %(role)s) FROM pg_namespace
    WHERE nspname !~ '^(pg_|information_schema$)' AND pg_get_userbyid(nspowner) <> %(role)s
UNION ALL SELECT format('GRANT SELECT, INSERT, UPDATE ON %%s TO %%I', id::regclass, %(role)s)
    FROM pg_extension, unnest(extconfig) id
"""
"""The last part covers the tables of extensions whose rows pg_dump includes, such as PostGIS's spatial_ref_sys."""
OF_AN_EXTENSION = """
SELECT FROM pg_namespace n JOIN pg_depend ON classid = n.tableoid AND objid = n.oid AND deptype = 'e' WHERE nspname = %s
"""
GUARD = """
CREATE SCHEMA {0};
CREATE FUNCTION {0}.refuse_nested_ddl() RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE stack text;
BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    IF strpos(stack, chr(10)) > 0 THEN
        RAISE 'a function tried to run % during the load', tg_tag;
    END IF;
END $$;
CREATE EVENT TRIGGER {0} ON ddl_command_start EXECUTE FUNCTION {0}.refuse_nested_ddl()
"""


def prepare_database(
    inside: Session, loader: Loader, schemas: Iterable[str], extensions: Iterable[tuple[str, str]] = ()
) -> None:
    """Give the loader the schemas, create the missing extensions in theirs, and install the guard.

    The database has no users' functions yet, so the extensions' scripts cannot call one. Raises psycopg2.Error.
    """
    for schema in schemas:
        if not inside.rows(OF_AN_EXTENSION, (schema,)):
            inside.run("CREATE SCHEMA IF NOT EXISTS {0}; ALTER SCHEMA {0} OWNER TO {1}", schema, loader.role)
    for extension, schema in extensions:
        inside.run("CREATE EXTENSION IF NOT EXISTS {} SCHEMA {} CASCADE", extension, schema)
    inside.run_generated(GRANTS, {"role": loader.role})
    install_guard(inside, loader)


def install_guard(inside: Session, loader: Loader) -> None:
    """Keep functions from running DDL in this database. The guard's schema and event trigger are named as the role.

    The loader owns all objects, so a function could otherwise rewrite one that another role is about to own.
    """
    inside.run(GUARD, loader.role)


def remove_guard(inside: Session, loader: Loader) -> None:
    """Remove the guard, if it exists. Lock the loader out first."""
    inside.run("DROP SCHEMA IF EXISTS {} CASCADE", loader.role)
