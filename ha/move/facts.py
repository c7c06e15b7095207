"""Collect the facts that checks.py judges. Nothing here changes either side."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from pathlib import Path

import psycopg2

from ha.move import privileges
from ha.move.catalog import RELATIONS
from ha.move.checks import DatabaseFacts, RoleFacts, ServerFacts
from ha.move.scope import Scope, Session, brief
from ha.move.source import OLDEST, Source
from ha.move.source_fence import ADMINISTRATOR, open_writers, other_logins, other_writers
from ha.move.target import Target
from ha.move.traps import traps_of

__all__ = ["LOCALE", "collect", "login_refusal"]

SERVER = """
SELECT current_setting('wal_level'), current_setting('max_slot_wal_keep_size', true) IS DISTINCT FROM '-1',
    least(current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots),
        current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication)),
    pg_has_role('pg_read_all_stats', 'USAGE') AND pg_has_role('pg_signal_backend', 'USAGE'),
    current_setting('synchronous_standby_names'),
    EXISTS (SELECT FROM pg_settings WHERE name = 'data_directory' AND setting ~ '^/bitnami/'),
    current_setting('ssl')::boolean
"""
OTHER_DATABASES = """
SELECT datname FROM pg_database WHERE NOT datistemplate AND datname <> ALL (%s)
AND datname !~ '^(postgres|repmgr|rdsadmin|cloudsqladmin)$' ORDER BY 1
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
CTYPE = """
SELECT coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale', datctype)
FROM pg_database d WHERE datname = current_database()
"""
DATABASE = """
SELECT pg_database_size(oid), current_setting('server_encoding'), pg_get_userbyid(datdba)
FROM pg_database WHERE datname = current_database()
"""
RIGHTS = """
SELECT rolname, array_remove(ARRAY[CASE WHEN rolbypassrls THEN 'BYPASSRLS' END,
        CASE WHEN rolcreatedb THEN 'CREATEDB' END, CASE WHEN rolcreaterole THEN 'CREATEROLE' END], NULL),
    ARRAY(SELECT pg_get_userbyid(roleid)::text FROM pg_auth_members
        WHERE member = r.oid AND pg_has_role(r.oid, roleid, 'USAGE'))
FROM pg_roles r
"""
ADMINISTRATORS = f"SELECT rolname FROM pg_roles r WHERE {ADMINISTRATOR.format('r')} OR rolname ~ '^pg_'"
POLICY_ROLES = (
    "SELECT rolname FROM pg_policy JOIN pg_roles r ON r.oid = ANY (polroles) WHERE rolname !~ '^pg_'"
)
EXPOSED = f"""{RELATIONS.replace("%", "%%")}
SELECT name, relrowsecurity FROM relations t, pg_roles heir
WHERE heir.rolname = %s AND relkind IN ('r', 'p', 'v', 'm') AND pg_get_userbyid(relowner) = ANY (%s)
AND NOT pg_has_role(heir.oid, relowner, 'USAGE') AND (relrowsecurity OR EXISTS (
    SELECT FROM unnest(CASE WHEN relkind IN ('r', 'p') THEN '{{SELECT,INSERT,UPDATE,DELETE}}'::text[]
        ELSE '{{SELECT}}' END) needed
    WHERE NOT has_table_privilege(heir.oid, (
        WITH RECURSIVE up (id, depth) AS (SELECT t.oid, 0 UNION ALL SELECT inhparent, depth + 1
            FROM up JOIN pg_inherits ON inhrelid = id JOIN pg_class c ON c.oid = id AND c.relispartition)
        SELECT id FROM up ORDER BY depth DESC LIMIT 1), needed)))
ORDER BY 2 DESC, 1
"""
"""Finds those of some roles' tables whose new owner would gain rights. A partition is used through its root."""
BITNAMI_CHECKER = "sr_check_user"
"""The role with which the pgpool of Bitnami's chart checks replication."""
EXTENSIONS = "SELECT extname, extversion FROM pg_extension"
TARGET = """
SELECT current_setting('server_version_num')::int / 10000, current_setting('max_logical_replication_workers')::int
"""


