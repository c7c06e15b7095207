"""Open sessions on this primary, close its roles, and create and remove the move's roles and subscriptions."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from psycopg2.extensions import make_dsn

from ha.base.atomic_file import put
from ha.loader.login import Loader
from ha.move import parameters, schema_dump
from ha.move.catalog import Table
from ha.move.scope import Scope, Session, quoted
from ha.move.source import CLOSED_SCHEMAS, VALUE_FORMATS, Source
from ha.postgres.sessions.passfile import passfile_line
from ha.postgres.sessions.platform_sessions import HOME, NO_TIMEOUTS, SUPERUSER_PARAMETERS, options

__all__ = ["SUBSCRIBER", "Target", "force_row_security"]

SUBSCRIBER = "kube_flask_move"
"""The name of the subscription in each database, and of the role that owns it."""
LOGIN_S = 30
READER_S = 10 * 365 * 24 * 3600
"""The reader is needed until the switch, which has no deadline."""
SUBSCRIBE = f"""
CREATE SUBSCRIPTION {SUBSCRIBER} CONNECTION %(dsn)s PUBLICATION {{name}} WITH (slot_name = %(slot)s,
    create_slot = false, copy_data = false, enabled = false, disable_on_error = true, streaming = off,
    password_required = false, synchronous_commit = false);
ALTER SUBSCRIPTION {SUBSCRIBER} OWNER TO {SUBSCRIBER}
"""
"""The apply worker changes each table as that table's owner, in a mode in which no function can change the role.

