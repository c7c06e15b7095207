"""On the primary, restore the roles, privileges, defaults and database that the platform's own sessions need.

Users restore dumps that name these roles, revoke privileges from PUBLIC, and set timeouts for all roles. They do not
mean to affect the platform, but each of these actions could stop replication, the poolers' checks or the backups.
"""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field

import psycopg2
import psycopg2.extensions

from ha.base.settings import Settings
from ha.databases.pending_statements import BY_CODE_POINT
from ha.databases.pgbouncer_auth_query import LOOKUP_ROLES, keep_lookup_roles, keep_pool_login
from ha.databases.platform_passwords import ROLES, VERIFIERS, set_roles
from ha.databases.platform_tables import TABLES
from ha.databases.reserved_names import free_reserved_names
from ha.databases.twin_roles import keep_twins
from ha.postgres.server import Server
from ha.postgres.sessions.platform_sessions import AGENT, HOME, NO_TIMEOUTS
from ha.postgres.sessions.quoting import quoted
from ha.postgres.sessions.sql import prepared

__all__ = ["Dumps", "PlatformRoles", "RoleFacts", "due", "ensure_roles"]

log = logging.getLogger("ha.roles")
SHARED_WITH_PEOPLE = ("postgres",)
"""Roles that people use too. Their timeouts are off for backups, but their search path and triggers stay as usual."""
FOR_PROGRAMS = {"search_path": "pg_catalog, pg_temp", "event_triggers": "off", "check_function_bodies": "on"}
"""Defaults for the roles that only programs use, because pgpool's checks and repmgr set none themselves."""
GROUPS = ("pg_monitor", "pg_use_reserved_connections")
"""The groups of `monitor`. With a reserved connection slot, health checks succeed even when the server is full."""
MONITORED = (HOME, "postgres")
"""The databases to which `monitor` and all members of pg_monitor may connect. Exporters use `postgres`."""
FACTS_QUERY = """
SELECT json_build_object(
 'watchers', (SELECT coalesce(json_agg(rolname), '[]') FROM pg_roles WHERE rolcanlogin AND NOT rolsuper
    AND rolname <> ALL (%(roles)s) AND pg_has_role(oid, 'pg_monitor', 'USAGE')
    AND NOT EXISTS (SELECT FROM pg_database WHERE datdba = pg_roles.oid)),
 'agent', (SELECT rolsuper AND rolcanlogin FROM pg_roles WHERE rolname = %(agent)s),
 'defaults', (SELECT coalesce(json_agg(json_build_array(rolname, coalesce(datname, ''), setconfig)), '[]')
    FROM pg_db_role_setting JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase
    WHERE rolname = ANY (%(roles)s) OR (rolcanlogin AND pg_has_role(r.oid, 'pg_monitor', 'USAGE'))),
 'databases', (SELECT json_object_agg(datname, json_build_array(datallowconn, datconnlimit,
    2 = (SELECT count(DISTINCT grantee) FROM aclexplode(datacl) WHERE privilege_type = 'CONNECT'
         AND grantee IN (to_regrole('monitor'), to_regrole('pg_monitor')))))
    FROM pg_database WHERE datname = ANY (%(databases)s)),
 'groups', (SELECT coalesce(json_agg(rolname), '[]') FROM pg_roles
    WHERE rolname = ANY (%(groups)s) AND pg_has_role('monitor', oid, 'USAGE')))::text
"""
REVOKED = """
SELECT 'GRANT USAGE ON SCHEMA pg_catalog TO monitor'
WHERE NOT has_schema_privilege('monitor', 'pg_catalog', 'USAGE')
UNION ALL SELECT format('GRANT SELECT ON %s TO monitor', string_agg(view::text, ', '))
FROM unnest(ARRAY['pg_stat_replication', 'pg_stat_wal_receiver']::regclass[]) view
WHERE NOT has_table_privilege('monitor', view, 'SELECT') HAVING count(*) > 0
UNION ALL SELECT format('GRANT EXECUTE ON FUNCTION %s TO monitor', string_agg(p.oid::regprocedure::text, ', '))
FROM pg_proc p WHERE pronamespace = 'pg_catalog'::regnamespace AND proacl IS NOT NULL AND prokind <> 'p'
AND NOT has_function_privilege('monitor', p.oid, 'EXECUTE')
AND NOT EXISTS (SELECT FROM pg_init_privs WHERE classoid = 'pg_proc'::regclass AND objoid = p.oid)
HAVING count(*) > 0
"""
"""Generates GRANTs that give `monitor` back the default privileges of PUBLIC that were revoked in this database."""
LEAVE = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE datname IN ('postgres', 'template1') AND application_name = 'ha' AND client_port = -1
"""
"""Terminates the agent's sessions in `postgres` and `template1`, where they would block DROP DATABASE."""
GUARD = """
CREATE OR REPLACE FUNCTION kube_flask.leave_out() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'
"""
UNGUARDED = """
SELECT format('CREATE TRIGGER leave_out_dumps BEFORE INSERT ON %s FOR EACH ROW'
    ' WHEN (NOT current_setting(''check_function_bodies'')::boolean)'
    ' EXECUTE FUNCTION kube_flask.leave_out()', t.oid::regclass)
FROM pg_class t WHERE relkind = 'r'
AND (relnamespace = 'kube_flask'::regnamespace OR t.oid = 'repmgr.nodes'::regclass)
AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t.oid AND tgname = 'leave_out_dumps')
"""
"""Generates triggers that discard the rows which a dump of another kube-flask cluster has for the agents' tables.

The triggers recognize a dump by `check_function_bodies`, which every dump turns off before it loads data.
"""
TABLES_EVERY_S = 5.0
"""`ensure_tables` runs less often than the other checks, because its queries take ten times as long."""
MISSING = "SELECT name FROM unnest(%s) name WHERE to_regclass(name) IS NULL"


