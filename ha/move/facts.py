"""Collect the facts that checks.py judges. Nothing here changes either side."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from pathlib import Path

import psycopg2

from ha.move.checks import TRAPS, DatabaseFacts, RoleFacts, ServerFacts
from ha.move.scope import Scope, Session, brief
from ha.move.source import Source
from ha.move.target import Target

__all__ = ["LOCALE", "collect", "login_refusal"]

SERVER = """
SELECT current_setting('wal_level'), current_setting('max_slot_wal_keep_size') <> '-1',
    least(current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots),
        current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication)),
    pg_has_role('pg_read_all_stats', 'USAGE') AND pg_has_role('pg_signal_backend', 'USAGE'),
    current_setting('synchronous_standby_names')
"""
ROLES = """
SELECT rolname, rolcanlogin, rolsuper,
    ARRAY(SELECT DISTINCT pg_get_userbyid(roleid)::text FROM pg_auth_members WHERE member = r.oid),
    ARRAY(SELECT datname::text FROM pg_database d WHERE datname <> ALL (%s) AND NOT datistemplate
        AND (datdba = r.oid OR EXISTS (SELECT FROM pg_shdepend WHERE dbid = d.oid AND refobjid = r.oid)))
FROM pg_roles r WHERE rolname !~ '^(pg_|kube_flask_move_)'
"""
LOCALE = """
SELECT coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale', datcollate)
FROM pg_database d WHERE datname = current_database()
"""
USED_ROLES = """
SELECT DISTINCT rolname FROM pg_shdepend JOIN pg_roles r ON r.oid = refobjid AND refclassid = 'pg_authid'::regclass
WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND rolname !~ '^(pg_|kube_flask_move_)'
AND NOT (deptype = 'o' AND (rolsuper OR rolname = current_user)) AND deptype IN ('o', 'a', 'r')
"""
EXTENSIONS = "SELECT extname FROM pg_extension"
TARGET = """
SELECT current_setting('server_version_num')::int / 10000, current_setting('max_logical_replication_workers')::int
"""


def collect(
    scope: Scope,
    source: Source,
    target: Target,
    databases: Mapping[str, str],
    logins: Mapping[str, tuple[str, str]],
    volume: Path,
) -> ServerFacts:
    """Return the facts. `logins` has each moving role's password, and a database on the source that it may use."""
    first = next(iter(databases.values()))
    admin = source.admin(scope, first)
    [(wal_level, limits_slots, free_slots, sees_sessions, standby_names)] = admin.rows(SERVER)
    [(target_major, target_workers)] = target.admin(scope).rows(TARGET)
    roles = _roles(admin, databases.values())
    for name, (password, database) in logins.items():
        if name in roles and roles[name].can_login and name != source.user:
            roles[name] = replace(
                roles[name],
                refusal=login_refusal(scope, source, name, password, database),
                cannot_close=_rehearse_closing(admin, name),
            )
    return ServerFacts(
        source.user,
        source.major,
        target_major,
        {
            ours: _database(source.admin(scope, theirs), target.admin(scope, ours))
            for ours, theirs in databases.items()
        },
        roles,
        wal_level,
        limits_slots,
        free_slots,
        sees_sessions,
        _error_of(lambda: scope.close(source.walsender(scope, first))),
        shutil.disk_usage(volume).free,
        target_workers,
        standby_names,
    )


def login_refusal(scope: Scope, source: Source, role: str, password: str, database: str) -> str:
    """Return why the source refuses this login, or "" if it accepts it."""
    return _error_of(lambda: scope.close(scope.connect(source.dsn(database, role), password))).rpartition(
        "FATAL: "
    )[2]


def _roles(admin: Session, databases: Collection[str]) -> dict[str, RoleFacts]:
    return {
        name: RoleFacts(can_login, is_superuser, groups, other_databases=others)
        for name, can_login, is_superuser, groups, others in admin.rows(ROLES, (list(databases),))
    }


def _rehearse_closing(admin: Session, role: str) -> str:
    admin.rows("BEGIN")
    error = _error_of(lambda: admin.run("ALTER ROLE {} NOLOGIN", role))
    admin.rows("ROLLBACK")
    return error


def _database(there: Session, here: Session) -> DatabaseFacts:
    [(size, encoding)] = there.rows(
        "SELECT pg_database_size(current_database()), current_setting('server_encoding')"
    )
    return DatabaseFacts(
        size,
        encoding,
        there.column(LOCALE)[0],
        here.column(LOCALE)[0],
        sorted(set(there.column(EXTENSIONS)) - set(here.column(EXTENSIONS))),
        there.column(USED_ROLES),
        {kind: sorted(there.column(trap.query)) for kind, trap in TRAPS.items()},
    )


def _error_of(attempt: Callable[[], object]) -> str:
    try:
        attempt()
    except psycopg2.Error as error:
        return brief(error)
    return ""
