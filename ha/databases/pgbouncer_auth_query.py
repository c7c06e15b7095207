"""Maintain the SQL functions and the roles with which PgBouncer's `auth_query` gets a role's SCRAM verifier.

One more function shows the pooler agents when pg_hba.conf has changed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

import psycopg2.extensions

from ha.base.twin_logins import twin

__all__ = ["LOOKUP_ROLES", "keep_lookup_roles", "keep_pool_login"]

LOOKUP = "kube_flask.lookup"
LOOKUP_ROLES = {"monitor": LOOKUP, twin("monitor"): twin(LOOKUP)}
"""PgBouncer's own roles, by the role whose password each has. Unlike `monitor`, they get no reserved slot."""

BODY = """
SELECT rolname, rolpassword FROM pg_authid
WHERE rolname = who AND rolcanlogin AND NOT rolsuper AND rolpassword IS NOT NULL
AND coalesce(rolvaliduntil > now(), true)
"""
"""The function's body. It omits superusers, so that a client that logs in as `monitor` cannot read their verifiers."""
IS_KEPT = """
SELECT FROM pg_proc WHERE oid = to_regprocedure(%s) AND prosrc = %s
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
HBA_BODY = "SELECT modification FROM pg_stat_file(current_setting('hba_file'))"
CREATE_HBA = """
CREATE OR REPLACE FUNCTION kube_flask.hba_modified() RETURNS timestamptz
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %s;
REVOKE ALL ON FUNCTION kube_flask.hba_modified() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION kube_flask.hba_modified() TO monitor
"""
LOOKUP_BODY = """
SELECT * FROM kube_flask.pool_login(who) WHERE EXISTS (
    SELECT FROM pg_authid caller JOIN pg_authid monitor USING (rolpassword)
    WHERE caller.rolname = session_user AND monitor.rolname IN ('monitor', 'monitor.twin'))
"""
"""Answers only while the caller has the password of `monitor`. After a rollback, no agent updates the lookup role, and
its old password must not outlive a rotation.
"""
LOOKUP_IS_KEPT = f"""
SELECT FROM pg_proc, pg_roles r, pg_database d
WHERE pg_proc.oid = to_regprocedure('kube_flask.pool_lookup(name)') AND prosrc = %s
AND rolname = '{LOOKUP}' AND rolcanlogin AND rolconnlimit < 0 AND datname = current_database()
AND has_database_privilege(r.oid, d.oid, 'CONNECT') AND has_schema_privilege(r.oid, pronamespace, 'USAGE')
AND has_function_privilege(r.oid, pg_proc.oid, 'EXECUTE')
AND NOT has_function_privilege('public', pg_proc.oid, 'EXECUTE')
"""
CREATE_LOOKUP = f"""
CREATE OR REPLACE FUNCTION kube_flask.pool_lookup(who name) RETURNS TABLE (usename name, passwd text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %s;
REVOKE ALL ON FUNCTION kube_flask.pool_lookup(name) FROM PUBLIC;
ALTER ROLE "{LOOKUP}" LOGIN CONNECTION LIMIT -1;
GRANT CONNECT ON DATABASE {{database}} TO "{LOOKUP}";
GRANT USAGE ON SCHEMA kube_flask TO "{LOOKUP}";
GRANT EXECUTE ON FUNCTION kube_flask.pool_lookup(name) TO "{LOOKUP}"
"""


def keep_lookup_roles(
    session: psycopg2.extensions.connection,
    verifiers: Mapping[str, str | None],
    defaults: Callable[[str, str], Iterator[str]],
) -> None:
    """Give the lookup roles the verifiers of `monitor` and its twin. Raises psycopg2.Error.

    `verifiers` covers the roles that may log in or have a password. `defaults` yields a role's ALTER ROLE statements.
    """
    for source, name in LOOKUP_ROLES.items():
        verifier, role = verifiers.get(source), f'"{name}"'
        if verifier == verifiers.get(name):
            continue
        with session.cursor() as cursor:
            if verifier is None:
                cursor.execute(f"ALTER ROLE {role} NOLOGIN PASSWORD NULL")
                if name != LOOKUP:
                    cursor.execute(f"DROP ROLE {role}")
                continue
            cursor.execute("SELECT FROM pg_roles WHERE rolname = %s", (name,))
            verb = "ALTER" if cursor.rowcount and name == LOOKUP else "CREATE"
            statements = [
                # Never reuse an existing twin: the user who created it could read the verifiers.
                *([f"DROP ROLE IF EXISTS {role}"] if name != LOOKUP else []),
                f"{verb} ROLE {role} LOGIN CONNECTION LIMIT -1 VALID UNTIL 'infinity' PASSWORD %s",
                *([f'GRANT "{LOOKUP}" TO {role}'] if name != LOOKUP else []),
                *defaults(role, "monitor"),
            ]
            cursor.execute("; ".join(statements), (verifier,))


def keep_pool_login(cursor: psycopg2.extensions.cursor) -> None:
    """Create or repair the functions in the platform's own database. Raises psycopg2.Error."""
    for name, create, body in (("pool_login(name)", CREATE, BODY), ("hba_modified()", CREATE_HBA, HBA_BODY)):
        cursor.execute(IS_KEPT, (f"kube_flask.{name}", body))
        if not cursor.rowcount:
            cursor.execute(create, (body,))
    cursor.execute("SELECT FROM pg_roles WHERE rolname = %s", (LOOKUP,))
    if not cursor.rowcount:
        return
    cursor.execute(LOOKUP_IS_KEPT, (LOOKUP_BODY,))
    if not cursor.rowcount:
        database = psycopg2.extensions.quote_ident(cursor.connection.info.dbname, cursor)
        cursor.execute(CREATE_LOOKUP.format(database=database), (LOOKUP_BODY,))
