"""Find the source's primary, open sessions on it, and create and remove the move's objects there."""

from __future__ import annotations

import ipaddress
import secrets
import socket
from collections.abc import Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

import psycopg2
import psycopg2.errors
from psycopg2.extensions import encrypt_password, make_dsn
from psycopg2.extras import LogicalReplicationConnection

from ha.move import parameters, schema_dump
from ha.move.catalog import RELATIONS, Table
from ha.move.scope import MoveError, Scope, Session, brief, quoted
from ha.postgres.sessions.platform_sessions import PINNED_PARAMETERS, options

__all__ = [
    "CLOSED_SCHEMAS",
    "OLDEST",
    "OLDEST_WITH_PAUSE",
    "VALUE_FORMATS",
    "SeveralPrimaries",
    "Source",
    "create_owner",
    "create_reader",
    "for_program",
    "let_read",
    "locate",
    "publish",
    "remove_objects",
    "servers",
]

LOGIN_S = 5
PROGRAM_LOGIN_S = 120
"""The copy logs in for each table, and restarts if that fails once. Unlike our own logins, psql can be killed."""
VALUE_FORMATS = {"timezone": "UTC", "extra_float_digits": "3", "lc_monetary": "C", "xmloption": "content"}
"""With these and the pinned parameters, a value has the same text on both sides."""
ADDED_IN = {"default_table_access_method": 12, "idle_session_timeout": 14, "transaction_timeout": 17}
"""An older server refuses a login that sets one of these."""
OLDEST, OLDEST_WITH_PAUSE = 13, 11
ADMIN_PARAMETERS = {
    "statement_timeout": "30s",
    "lock_timeout": "3s",
    "synchronous_commit": "local",
    "jit": "off",
}
IDENTIFY = """
SELECT current_setting('server_version_num')::int / 10000, current_setting('is_superuser')::boolean,
    CASE WHEN NOT pg_is_in_recovery() THEN left(pg_walfile_name(pg_current_wal_lsn()), 8) END
"""
SLOTS = "SELECT slot_name, active_pid FROM pg_replication_slots WHERE starts_with(slot_name, %s)"
READER_SESSIONS = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = %s"
ROLE = "SELECT FROM pg_roles WHERE rolname = %s"
ROW_SECURITY = f"{RELATIONS} SELECT FROM relations WHERE relkind = 'r' AND relrowsecurity LIMIT 1"
CLOSED_SCHEMAS = f"""{RELATIONS.replace("%", "%%")}
SELECT DISTINCT nspname FROM relations
WHERE relkind IN ('r', 'S') AND NOT has_schema_privilege(%s, relnamespace, 'USAGE')
"""


@dataclass(frozen=True)
class Source:
    """The source's primary. `name` is that of the move, and `user` is the administrator from the settings."""

    name: str
    user: str
    password: str = field(repr=False)
    port: int = 5432
    sslmode: str = "prefer"
    host: str = ""
    address: str = ""
    major: int = OLDEST_WITH_PAUSE
    is_superuser: bool = False
    timeline: str = ""
    reader_password: str = field(default="", repr=False)
    probe_role: str = ""
    require_auth: str | None = None
    ca_file: str | None = None

    @property
    def reader_login(self) -> tuple[str, str]:
        """The role and password for reading tables. Without a reader, the administrator reads them itself."""
        return (self.name, self.reader_password) if self.reader_password else (self.user, self.password)

    def dsn(self, database: str, user: str, **more: str) -> str:
        """Return a connection string without the password."""
        pinned = {
            name: text for name, text in PINNED_PARAMETERS.items() if ADDED_IN.get(name, 0) <= self.major
        }
        return make_dsn(
            host=self.host,
            hostaddr=self.address,
            port=self.port,
            user=user,
            dbname=database,
            sslmode=self.sslmode,
            sslrootcert=self.ca_file,
            require_auth=self.require_auth,
            application_name=self.name,
            connect_timeout=LOGIN_S,
            keepalives_idle=10,
            keepalives_interval=5,
            keepalives_count=6,
            options=options(pinned | VALUE_FORMATS, **more),
        )

    def admin(self, scope: Scope, database: str) -> Session:
        """Open the administrator's session, which must not query users' tables."""
        return scope.connect(self.dsn(database, self.user, **ADMIN_PARAMETERS), self.password)

    def reader_dsn(self, database: str) -> str:
        """Return the reader's connection string. A row security policy then gives an error instead of fewer rows."""
        return self.dsn(database, self.reader_login[0], row_security="off", lock_timeout="60s")

    def reader(self, scope: Scope, database: str) -> Session:
        """Open a session for reading users' tables."""
        return scope.connect(self.reader_dsn(database), self.reader_login[1])

    def dump(self, scope: Scope, database: str) -> schema_dump.Entries:
        """Dump the schema. pg_dump reads only the catalog for that."""
        return schema_dump.dump(scope, for_program(self.dsn(database, self.user)), self.password, self.name)

    def session_values(self, scope: Scope, database: str) -> dict[str, str]:
        """Return the parameters that change results, as a new session has them."""
        user, password = self.reader_login
        session = scope.connect(make_dsn(self.dsn(database, user), options=""), password)
        values = parameters.session_values(session)
        scope.close(session)
        return values

    def walsender(self, scope: Scope, database: str) -> Session:
        """Open a replication connection. Creating a slot on it waits a minute at most for open transactions."""
        dsn = self.dsn(database, self.user, lock_timeout="60s")
        return scope.connect(dsn, self.password, connection_factory=LogicalReplicationConnection)


