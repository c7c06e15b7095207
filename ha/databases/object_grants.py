"""Give a database's group roles their privileges on its schemas, tables and sequences, or take them away.

Default privileges cover future objects, so nothing runs when a user creates one. Present objects are changed one by
one, each in a short transaction that waits for no lock. The session reads only the catalog.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime

import psycopg2
import psycopg2.errors
import psycopg2.extensions
from psycopg2 import sql

from ha.databases.access import LEVELS, group_name

__all__ = ["Incomplete", "ObjectGrants", "Target", "privileges"]

BUDGET_S = 2.0
"""How long one run grants before it lets the agent's other tasks go on. The next run continues."""
PRIVILEGES = {
    "read": {"SCHEMA": {"USAGE"}, "TABLE": {"SELECT"}, "SEQUENCE": {"SELECT"}},
    "write": {
        "SCHEMA": {"USAGE"},
        "TABLE": {"SELECT", "INSERT", "UPDATE", "DELETE"},
        "SEQUENCE": {"SELECT", "USAGE", "UPDATE"},
    },
}
SESSION = "SET lock_timeout = '10ms'; SET synchronous_commit = off"
"""The record that the grants are complete is committed later, and so reaches the standbys after them."""
UNSAFE_GROUP = """
SELECT rolname FROM pg_roles g WHERE rolname = ANY (%(groups)s) AND (rolcanlogin OR EXISTS (
    SELECT FROM pg_auth_members JOIN pg_roles m ON m.oid = member
    WHERE roleid = g.oid AND admin_option AND NOT m.rolsuper))
"""
"""Finds a group that a user with CREATEROLE has created first, and who would gain its privileges."""
HELD = """ARRAY(SELECT ARRAY[pg_get_userbyid(grantee)::text, privilege_type] FROM aclexplode(nullif({}, '{{}}'))
    WHERE grantee = ANY (ARRAY(SELECT oid FROM pg_roles WHERE rolname = ANY (%(groups)s))))"""
DEFAULTS = f"""
WITH db AS (SELECT * FROM pg_database WHERE datname = current_database()), creators AS (
    SELECT datdba FROM db UNION SELECT grantee FROM db, aclexplode(nullif(datacl, '{{}}'))
    UNION SELECT nspowner FROM pg_namespace UNION SELECT relowner FROM pg_class WHERE relpersistence <> 't')
SELECT keyword, quote_ident(rolname), rolsuper, r.oid IN (TABLE creators) AND rolname !~ '^(pg_|kube_flask[._])',
    {HELD.format("defaclacl")}
FROM pg_roles r CROSS JOIN (VALUES ('n', 'SCHEMA'), ('r', 'TABLE'), ('S', 'SEQUENCE')) kinds (kind, keyword)
LEFT JOIN pg_default_acl ON (defaclrole, defaclnamespace, defaclobjtype) = (r.oid, 0, kind::"char")
"""
"""Other roles are left out, because default privileges would make a plain DROP ROLE fail."""
OBJECTS = f"""
WITH objects (catalog, id, keyword, name, schema, owner, acl, is_lockable) AS (
    SELECT tableoid, oid, 'SCHEMA', quote_ident(nspname), nspname, nspowner, nspacl, false FROM pg_namespace
    UNION ALL SELECT c.tableoid, c.oid, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END,
        format('%%I.%%I', nspname, relname), nspname, relowner, relacl, relkind IN ('r', 'p')
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S'))
SELECT keyword, name, rolsuper, objid IS NULL AND schema !~ '^kube_flask([._]|$)', {HELD.format("acl")}, id, is_lockable
FROM objects JOIN pg_roles r ON r.oid = owner
LEFT JOIN pg_depend ON (classid, objid, deptype) = (catalog, id, 'e')
WHERE schema !~ '^(pg_|information_schema$)' ORDER BY keyword <> 'SCHEMA', id
"""
IS_CHANGED = "SELECT FROM pg_class WHERE oid = %s AND xmin = pg_current_xact_id()::xid"
OLDER_WRITERS = """
SELECT FROM pg_stat_activity WHERE datname = current_database() AND backend_xid IS NOT NULL AND xact_start < %s LIMIT 1
"""
CONCURRENT = (
    *(psycopg2.errors.LockNotAvailable, psycopg2.errors.InternalError_, psycopg2.errors.UniqueViolation),
    *(psycopg2.errors.UndefinedTable, psycopg2.errors.UndefinedObject, psycopg2.errors.InvalidSchemaName),
)
"""The errors of an object that another transaction is changing, or has dropped."""
Cursor = psycopg2.extensions.cursor


class Incomplete(psycopg2.Error):
    """Some privileges could not be granted. The message says why."""


