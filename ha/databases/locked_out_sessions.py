"""Terminate the sessions that remain after the agent has ended a role's login, or closed a role's new database.

Every instance does this by itself. It reads the primary's records from its own catalog, and not the settings, so a
standby acts exactly when it has replayed the change.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from typing import Any

import psycopg2.errors

from ha.base.terminations import Reason, record
from ha.databases.deleted_entries import DECLARED, DELETED
from ha.databases.role_attributes import CREATED

__all__ = ["LockedOutSessions"]

Query = Callable[[str, tuple[Any, ...]], list[tuple[Any, ...]]]
RECORDS = f"""
SELECT now(), ARRAY(
    SELECT r.oid::bigint FROM kube_flask.applied a JOIN pg_roles r ON (r.oid, rolname) = (object, name)
    WHERE kind = 'role' AND (said ? '{DELETED}' OR said ? 'login') AND (NOT rolcanlogin
        OR EXISTS (SELECT FROM kube_flask.applied WHERE (kind, name) = ('{DECLARED}', a.name)))
), ARRAY(SELECT object::bigint FROM kube_flask.applied WHERE kind = '{CREATED}' AND object IS NOT NULL)
"""
"""The roles without a login, and the closed databases.

A role counts before it has NOLOGIN, because its open transaction can block ALTER ROLE. It no longer counts once an
administrator has given LOGIN back after the deletion.
"""
TERMINATE = """
WITH chosen AS MATERIALIZED (
    SELECT pid, usename, datname, usesysid = ANY (%s::oid[]) AS has_no_login FROM pg_stat_activity
    WHERE backend_type IN ('client backend', 'walsender') AND (usesysid = ANY (%s::oid[]) OR EXISTS (
        SELECT FROM unnest(%s::oid[], %s::timestamptz[]) closed (id, at)
        WHERE id = datid AND backend_start < at AND NOT has_database_privilege(usesysid, datid, 'CONNECT'))))
SELECT *, pg_terminate_backend(pid) FROM chosen
"""
"""A session that began after the closing was admitted by a grant. As in PostgreSQL, it outlasts a later REVOKE."""


class LockedOutSessions:
    """Terminates those sessions on this instance. `query` runs as a superuser in the platform's database."""

    def __init__(self, query: Query) -> None:
        self._query = query
        self._closed_at: dict[int, datetime] = {}
        """By database, when this instance first saw that it is closed."""

    def terminate(self) -> None:
        """Check once. Raises psycopg2.Error."""
        try:
            [(now, roles, databases)] = self._query(RECORDS, ())
        except psycopg2.errors.UndefinedTable:
            return
        self._closed_at = {oid: self._closed_at.get(oid) or now for oid in databases}
        closed = self._closed_at
        if not (roles or closed):
            return
        found = self._query(TERMINATE, (roles, roles, list(closed), list(closed.values())))
        for pid, role, database, has_no_login, was_signalled in found:
            if was_signalled:
                why = (
                    "the settings have ended its login" if has_no_login else "it may no longer connect there"
                )
                record(Reason.LOCKED_OUT, f"pid {pid} of {role!r} in {database!r}", why)
