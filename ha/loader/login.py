"""Create, lock out and drop the temporary role that loads users' data."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from psycopg2.extensions import encrypt_password, make_dsn

from ha.loader.session import Session, quoted
from ha.postgres.sessions.platform_sessions import PINNED_PARAMETERS, options

__all__ = ["LOGIN_S", "PREFIXES", "Loader"]

PREFIXES = ("kube_flask.loader.", "kube_flask.restore.")
"""pg_hba.conf rejects roles with these prefixes over TCP. A secret password would not do: a role may change its own."""
LOGIN_S = 120
"""The timeout of a login. It is long, because a checkpoint saturates the disk after a replay."""
EXPIRY = "SELECT (now() + make_interval(secs => %s))::text"
TERMINATE = "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity WHERE usename = %s"
SESSIONS = "SELECT FROM pg_stat_activity WHERE usename = %s"
RESTORE = ("pg_restore", "--no-password", "--no-owner", "--no-acl", "--no-tablespaces")


@dataclass(frozen=True)
class Loader:
    """A temporary role on the server whose Unix socket is in `folder`. The methods raise psycopg2.Error.

    `admin` is a superuser's session in any database, unless a method says otherwise.
    """

    folder: Path
    port: int
    role: str
    password: str = field(default_factory=lambda: secrets.token_hex(24), repr=False)

    def __post_init__(self) -> None:
        if not self.role.startswith(PREFIXES):
            raise ValueError(f"pg_hba.conf would accept the role {self.role!r} over TCP")

    def create(self, admin: Session, lifetime_s: float, sessions: int = -1) -> None:
        """Create the role, without privileges. It cannot log in after `lifetime_s`, even if this process is killed.

        `sessions` is its connection limit. A limit of 1 keeps a function from opening a second session with dblink.
        """
        [expiry] = admin.column(EXPIRY, (lifetime_s,))
        self._set_login(admin, "CREATE", sessions, f"VALID UNTIL '{expiry}'")

    def admit(self, admin: Session, sessions: int = -1) -> None:
        """Let the role log in again, after `lock_out` or after a function has changed its password."""
        self._set_login(admin, "ALTER", sessions, "")

    def _set_login(self, admin: Session, verb: str, sessions: int, more: str) -> None:
        verifier = encrypt_password(self.password, self.role, admin.connection, "scram-sha-256")
        admin.run(
            f"{verb} ROLE {{}} LOGIN PASSWORD '{verifier}' CONNECTION LIMIT {sessions} {more}", self.role
        )

    def exists(self, admin: Session) -> bool:
        """Return whether the role exists."""
        return bool(admin.rows("SELECT FROM pg_roles WHERE rolname = %s", (self.role,)))

    def dsn(self, database: str, search_path: Sequence[str] = (), **parameters: str) -> str:
        """Return a connection string without the password.

        `search_path` has the schemas in which users' functions look for the names that they do not qualify.
        """
        path = ", ".join(("pg_catalog", *map(quoted, search_path), "pg_temp"))
        return make_dsn(
            host=str(self.folder),
            port=self.port,
            user=self.role,
            dbname=database,
            connect_timeout=LOGIN_S,
            options=options(PINNED_PARAMETERS, **{"search_path": path, **parameters}),
        )

    def restore_command(
        self, database: str, entries: Path, search_path: Sequence[str] = (), **parameters: str
    ) -> list[str]:
        """Return the pg_restore command for the entries in a list file. Append an archive, or send one to stdin."""
        dsn = self.dsn(database, search_path, **parameters)
        return [*RESTORE, "--exit-on-error", f"--use-list={entries}", f"--dbname={dsn}"]

    def end_sessions(self, admin: Session) -> None:
        """Terminate the role's sessions, and wait until they have exited. Raises TimeoutError if one remains."""
        admin.rows(TERMINATE, (self.role,))
        if admin.rows(SESSIONS, (self.role,)):
            raise TimeoutError(f"a session of {self.role} did not exit")

    def lock_out(self, admin: Session) -> None:
        """Take LOGIN from the role, and terminate its sessions. No user's code runs as the role afterwards."""
        if self.exists(admin):
            admin.run("ALTER ROLE {} NOLOGIN PASSWORD NULL", self.role)
            self.end_sessions(admin)

    def release(self, inside: Session, heir: str = "") -> None:
        """Revoke the role's privileges in the session's database. What it still owns goes to `heir`, or is dropped."""
        if self.exists(inside):
            if heir:
                inside.run("REASSIGN OWNED BY {} TO {}", self.role, heir)
            inside.run("DROP OWNED BY {} CASCADE", self.role)

    def drop(self, admin: Session) -> None:
        """Drop the role. Every database in which it worked must be released or dropped."""
        admin.run("DROP ROLE IF EXISTS {}", self.role)
