"""The primary keeps what the platform's own sessions need of the databases: roles, rights, defaults, a database.

People restore dumps that name these roles, take rights from everybody, and set time-outs for all. None of that is meant
for the platform, and each of it would end the replication, the pools' checks or the backups.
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
from ha.databases.pgbouncer_auth_query import keep_pool_login
from ha.databases.platform_passwords import ROLES, VERIFIERS, set_roles
from ha.databases.platform_tables import TABLES
from ha.databases.twin_roles import keep_twins
from ha.postgres.platform_sessions import AGENT, HOME, PATIENT
from ha.postgres.server import Server
from ha.postgres.sql import prepared

__all__ = ["Dumps", "OwnRoles", "RoleFacts", "due", "ensure_roles"]

log = logging.getLogger("ha.roles")
PEOPLES = ("postgres",)
"""The role by which people come in, too: it has what backups need, and sees their schemas and triggers."""
FOR_PROGRAMS = {"search_path": "pg_catalog, pg_temp", "event_triggers": "off", "check_function_bodies": "on"}
"""Of the others: pgpool's checks and repmgr ask for no defaults of their own."""
GROUPS = ("pg_monitor", "pg_use_reserved_connections")
"""Of `monitor`: a full server must still answer those who ask whether it is alive."""
MONITORED = (HOME, "postgres")
"""Where `monitor` may connect, and whoever else may read all statistics: exporters are told to use the second one."""
LOOK = """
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
"""What everybody may on a new server, and `monitor` may not any more in this database."""
LEAVE = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE datname IN ('postgres', 'template1') AND application_name = 'ha'
"""
"""The agent's sessions come back to its own database: in these they would keep people from dropping them."""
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
"""A dump of another cluster of this platform has rows for these tables: its members, its archive, its settings. They
are left out: each dump turns that parameter off before it brings any (pg_backup_archiver.c, _doSetFixedOutputState)."""
FURNISH_EVERY_S = 5.0
"""Its questions take ten times as long as the others."""
MISSING = "SELECT name FROM unnest(%s) name WHERE to_regclass(name) IS NULL"


@dataclass(frozen=True)
class RoleFacts:
    """What PostgreSQL says of the platform's roles and databases.

    agent: whether the agent's own role is a superuser that may log in; None where there is none.
    defaults: by role and database, "" for all. databases: whether one lets anybody in, its limit of connections, and
    whether `monitor` was given the right to connect. groups: those whose rights `monitor` has. watchers: roles
    that read all statistics and have no database, such as an exporter's.
    """

    defaults: Mapping[tuple[str, str], Sequence[str]] = field(default_factory=dict)
    databases: Mapping[str, tuple[bool, int, bool]] = field(default_factory=dict)
    groups: Sequence[str] = ()
    agent: bool | None = None
    watchers: Sequence[str] = ()

    @classmethod
    def read(cls, text: str) -> RoleFacts:
        """Of the answer to LOOK."""
        raw = json.loads(text)
        defaults = {(role, database): values for role, database, values in raw["defaults"]}
        databases = {
            name: (allows, limit, given) for name, (allows, limit, given) in raw["databases"].items()
        }
        return cls(defaults, databases, raw["groups"], raw["agent"], raw["watchers"])


def wanted(role: str) -> dict[str, str]:
    """The defaults of one of the platform's roles."""
    return PATIENT if role in PEOPLES else PATIENT | FOR_PROGRAMS


def due(facts: RoleFacts) -> Iterator[str]:
    """The statements that bring them to what the platform needs."""
    if not facts.agent:
        yield f'{"CREATE" if facts.agent is None else "ALTER"} ROLE "{AGENT}" SUPERUSER LOGIN'
    for role in ROLES:
        yield from _defaults(role, role, facts.defaults.get((role, ""), ()))
    for role in facts.watchers:
        # What they were given themselves stays.
        named = {value.partition("=")[0] for value in facts.defaults.get((role, ""), ())}
        for name, value in PATIENT.items():
            if name not in named:
                yield f"ALTER ROLE {_quoted(role)} SET {name} = {_plain(value)}"
    for (role, database), values in facts.defaults.items():
        # What it is given for one database would win.
        for name in wanted(role) if database and role in ROLES else ():
            if any(value.startswith(f"{name}=") for value in values):
                yield f"ALTER ROLE {role} IN DATABASE {_quoted(database)} RESET {name}"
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
    """The statements that give somebody those defaults of a role that it has not."""
    for name, value in wanted(role).items():
        if f"{name}={value}" not in has:
            yield f"ALTER ROLE {who} SET {name} = {_plain(value)}"


