"""Maintain the SQL function from which PgBouncer's `auth_query` gets a role's SCRAM verifier."""

from __future__ import annotations

import psycopg2.extensions

__all__ = ["keep_pool_login"]

BODY = """
SELECT rolname, rolpassword FROM pg_authid
WHERE rolname = who AND rolcanlogin AND NOT rolsuper AND rolpassword IS NOT NULL
AND coalesce(rolvaliduntil > now(), true)
"""
"""The function's body. It omits superusers, so that a client that logs in as `monitor` cannot read their verifiers."""
IS_KEPT = """
SELECT FROM pg_proc WHERE oid = to_regprocedure('kube_flask.pool_login(name)') AND prosrc = %s
AND has_schema_privilege('monitor', pronamespace, 'USAGE')
AND has_function_privilege('monitor', oid, 'EXECUTE') AND NOT has_function_privilege('public', oid, 'EXECUTE')
"""
CREATE = """
CREATE OR REPLACE FUNCTION kube_flask.pool_login(who name) RETURNS TABLE (usename name, passwd text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %s;
REVOKE ALL ON FUNCTION kube_flask.pool_login(name) FROM PUBLIC;
GRANT USAGE ON SCHEMA kube_flask TO monitor;
GRANT EXECUTE ON FUNCTION kube_flask.pool_login(name) TO monitor
"""
"""These statements run as one transaction, so that PUBLIC can never execute the function."""


def keep_pool_login(cursor: psycopg2.extensions.cursor) -> None:
    """Create or repair the function in the platform's own database. Raises psycopg2.Error."""
    cursor.execute(IS_KEPT, (BODY,))
    if not cursor.rowcount:
        cursor.execute(CREATE, (BODY,))