@dataclass(frozen=True)
class RoleFacts:
    """The platform's roles and databases as they are in the catalog.

    - defaults: the ALTER ROLE settings, by role and database ("" for all databases).
    - databases: whether each allows connections, its connection limit, and whether `monitor` may connect.
    - groups: the groups whose privileges `monitor` has.
    - agent: whether the agent's role is a superuser that may log in, or None if it does not exist.
    - watchers: members of pg_monitor that own no database, such as an exporter's role.
    """

    defaults: Mapping[tuple[str, str], Sequence[str]] = field(default_factory=dict)
    databases: Mapping[str, tuple[bool, int, bool]] = field(default_factory=dict)
    groups: Sequence[str] = ()
    agent: bool | None = None
    watchers: Sequence[str] = ()

    @classmethod
    def read(cls, text: str) -> RoleFacts:
        """Parse the result of FACTS_QUERY."""
        raw = json.loads(text)
        defaults = {(role, database): values for role, database, values in raw["defaults"]}
        databases = {
            name: (allows, limit, given) for name, (allows, limit, given) in raw["databases"].items()
        }
        return cls(defaults, databases, raw["groups"], raw["agent"], raw["watchers"])


def wanted(role: str) -> dict[str, str]:
    """Return the defaults that one of the platform's roles must have."""
    return NO_TIMEOUTS if role in SHARED_WITH_PEOPLE else NO_TIMEOUTS | FOR_PROGRAMS


def due(facts: RoleFacts) -> Iterator[str]:
    """Yield the statements that restore what the platform needs."""
    if not facts.agent:
        yield f'{"CREATE" if facts.agent is None else "ALTER"} ROLE "{AGENT}" SUPERUSER LOGIN'
    for role in ROLES:
        yield from _defaults(role, role, facts.defaults.get((role, ""), ()))
    for role in facts.watchers:
        # Keep any value that was set explicitly for this role.
        named = {value.partition("=")[0] for value in facts.defaults.get((role, ""), ())}
        for name, value in NO_TIMEOUTS.items():
            if name not in named:
                yield f"ALTER ROLE {quoted(role)} SET {name} = {_plain(value)}"
    for (role, database), values in facts.defaults.items():
        # A setting for one database would override the role's default, so reset it.
        for name in wanted(role) if database and role in ROLES else ():
            if any(value.startswith(f"{name}=") for value in values):
                yield f"ALTER ROLE {role} IN DATABASE {quoted(database)} RESET {name}"
    for group in GROUPS:
        if group not in facts.groups:
            yield f"GRANT {group} TO monitor WITH INHERIT TRUE"
    for database, (allows, limit, given) in facts.databases.items():
        if not given:
            yield f"GRANT CONNECT ON DATABASE {database} TO monitor, pg_monitor"
        if database == HOME and not allows:
            yield f"ALTER DATABASE {database} ALLOW_CONNECTIONS true"
        if database == HOME and limit >= 0:
            yield f"ALTER DATABASE {database} CONNECTION LIMIT -1"


def _defaults(who: str, role: str, has: Sequence[str] = ()) -> Iterator[str]:
    """Yield the statements that give `who` the defaults of `role`, except those in `has`."""
    for name, value in wanted(role).items():
        if f"{name}={value}" not in has:
            yield f"ALTER ROLE {who} SET {name} = {_plain(value)}"


def _plain(value: str) -> str:
    """Quote a value as a literal, unless it is a list of identifiers."""
    return value if ", " in value else f"'{value}'"


Verifiers = Mapping[str, str | None]
"""The password verifier of each role, by name."""