def collect(
    scope: Scope,
    source: Source,
    target: Target,
    databases: Mapping[str, str],
    owners: Mapping[str, str],
    logins: Mapping[str, tuple[str, str]],
    volume: Path,
    *,
    pauses: bool = False,
) -> ServerFacts:
    """Return the facts. `logins` has each moving role's password, and a database on the source that it may use."""
    first = next(iter(databases.values()))
    # An older source cannot replicate, and lacks columns that the queries for replication's traps read.
    skips_replication = pauses or source.major < OLDEST
    admin = source.admin(scope, first)
    [(wal_level, limits_slots, free_slots, sees_sessions, standby_names, is_bitnami, has_tls)] = admin.rows(
        SERVER
    )
    [(target_major, target_workers)] = target.admin(scope).rows(TARGET)
    roles = _roles(admin, target.admin(scope), databases.values())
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
            ours: _database(
                source.admin(scope, theirs),
                target.admin(scope, ours),
                logins,
                owners[ours],
                source.probe_role,
                pauses=skips_replication,
            )
            for ours, theirs in databases.items()
        },
        roles,
        wal_level,
        limits_slots,
        free_slots,
        sees_sessions,
        "" if pauses else _error_of(lambda: scope.close(source.walsender(scope, first))),
        shutil.disk_usage(volume).free,
        target_workers,
        standby_names,
        is_bitnami and not source.probe_role,
        admin.column(OTHER_DATABASES, (list(databases.values()),)),
        [ours for ours, theirs in databases.items() if has_tls and ours != theirs],
        pauses=pauses,
        cannot_rename=source.probe_role not in ("", source.user) and not source.is_superuser,
    )


def login_refusal(scope: Scope, source: Source, role: str, password: str, database: str) -> str:
    """Return why the source refuses this login, or "" if it accepts it."""
    return _error_of(lambda: scope.close(scope.connect(source.dsn(database, role), password))).rpartition(
        "FATAL: "
    )[2]


def _roles(there: Session, here: Session, databases: Collection[str]) -> dict[str, RoleFacts]:
    theirs, ours = ({name: rest for name, *rest in side.rows(RIGHTS)} for side in (there, here))
    found = {}
    for name, can_login, is_superuser, groups, others in there.rows(ROLES, (list(databases),)):
        (attributes, inherited), (our_attributes, our_inherited) = (
            one.get(name, ((), ())) for one in (theirs, ours)
        )
        found[name] = RoleFacts(
            can_login,
            is_superuser,
            groups,
            other_databases=others,
            attributes=[one for one in attributes if one not in our_attributes],
            inherits_only_here=[one for one in groups if one in our_inherited and one not in inherited],
        )
    return found


def _rehearse_closing(admin: Session, role: str) -> str:
    admin.rows("BEGIN")
    error = _error_of(lambda: admin.run("ALTER ROLE {} NOLOGIN", role))
    admin.rows("ROLLBACK")
    return error


def _database(
    there: Session, here: Session, roles: Collection[str], owner: str, probe_role: str, *, pauses: bool
) -> DatabaseFacts:
    [(size, encoding, old_owner)] = there.rows(DATABASE)
    administrators = set(there.column(ADMINISTRATORS)) - set(roles)
    ownership = privileges.read(there, builtin=True)
    theirs, ours = dict(there.rows(EXTENSIONS)), dict(here.rows(EXTENSIONS))
    versions = [
        f"{name} {old} becomes {ours[name]}" for name, old in theirs.items() if ours.get(name, old) != old
    ]
    return DatabaseFacts(
        size,
        encoding,
        there.column(LOCALE)[0],
        here.column(LOCALE)[0],
        sorted(theirs.keys() - ours.keys()),
        privileges.used_roles(ownership) - administrators | set(there.column(POLICY_ROLES)),
        {kind: sorted(there.column(trap.query)) for kind, trap in traps_of(pauses=pauses).items()},
        there.column(CTYPE)[0],
        here.column(CTYPE)[0],
        open_writers(there, roles),
        there.rows(EXPOSED, (owner, list(administrators))),
        [
            *([] if old_owner == owner else [f"its owner is {owner} here, and {old_owner} on the source"]),
            *privileges.notes(ownership, roles, owner),
            *(
                f"the switch cannot lock out {one}, so it must have ended by then"
                for one in other_writers(there, there.column("SHOW application_name")[0], roles, probe_role)
            ),
            *(
                f"the role {one} is not declared, so after the switch it can log in only to the source, whose data"
                " no longer changes. If it uses this database, declare it in `roles`"
                for one in other_logins(there, [*roles, BITNAMI_CHECKER])
            ),
            *(f"the extension {one}" for one in versions),
        ],
    )


def _error_of(attempt: Callable[[], object]) -> str:
    try:
        attempt()
    except psycopg2.Error as error:
        return brief(error)
    return ""