def _plain(value: str) -> str:
    """A list is one of names."""
    return value if ", " in value else f"'{value}'"


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


Verifiers = Mapping[str, str | None]
"""Of all roles, by name."""


class Dumps:
    """Tells a dump of a whole server from a person who changes a password: it changes the platform's roles, too."""

    def __init__(self) -> None:
        self._seen: list[Verifiers] = []
        self._left: Verifiers = {}
        self._was_dumped = False
        self._logged: set[str] = set()

    def look(self, now: Verifiers) -> set[str]:
        """Whose passwords it has just changed, beside the platform's own; it may be half loaded at any look."""
        is_dumped = any(self._left[role] != now.get(role) for role in self._left)
        before = self._seen[0] if self._seen and (is_dumped or self._was_dumped) else {}
        self._seen, self._was_dumped = [*self._seen[-1:], now], is_dumped
        changed = {role for role in before if before[role] != now.get(role) and role not in ROLES}
        # Those of the last look have their own ones again by now.
        logged, self._logged = self._logged, changed
        return changed - logged

    def leave(self, now: Verifiers) -> None:
        """What the platform's own roles have from now on, by us."""
        self._left = {role: now.get(role) for role in ROLES}


class OwnRoles:
    """Looks every second, in one session that stays open: whoever lets nobody in any more has not ended that.

    take_back: told of other roles that a dump has brought.
    """

    def __init__(
        self, server: Server, settings: Settings, take_back: Callable[[set[str]], None] = lambda roles: None
    ) -> None:
        self._server, self._settings, self._take_back = server, settings, take_back
        self._dumps = Dumps()
        self._session: psycopg2.extensions.connection | None = None
        self._furnish_at = 0.0

    def close(self) -> None:
        """End the session; the next look begins another."""
        if self._session is not None:
            self._session.close()
        self._session = None

    def keep(self, *, spare_clients: bool = False) -> bool:
        """On a primary. Takes, returns and raises as `set_roles`."""
        is_new = self._session is None
        try:
            self._session = self._session or self._server.connect()
            return self._keep(self._session, spare_clients)
        except psycopg2.Error as error:
            self.close()
            if is_new or not isinstance(error, (psycopg2.OperationalError, psycopg2.InterfaceError)):
                raise
        # Its server was started anew, or somebody has ended all sessions.
        return self.keep(spare_clients=spare_clients)

    def _keep(self, session: psycopg2.extensions.connection, spare_clients: bool) -> bool:
        brought = self._dumps.look(_verifiers(session))
        done = set_roles(session, self._settings.secrets, spare_clients=spare_clients)
        self._dumps.leave(verifiers := _verifiers(session))
        keep_twins(session, self._settings.secrets, verifiers, _defaults)
        if brought:
            log.warning("a dump has changed the passwords of: %s", ", ".join(sorted(brought)))
            self._take_back(brought)
        with session.cursor() as cursor:
            cursor.execute("SELECT current_database(), count(*) FROM pg_database WHERE datname = %s", (HOME,))
            [(here, count)] = cursor.fetchall()
            if not count:
                log.info("the database %s is made", HOME)
                cursor.execute(BY_CODE_POINT.format(HOME, "repmgr"))
            names = {"roles": list(ROLES), "databases": list(MONITORED), "groups": list(GROUPS)}
            cursor.execute(prepared(session, cursor.mogrify(LOOK, {**names, "agent": AGENT}).decode()))
            [(text,)] = cursor.fetchall()
            if statements := "; ".join(due(RoleFacts.read(text))):
                cursor.execute(statements)
                log.info("for the platform's own sessions: %.400s", statements)
        if here != HOME:
            self._move()
        elif time.monotonic() >= self._furnish_at:
            self._furnish_at = time.monotonic() + FURNISH_EVERY_S
            furnish(session)
        return done

    def _move(self) -> None:
        """Into the database that is there now."""
        self.close()
        with closing(self._server.connect(HOME)) as session, session.cursor() as cursor:
            furnish(session)
            cursor.execute(LEAVE)


def _verifiers(session: psycopg2.extensions.connection) -> Verifiers:
    with session.cursor() as cursor:
        cursor.execute(VERIFIERS)
        return dict(cursor.fetchall())


def furnish(session: psycopg2.extensions.connection) -> None:
    """In the platform's own database: what the agents write into, and what `monitor` reads. Raises psycopg2.Error."""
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
            log.info("for the pools' questions: %.200s", statement)
            cursor.execute(statement)


def ensure_roles(server: Server, settings: Settings) -> None:
    """The platform's own roles, database and extension; safe to repeat. Raises psycopg2.Error."""
    own = OwnRoles(server, settings)
    own.keep()
    own.close()