class Dumps:
    """Detects a restored `pg_dumpall`. Unlike a manual password change, it changes the platform's roles too."""

    def __init__(self) -> None:
        self._seen: list[Verifiers] = []
        self._left: Verifiers = {}
        self._was_dumped = False
        self._logged: set[str] = set()

    def changed_roles(self, now: Verifiers) -> set[str]:
        """Return the other roles whose passwords a dump has just changed. The dump may be only partly loaded."""
        is_dumped = any(self._left[role] != now.get(role) for role in self._left)
        before = self._seen[0] if self._seen and (is_dumped or self._was_dumped) else {}
        self._seen, self._was_dumped = [*self._seen[-1:], now], is_dumped
        changed = {role for role in before if before[role] != now.get(role) and role not in ROLES}
        changed -= set(LOOKUP_ROLES.values())
        # The agent has since reset the passwords of the roles that the previous call returned. Do not mistake that
        # reset for another change by the dump.
        logged, self._logged = self._logged, changed
        return changed - logged

    def leave(self, now: Verifiers) -> None:
        """Record the verifiers that the agent has just given the platform's roles."""
        self._left = {role: now.get(role) for role in ROLES}


class PlatformRoles:
    """Checks and repairs the platform's roles. Its session stays open, so a repair works even if logins are blocked.

    `take_back` is called with the other roles whose passwords a dump has changed.
    """

    def __init__(
        self, server: Server, settings: Settings, take_back: Callable[[set[str]], None] = lambda roles: None
    ) -> None:
        self._server, self._settings, self._take_back = server, settings, take_back
        self._dumps = Dumps()
        self._session: psycopg2.extensions.connection | None = None
        self._tables_due_at = 0.0

    def close(self) -> None:
        """Close the session. The next check opens a new one."""
        if self._session is not None:
            self._session.close()
        self._session = None

    def keep(self, *, spare_clients: bool = False) -> bool:
        """Run one check on the primary. The argument, result and errors are those of `set_roles`."""
        is_new = self._session is None
        try:
            self._session = self._session or self._server.connect()
            return self._keep(self._session, spare_clients)
        except psycopg2.Error as error:
            self.close()
            if is_new or not isinstance(error, (psycopg2.OperationalError, psycopg2.InterfaceError)):
                raise
        # The old session was lost to a restart or to pg_terminate_backend, so retry once with a new one.
        return self.keep(spare_clients=spare_clients)

    def _keep(self, session: psycopg2.extensions.connection, spare_clients: bool) -> bool:
        free_reserved_names(session)
        brought = self._dumps.changed_roles(_verifiers(session))
        done = set_roles(session, self._settings.secrets, spare_clients=spare_clients)
        self._dumps.leave(verifiers := _verifiers(session))
        if keep_twins(session, self._settings.secrets, verifiers, _defaults):
            verifiers = _verifiers(session)
        keep_lookup_roles(session, verifiers, _defaults)
        if brought:
            log.warning("a dump has changed the passwords of: %s", ", ".join(sorted(brought)))
            self._take_back(brought)
        with session.cursor() as cursor:
            cursor.execute("SELECT current_database(), count(*) FROM pg_database WHERE datname = %s", (HOME,))
            [(here, count)] = cursor.fetchall()
            if not count:
                log.info("creating the database %s", HOME)
                cursor.execute(BY_CODE_POINT.format(HOME, "repmgr"))
            names = {"roles": list(ROLES), "databases": list(MONITORED), "groups": list(GROUPS)}
            cursor.execute(prepared(session, cursor.mogrify(FACTS_QUERY, {**names, "agent": AGENT}).decode()))
            [(text,)] = cursor.fetchall()
            if statements := "; ".join(due(RoleFacts.read(text))):
                cursor.execute(statements)
                log.info("for the platform's own sessions: %.400s", statements)
        if here != HOME:
            self._move()
        elif time.monotonic() >= self._tables_due_at:
            self._tables_due_at = time.monotonic() + TABLES_EVERY_S
            ensure_tables(session)
        return done

    def _move(self) -> None:
        """Set up the platform's database, which now exists, and move the agent's sessions into it."""
        self.close()
        with closing(self._server.connect(HOME)) as session, session.cursor() as cursor:
            ensure_tables(session)
            cursor.execute(LEAVE)


def _verifiers(session: psycopg2.extensions.connection) -> Verifiers:
    with session.cursor() as cursor:
        cursor.execute(VERIFIERS)
        return dict(cursor.fetchall())


def ensure_tables(session: psycopg2.extensions.connection) -> None:
    """Create the agents' tables and restore the privileges of `monitor`, in the platform's database.

    Raises psycopg2.Error.
    """
    with session.cursor() as cursor:
        cursor.execute(MISSING, (list(TABLES),))
        for (name,) in cursor.fetchall():
            cursor.execute(TABLES[name])
        cursor.execute(UNGUARDED)
        if guards := [statement for (statement,) in cursor.fetchall()]:
            cursor.execute("; ".join([GUARD, *guards]))
        keep_pool_login(cursor)
        cursor.execute(prepared(session, REVOKED))
        for (statement,) in cursor.fetchall():
            log.info("for the poolers' checks: %.200s", statement)
            cursor.execute(statement)


def ensure_roles(server: Server, settings: Settings) -> None:
    """Create the platform's own roles, database and extension. It is safe to repeat. Raises psycopg2.Error."""
    own = PlatformRoles(server, settings)
    own.keep()
    own.close()