def for_program(dsn: str) -> str:
    """Return a connection string for psql or pg_dump, which wait for a busy source."""
    return make_dsn(dsn, connect_timeout=PROGRAM_LOGIN_S)


class SeveralPrimaries(MoveError):
    """The source has more than one primary."""

    def __init__(self, primaries: Sequence[Source]) -> None:
        addresses = ", ".join(one.address for one in primaries)
        super().__init__(
            f"the source has several primaries ({addresses}); restart none, and see `kube-flask move`"
        )
        self.primaries = primaries


def servers(login: Source, hosts: Sequence[str], domain: str = "") -> list[Source]:
    """Return the login at each address of these hosts. Raises MoveError.

    While no name resolves, `login.address` is tried, so that a DNS failure cannot keep a closed source from reopening.
    `domain` is that of the cluster's Services, such as svc.cluster.local.
    """
    candidates = {address: host for host in hosts for address in _resolve(host, domain)}
    if not candidates and login.address:
        candidates = {login.address: hosts[0]}
    if not candidates:
        raise MoveError("no host in move.from has an address; check the names")
    return [replace(login, host=host, address=address) for address, host in sorted(candidates.items())]


def locate(scope: Scope, login: Source, hosts: Sequence[str], database: str, domain: str = "") -> Source:
    """Return the only primary among `servers`. Raises MoveError."""
    candidates = servers(login, hosts, domain)

    def identify(candidate: Source) -> Source | str:
        try:
            session = candidate.admin(scope, database)
            [(major, is_superuser, timeline)] = session.rows(IDENTIFY)
        except psycopg2.Error as error:
            return brief(error)
        if timeline is None:
            return f"{candidate.address} is a standby"
        return replace(candidate, major=major, is_superuser=is_superuser, timeline=timeline)

    with ThreadPoolExecutor(len(candidates)) as threads:
        answers = list(threads.map(identify, candidates))
    primaries = [one for one in answers if isinstance(one, Source)]
    if len(primaries) > 1:
        raise SeveralPrimaries(primaries)
    if not primaries:
        raise MoveError(f"the source has no reachable primary: {'; '.join(map(str, answers))}")
    return primaries[0]


def _resolve(host: str, domain: str) -> list[str]:
    """Look for a Service first. The pods' resolver would ask public DNS first, where `old.prod` may exist too."""
    with suppress(ValueError):
        return _addresses(str(ipaddress.ip_address(host)))
    is_short = domain and "." in host and not host.endswith((".", f".{domain}"))
    return (_addresses(f"{host.removesuffix('.svc')}.{domain}.") if is_short else []) or _addresses(host)


