"""Rename the roles and databases whose names would stop the platform. Only CREATEROLE or CREATEDB can make them.

PostgreSQL has no way to reserve a name: event triggers do not fire for roles and databases.
"""

from __future__ import annotations

import logging

import psycopg2.extensions

from ha.base.twin_logins import TWINNED
from ha.databases.pgbouncer_auth_query import LOOKUP
from ha.postgres.sessions.sql import prepared

__all__ = ["BY_CREATOR", "free_reserved_names"]

log = logging.getLogger("ha.roles")
BY_CREATOR = (
    """grantor = 10 AND admin_option AND to_jsonb(m) @> '{"set_option": false, "inherit_option": false}'"""
)
"""Matches the membership `m` that PostgreSQL gives an ordinary role in a role that it creates. It cannot revoke that.

The options are read as JSON because PostgreSQL 15, on which unit tests may run, lacks their columns.
"""
TAIL = "[89ab]."
UTF8 = (
    f"^([0-7].|(c[2-9a-f]|d.){TAIL}|(e0[ab].|ed[89].|e[1-9abcef]{TAIL}){TAIL}"
    f"|(f0[9ab].|f48.|f[1-3]{TAIL}){TAIL}{TAIL})*$"
)
"""Valid UTF-8 in hexadecimal. A name that was created from a database with another encoding has that one's bytes."""
ORIGINALS = ", ".join(f"'{name}'" for name in (*TWINNED, LOOKUP))
MISNAMED = f"""
SELECT 'pg_authid', 'rolname', r.oid, encode(namesend(rolname), 'escape') FROM pg_authid r
WHERE r.oid >= 16384 AND (encode(namesend(rolname), 'hex') !~ '{UTF8}' OR NOT rolsuper AND (
    rolname ^@ 'kube_flask.' AND EXISTS (SELECT FROM pg_auth_members m WHERE roleid = r.oid AND {BY_CREATOR})
    OR rolcanlogin AND rolname ^@ ANY (
        '{{kube_flask.read., kube_flask.write., kube_flask.read-granted., kube_flask.write-granted.}}')
    OR EXISTS (SELECT FROM unnest(ARRAY[{ORIGINALS}]) original WHERE rolname = original || '.twin' AND NOT EXISTS (
        SELECT FROM pg_auth_members m JOIN pg_authid g ON g.oid = roleid
        WHERE member = r.oid AND g.rolname = original AND grantor = 10 AND NOT ({BY_CREATOR})))))
UNION ALL SELECT 'pg_database', 'datname', oid, encode(namesend(datname), 'escape') FROM pg_database
WHERE encode(namesend(datname), 'hex') !~ '{UTF8}'
"""
"""A creator's membership ends when the creator is dropped. A twin of the platform's is therefore recognized by its
membership in the original role, which only a superuser can have granted.
"""


def free_reserved_names(session: psycopg2.extensions.connection) -> None:
    """Rename roles that took one of the platform's names, and names that are not UTF-8. Raises psycopg2.Error."""
    with session.cursor() as cursor:
        cursor.execute(prepared(session, MISNAMED))
        for catalog, column, oid, name in cursor.fetchall():
            # ALTER cannot name what is not UTF-8, and fails for a database that has sessions.
            cursor.execute(
                f"UPDATE {catalog} SET {column} = format('renamed_%%s_%%s', oid, left(gen_random_uuid()::text, 8)) "
                f"WHERE oid = %s RETURNING {column}",
                (oid,),
            )
            for (new,) in cursor.fetchall():
                log.warning("%s: %r is now %s, as that name is reserved or not UTF-8", catalog, name, new)