A failover discards the copy, so its commits need not wait for standbys. The agent would change `off`, but not `false`.
"""
SUBSCRIPTION = f"""
SELECT subenabled, subconninfo FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
WHERE subname = '{SUBSCRIBER}' AND datname = current_database()
"""
FORCED = """
SELECT nspname, relname FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace WHERE relforcerowsecurity
"""
CONNECTABLE = "SELECT datname FROM pg_database WHERE datname = ANY (%s) AND datconnlimit <> -2"
"""The limit -2 marks a database whose DROP DATABASE was interrupted."""
FORGET_DATABASE = """
DELETE FROM kube_flask.applied WHERE name = %s AND kind IN ('database', 'closed', 'user', 'extension')
"""
"""Without these records the agent creates a declared database at once, instead of waiting for a restore."""
TERMINATE = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = ANY (%s)"


@dataclass(frozen=True)
class Target:
    """The local primary. `run` is the folder of its socket, which is in memory and in no backup."""

    run: Path
    port: int

    @cached_property
    def loader(self) -> Loader:
        """The role that makes the initial copy."""
        return Loader(self.run, self.port, "kube_flask.loader.move")

    @cached_property
    def _reader(self) -> Loader:
        return Loader(self.run, self.port, "kube_flask.loader.move.reader")

    def _dsn(self, database: str, synchronous_commit: str = "local") -> str:
        # The short deadlock_timeout cancels an autovacuum that is in the way of the switch.
        more = {"synchronous_commit": synchronous_commit, "deadlock_timeout": "10ms"}
        return make_dsn(
            host=str(self.run),
            port=self.port,
            user="postgres",
            dbname=database,
            application_name=SUBSCRIBER,
            connect_timeout=LOGIN_S,
            options=options(SUPERUSER_PARAMETERS | VALUE_FORMATS, **more),
        )

    def admin(self, scope: Scope, database: str = HOME, synchronous_commit: str = "local") -> Session:
        """Open a superuser's session, which must not query users' tables."""
        return scope.connect(self._dsn(database, synchronous_commit))

    def reader(self, scope: Scope, database: str) -> Session:
        """Open a session for reading users' tables and setting their sequences."""
        dsn = self._reader.dsn(database, row_security="off", synchronous_commit="local", **VALUE_FORMATS)
        return scope.connect(dsn, self._reader.password)

    def dump(self, scope: Scope, database: str, move: str) -> schema_dump.Entries:
        """Dump the schema. pg_dump reads only the catalog for that."""
        return schema_dump.dump(scope, self._dsn(database), "", move)

    def session_values(self, scope: Scope, database: str) -> dict[str, str]:
        """Return the parameters that change results, as a new session has them."""
        session = scope.connect(make_dsn(self._reader.dsn(database), options=""), self._reader.password)
        values = parameters.session_values(session)
        scope.close(session)
        return values

    def existing(self, scope: Scope, databases: Iterable[str]) -> list[str]:
        """Return those of the databases that exist."""
        return self.admin(scope).column(CONNECTABLE, (list(databases),))

    def owners(self, scope: Scope, databases: Iterable[str]) -> dict[str, str]:
        """Return the owner of each of the databases that exist."""
        query = "SELECT datname, pg_get_userbyid(datdba) FROM pg_database WHERE datname = ANY (%s)"
        return dict(self.admin(scope).rows(query, (list(databases),)))

    def open_roles(self, scope: Scope, roles: Collection[str]) -> list[str]:
        """Return those of the roles that can log in."""
        query = "SELECT rolname FROM pg_roles WHERE rolcanlogin AND rolname = ANY (%s)"
        return self.admin(scope).column(query, (list(roles),))

    def close_roles(self, scope: Scope, roles: Collection[str]) -> None:
        """Take LOGIN from the roles that have it, and terminate their sessions."""
        if opened := self.open_roles(scope, roles):
            admin = self.admin(scope)
            for role in opened:
                admin.run("ALTER ROLE {} NOLOGIN", role)
            admin.rows(TERMINATE, (opened,))

    def allow_writes(self, scope: Scope, databases: Iterable[str]) -> None:
        """Remove the read-only default that `ha move reopen` gives the databases."""
        admin = self.admin(scope)
        for database in self.existing(scope, databases):
            admin.run("ALTER DATABASE {} RESET default_transaction_read_only", database)

    def create_roles(self, scope: Scope, roles: Collection[str]) -> None:
        """Create the reader and the subscriptions' owner. An apply worker needs LOGIN, but no client can use it."""
        admin = self.admin(scope)
        admin.rows(f"CREATE ROLE {SUBSCRIBER} LOGIN CONNECTION LIMIT 0")
        for role in roles:
            admin.run("GRANT {} TO {}", role, SUBSCRIBER)
        # The apply worker takes its parameters from the role.
        for name, value in (NO_TIMEOUTS | VALUE_FORMATS).items():
            admin.rows(f"ALTER ROLE {SUBSCRIBER} SET {name} = %s", (value,))
        self._reader.create(admin, READER_S)
        admin.run("ALTER ROLE {} BYPASSRLS", self._reader.role)

    def let_read(self, admin: Session, tables: Collection[Table], sequences: Iterable[str]) -> None:
        """Give the reader the privileges that it needs in the session's database, and no others."""
        role = quoted(self._reader.role)
        admin.run("GRANT CONNECT ON DATABASE {} TO {}", admin.connection.info.dbname, self._reader.role)
        for table in tables:
            admin.rows(f"GRANT SELECT ON {table.sql} TO {role}")
        for sequence in sequences:
            admin.rows(f"GRANT SELECT, UPDATE ON SEQUENCE {sequence} TO {role}")
        for schema in admin.column(CLOSED_SCHEMAS, (self._reader.role,)):
            admin.run("GRANT USAGE ON SCHEMA {} TO {}", schema, self._reader.role)

    def subscribe(self, scope: Scope, source: Source, ours: str, theirs: str, slot: str) -> None:
        """Stream the changes from an existing slot. The worker would skip a table that is added after ENABLE."""
        admin = self.admin(scope, ours)
        admin.rows(SUBSCRIBE.format(name=source.name), {"dsn": self._conninfo(source, theirs), "slot": slot})
        admin.rows(f"ALTER SUBSCRIPTION {SUBSCRIBER} ENABLE")
        scope.close(admin)

    def resume_subscription(self, scope: Scope, source: Source, ours: str, theirs: str) -> bool:
        """Point the subscription at the source's present address. Return whether an error had disabled it."""
        admin, conninfo = self.admin(scope, ours), self._conninfo(source, theirs)
        [(is_enabled, present)] = admin.rows(SUBSCRIPTION)
        if present != conninfo:
            admin.rows(f"ALTER SUBSCRIPTION {SUBSCRIBER} CONNECTION %s", (conninfo,))
        if not is_enabled:
            admin.rows(f"ALTER SUBSCRIPTION {SUBSCRIBER} ENABLE")
        return not is_enabled

    def _conninfo(self, source: Source, database: str) -> str:
        """Write the password file, and return a connection string that names it. The catalog goes into backups."""
        put(self._passfile, passfile_line(source.password, source.user))
        # With a short wal_sender_timeout, the source would cut a large transaction off again and again.
        return make_dsn(
            source.dsn(database, source.user, wal_sender_timeout="60s"), passfile=str(self._passfile)
        )

    @property
    def _passfile(self) -> Path:
        return self.run / "move.pgpass"

    def remove_password(self) -> None:
        """Delete the source's password from this pod."""
        self._passfile.unlink(missing_ok=True)

    def unsubscribe(self, scope: Scope, databases: Iterable[str]) -> None:
        """Drop the subscriptions, without contacting the source."""
        for database in self.existing(scope, databases):
            admin = self.admin(scope, database)
            if admin.rows(SUBSCRIPTION):
                admin.rows(f"ALTER SUBSCRIPTION {SUBSCRIBER} DISABLE")
                admin.rows(f"ALTER SUBSCRIPTION {SUBSCRIBER} SET (slot_name = NONE)")
                admin.rows(f"DROP SUBSCRIPTION {SUBSCRIBER}")
        self.remove_password()

    def drop_databases(self, scope: Scope, databases: Iterable[str]) -> None:
        """Drop databases, which the agent then creates again from the settings."""
        admin = self.admin(scope)
        for database in databases:
            admin.run("DROP DATABASE IF EXISTS {} WITH (FORCE)", database)
            admin.rows(FORGET_DATABASE, (database,))

    def drop_roles(self, scope: Scope, name: str, databases: Iterable[str]) -> None:
        """Drop the move's roles, with their privileges in these databases."""
        admin = self.admin(scope)
        admin.rows(TERMINATE, ([SUBSCRIBER],))
        for role in (self.loader, self._reader):
            role.lock_out(admin)
        for database in self.existing(scope, databases):
            inside = self.admin(scope, database)
            # A move that an earlier release began has a table of marks in this schema.
            inside.run("DROP SCHEMA IF EXISTS {} CASCADE", name)
            self._reader.release(inside)
        admin.run("DROP ROLE IF EXISTS {}, {}, {}", SUBSCRIBER, self.loader.role, self._reader.role)


def force_row_security(admin: Session, tables: Iterable[Table], *, forced: bool) -> None:
    """Turn FORCE ROW LEVEL SECURITY on or off for the tables that have it on the source.

    It is off until the switch, because the apply worker acts as the owner and refuses a table whose policies apply.
    """
    if names := {(table.schema, table.name) for table in tables if table.forces_row_security}:
        present = set(admin.rows(FORCED))
        for name in names - present if forced else names & present:
            admin.rows(f"ALTER TABLE ONLY {quoted(*name)} {'' if forced else 'NO '}FORCE ROW LEVEL SECURITY")
