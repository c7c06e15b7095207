"""Read digests of the catalog contents that a PgBouncer server connection caches, to detect that they have changed.

PostgreSQL applies most changes to open sessions by itself. The exceptions are what it checks or sets at login, and the
parameter and result types of prepared statements, which PgBouncer shares among all clients.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from ha.postgres.sessions.database_locks import DATABASE_LOCKS
from ha.postgres.sessions.sql import QueryFailed, SqlSession

__all__ = ["ACTIVITY", "LOGIN_STATE", "LoginState", "SchemaWatch"]

log = logging.getLogger("ha.pooled")
QUERY_S = 0.5
BUSY_SHARE = 0.02
"""A schema watch spends at most this share of the time on its query, however large the catalog is."""
TRUSTED_S = 1.5
"""A schema watch whose digest may have been outdated for this long no longer counts."""

# The snapshot changes with every commit that wrote something, so no digest has to be read while it stays the same.
# Only the count of deleted memberships shows one that was granted and revoked between two readings.
ACTIVITY = f"""
SELECT pg_current_snapshot()::text || current_setting('TimeZone'),
       pg_stat_get_tuples_deleted('pg_auth_members'::regclass),
       extract(epoch FROM pg_conf_load_time())::float8,
       (SELECT coalesce(json_agg(json_build_array(datname, pid, virtualtransaction)), '[]')
        FROM ({DATABASE_LOCKS}) AS locks)
"""
# LOGIN, VALID UNTIL and passwords are left out: `auth_query` checks them for each new client, and recycling would
# disconnect the role's open clients, which PostgreSQL does not do. Memberships count for every database, because a role
# may have CONNECT through any chain of them. PgBouncer caches the server's time zone for its clients.
# A right may be given, used and taken away between two readings. So the digests have the rows' xmin.
# pg_hba.conf refers to groups by name. to_jsonb() also works where a column does not exist yet.
LOGIN_STATE = """
WITH settings AS (SELECT setdatabase, setrole, hashtextextended(ROW(s, xmin)::text, 0) AS hash
                  FROM pg_db_role_setting s),
     by_database AS (SELECT setdatabase AS oid, sum(hash) FROM settings WHERE setrole = 0 GROUP BY 1),
     by_role AS (SELECT setrole AS oid, sum(hash) FROM settings GROUP BY 1)
SELECT (SELECT json_object_agg(datname, md5(ROW(oid, d.xmin, sum)::text))
        FROM pg_database d LEFT JOIN by_database USING (oid)),
       (SELECT json_object_agg(rolname, md5(ROW(oid, rolsuper, rolinherit, rolconnlimit, sum)::text))
        FROM pg_roles LEFT JOIN by_role USING (oid)),
       ARRAY(SELECT datname::text FROM pg_database WHERE datallowconn AND datconnlimit = -1),
       ARRAY(SELECT datname::text FROM pg_database WHERE has_database_privilege(oid, 'CONNECT')),
       ARRAY(SELECT rolname::text FROM pg_roles WHERE rolcanlogin AND rolconnlimit = -1),
       md5(ROW((SELECT sum FROM by_database WHERE oid = 0), current_setting('TimeZone'),
               (SELECT sum(hashtextextended(ROW(m, xmin, pg_get_userbyid(roleid))::text, 0))
                FROM pg_auth_members m))::text),
       ARRAY(SELECT datname::text FROM pg_database LEFT JOIN by_database USING (oid)
             WHERE datacl IS NULL AND datallowconn AND datconnlimit = -1 AND sum IS NULL),
       ARRAY(SELECT rolname::text FROM pg_roles LEFT JOIN by_role USING (oid)
             WHERE NOT rolsuper AND rolinherit AND rolconnlimit = -1 AND sum IS NULL),
       ARRAY(SELECT rolname::text FROM pg_roles WHERE rolconnlimit = 0),
       ARRAY(SELECT datname::text FROM pg_database d WHERE to_jsonb(d) @> '{"dathasloginevt": true}')
"""
# Users' objects have OIDs from 16384. The digest ignores temporary objects, indexes, TRUNCATE and VACUUM, which are
# frequent and change no statement's types. The last column tells whether only few connection slots are free.
SCHEMA = """
WITH schemas AS (SELECT oid, nspname, nspacl FROM pg_namespace WHERE nspname !~ '^pg_(toast_)?temp_')
SELECT sum(hashtextextended(part, 0)),
       (SELECT current_setting('max_connections')::int - count(*) < 25 FROM pg_stat_get_backend_idset())