@dataclass(frozen=True)
class Target:
    """An object, or without `oid` the future objects of the role `name`. `held` has pairs of group and privilege."""

    keyword: str
    name: str
    is_superusers: bool
    is_covered: bool
    held: Collection[list[str]]
    oid: int = 0
    is_lockable: bool = False


def privileges(target: Target, level: str, levels: Collection[str]) -> set[str]:
    """Return what a level's group should hold.

    A superuser's objects are only readable, because a superuser's code may trust their rows.
    """
    if level not in levels or not target.is_covered:
        return set()
    return PRIVILEGES["read" if target.is_superusers else level][target.keyword]


class ObjectGrants:
    """Applies the privileges, over several runs if necessary."""

    def __init__(self) -> None:
        self._defaults_at: dict[str, datetime] = {}
        """When each database's default privileges changed, until all transactions of that time have ended."""

    def apply(self, session: psycopg2.extensions.connection, levels: Collection[str]) -> bool:
        """Give these levels' groups their privileges, and the others none. Return whether that is complete.

        Raises psycopg2.Error, also for objects that another transaction is changing, after doing all others.
        """
        database = session.info.dbname
        groups = {level: group_name(database, level) for level in LEVELS}
        values = {"groups": list(groups.values())}
        with session.cursor() as cursor:
            cursor.execute(SESSION)
            cursor.execute(UNSAFE_GROUP, {"groups": [groups[level] for level in levels]})
            if found := cursor.fetchone():
                raise Incomplete(f"an ordinary role controls the role {found[0]}; drop that role")
            cursor.execute(DEFAULTS, values)
            defaults = list(_changes(cursor, groups, levels))
            busy = [target.name for target, change in defaults if not _change(cursor, target, change)]
            is_awaited = self._has_older_writers(cursor, database, has_new_defaults=bool(defaults))
            cursor.execute(OBJECTS, values)
            until = time.monotonic() + BUDGET_S
            for target, change in _changes(cursor, groups, levels):
                if not _change(cursor, target, change):
                    busy.append(target.name)
                if time.monotonic() > until:
                    return False
        if busy:
            more = f" and {len(busy) - 1} more" if busy[1:] else ""
            raise Incomplete(f"the declared access waits for a transaction that is changing {busy[0]}{more}")
        return not is_awaited

    def _has_older_writers(self, cursor: Cursor, database: str, *, has_new_defaults: bool) -> bool:
        """Return whether an open transaction may have created an object before the default privileges existed."""
        if has_new_defaults:
            cursor.execute("SELECT clock_timestamp()")
            [(self._defaults_at[database],)] = cursor.fetchall()
        if database in self._defaults_at:
            cursor.execute(OLDER_WRITERS, (self._defaults_at[database],))
            if not cursor.rowcount:
                del self._defaults_at[database]
        return database in self._defaults_at


def _changes(
    cursor: Cursor, groups: Mapping[str, str], levels: Collection[str]
) -> Iterator[tuple[Target, str]]:
    """Yield each target of the cursor's result whose privileges must change, with the statements for that."""
    names = {level: sql.Identifier(group).as_string(cursor) for level, group in groups.items()}
    for target in [Target(*row) for row in cursor.fetchall()]:
        prefix = "" if target.oid else f"ALTER DEFAULT PRIVILEGES FOR ROLE {target.name} "
        what = f"{target.keyword} {target.name}" if target.oid else f"{target.keyword}S"
        statements = []
        for level, group in groups.items():
            held = {privilege for holder, privilege in target.held if holder == group}
            wanted = privileges(target, level, levels)
            if missing := wanted - held:
                statements.append(f"{prefix}GRANT {', '.join(sorted(missing))} ON {what} TO {names[level]}")
            if extra := held - wanted:
                statements.append(f"{prefix}REVOKE {', '.join(sorted(extra))} ON {what} FROM {names[level]}")
        if statements:
            yield target, "; ".join(statements)


def _change(cursor: Cursor, target: Target, statements: str) -> bool:
    """Run the statements in a transaction, and return whether they have changed the target."""
    # GRANT takes no lock, so a concurrent ALTER TABLE would fail with "tuple concurrently updated". This lock makes it
    # wait instead, and conflicts with neither queries, writes nor VACUUM.
    lock = f"LOCK TABLE ONLY {target.name} IN ROW EXCLUSIVE MODE NOWAIT; " if target.is_lockable else ""
    try:
        cursor.execute(f"BEGIN; {lock}{statements}")
        is_done = True
        if target.oid and target.keyword != "SCHEMA":
            # A user may have given the name to another table since the catalog was read.
            cursor.execute(IS_CHANGED, (target.oid,))
            is_done = cursor.rowcount > 0
    except CONCURRENT:
        is_done = False
    cursor.execute("COMMIT" if is_done else "ROLLBACK")
    return is_done