def _addresses(host: str) -> list[str]:
    """Return a host's addresses of one family, so that a dual-stack server does not count as two."""
    with suppress(socket.gaierror):
        found: list[Any] = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        family = min(one[0] for one in found)
        return [one[4][0] for one in found if one[0] == family]
    return []


def create_owner(admin: Session, source: Source, role: str, password: str) -> None:
    """Create a login with the administrator's rights on its objects, which the switch can lock out."""
    verifier = encrypt_password(password, role, admin.connection, "scram-sha-256")
    statement = f"CREATE ROLE {quoted(role)} LOGIN IN ROLE {quoted(source.user)}"
    admin.rows(f"{statement} PASSWORD %s", (verifier,))


def create_reader(scope: Scope, source: Source, databases: Collection[str]) -> str:
    """Create the reader, which has no memberships, and return its password.

    Only a superuser can always give it BYPASSRLS. If it would need that and cannot get it, there is no reader.
    """
    admins = [source.admin(scope, database) for database in databases]
    if not source.is_superuser and any(one.rows(ROW_SECURITY) for one in admins):
        return ""
    admin, password = admins[0], secrets.token_hex(24)
    verifier = encrypt_password(password, source.name, admin.connection, "scram-sha-256")
    # Without being a superuser, the administrator needs the reader's privileges for DROP OWNED.
    option = "BYPASSRLS" if source.is_superuser else f"ROLE {quoted(source.user)}"
    admin.rows(f"CREATE ROLE {source.name} LOGIN {option} PASSWORD %s", (verifier,))
    for database in databases:
        if not admin.column("SELECT has_database_privilege(%s, %s, 'CONNECT')", (source.name, database))[0]:
            admin.run("GRANT CONNECT ON DATABASE {} TO {}", database, source.name)
    return password


def publish(admin: Session, source: Source, tables: Collection[Table], sequences: Iterable[str]) -> None:
    """Publish exactly these tables, and let the reader read them and the sequences.

    With FOR ALL TABLES, a new table without a key would refuse UPDATE and DELETE.
    """
    name = quoted(source.name)
    admin.rows(f"CREATE SCHEMA {name}; CREATE SEQUENCE {name}.mark; CREATE PUBLICATION {name}")
    # One transaction for each table, so that a wait for one lock holds no other.
    for table in tables:
        admin.rows(f"ALTER PUBLICATION {name} ADD TABLE ONLY {table.sql}")
    let_read(admin, source, tables, sequences)


def let_read(admin: Session, source: Source, tables: Iterable[Table], sequences: Iterable[str]) -> None:
    """Let the reader read these tables and sequences, if there is a reader."""
    name = quoted(source.name)
    if source.reader_password:
        for table in tables:
            admin.rows(f"GRANT SELECT ON {table.sql} TO {name}")
        for sequence in sequences:
            admin.rows(f"GRANT SELECT ON SEQUENCE {sequence} TO {name}")
        for schema in admin.column(CLOSED_SCHEMAS, (source.name,)):
            admin.run("GRANT USAGE ON SCHEMA {} TO {}", schema, source.name)


def remove_objects(scope: Scope, source: Source, databases: Mapping[str, str]) -> None:
    """Drop the move's slots, publications, schemas and reader, as far as they exist."""
    admins = [source.admin(scope, database) for database in databases.values()]
    admin = admins[0]
    admin.rows(READER_SESSIONS, (source.name,))

    def drop_slots() -> bool:
        slots = admin.rows(SLOTS, (source.name,))
        for slot, pid in slots:
            with suppress(psycopg2.errors.ObjectInUse, psycopg2.errors.UndefinedObject):
                admin.rows(
                    f"SELECT {'pg_terminate_backend' if pid else 'pg_drop_replication_slot'}(%s)",
                    (pid or slot,),
                )
        return not slots

    if not scope.wait(drop_slots, 10):
        raise MoveError("a replication slot of the move is still in use on the source")
    for one in admins:
        one.run("DROP PUBLICATION IF EXISTS {0}; DROP SCHEMA IF EXISTS {0} CASCADE", source.name)
    if admin.rows(ROLE, (source.name,)):
        for one in admins:
            one.run("DROP OWNED BY {}", source.name)
        admin.run("DROP ROLE {}", source.name)