FROM (
    SELECT schemas::text FROM schemas
    UNION ALL
    SELECT ROW(oid, relname, relnamespace, (SELECT sum(a.xmin::text::bigint) FROM pg_attribute a
                                            WHERE attrelid = c.oid AND attnum > 0))::text
    FROM pg_class c WHERE oid >= 16384 AND relpersistence <> 't' AND relkind IN ('r', 'p', 'v', 'm', 'f', 'c')
    UNION ALL
    SELECT ROW(oid, xmin)::text FROM pg_proc WHERE oid >= 16384 AND pronamespace IN (SELECT oid FROM schemas)
    UNION ALL
    SELECT ROW(oid, xmin)::text FROM pg_operator WHERE oid >= 16384 AND oprnamespace IN (SELECT oid FROM schemas)
    UNION ALL
    SELECT ROW(oid, typname, typnamespace)::text FROM pg_type
    WHERE oid >= 16384 AND typrelid = 0 AND typnamespace IN (SELECT oid FROM schemas)
) AS parts (part)
"""


@dataclass(frozen=True)
class LoginState:
    """The answer to LOGIN_STATE.

    databases, roles: a digest by name.
    unlimited_databases, unlimited_roles: those that allow logins and have no connection limit.
    open_to_monitor: the databases on which `monitor` has CONNECT.
    common: a digest of what applies to all logins.
    default_databases, default_roles: those without settings, limits or privileges of their own.
    closed_roles: those whose connection limit is 0.
    with_login_trigger: the databases that have an `ON login` trigger.
    """

    databases: Mapping[str, str] = field(default_factory=dict)
    roles: Mapping[str, str] = field(default_factory=dict)
    unlimited_databases: list[str] = field(default_factory=list)
    open_to_monitor: list[str] = field(default_factory=list)
    unlimited_roles: list[str] = field(default_factory=list)
    common: str = ""
    default_databases: list[str] = field(default_factory=list)
    default_roles: list[str] = field(default_factory=list)
    closed_roles: list[str] = field(default_factory=list)
    with_login_trigger: list[str] = field(default_factory=list)

    def differs(self, earlier: LoginState, database: str, role: str) -> bool:
        """Return whether a login of this role to this database may have had another result since the earlier state."""
        return (
            self.common != earlier.common
            or _has_changed(database, earlier.databases, self.databases, self.default_databases)
            or _has_changed(role, earlier.roles, self.roles, self.default_roles)
        )


def _has_changed(name: str, before: Mapping[str, str], after: Mapping[str, str], defaults: list[str]) -> bool:
    """Compare one object's digests. A new object that still has its defaults has not changed since any login."""
    return before.get(name) != after.get(name) and (name in before or name not in defaults)


class SchemaWatch:
    """A session in one database that detects changes of its tables, views, types and functions."""

    def __init__(self, dsn: Mapping[str, Any]) -> None:
        self._dsn, self._session = dsn, SqlSession()
        self._digest: object = None
        self._snapshot = ""
        self._next_at = self._current_at = -math.inf
        self.has_failed = False

    def is_current(self, now: float) -> bool:
        """Return whether the watch reports changes in time."""
        return now - self._current_at < TRUSTED_S

    def has_changed(self, snapshot: str, now: float) -> bool:
        """Return whether the schema differs from the last digest. The first digest counts as a change."""
        if snapshot == self._snapshot:
            self._current_at = now
        if snapshot == self._snapshot or now < self._next_at:
            return False
        began = time.monotonic()
        try:
            digest, is_nearly_full = self._session.ask(SCHEMA, within_s=QUERY_S, **self._dsn)
        except QueryFailed as error:
            log.info("cannot read the schema of %s: %s", self._dsn["dbname"], error)
            self.has_failed = error.ended
            self._next_at = now + TRUSTED_S
            return False
        # The first duration includes the login, so it says nothing about the size of the catalog.
        took_s = 0.0 if self._digest is None else time.monotonic() - began
        before, self._digest, self.has_failed = self._digest, digest, is_nearly_full
        self._snapshot, self._current_at, self._next_at = snapshot, now, now + took_s / BUSY_SHARE
        return bool(digest != before)

    def close(self) -> None:
        """Close the session."""
        self._session.close()
