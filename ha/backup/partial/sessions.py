"""Open the sessions of a partial restore over a server's Unix socket: as the superuser, or as the temporary role."""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import psycopg2
import psycopg2.extensions

from ha.loader.session import Session
from ha.postgres.platform_sessions import PINNED_PARAMETERS, SUPERUSER_PARAMETERS, options

__all__ = ["Session", "Sessions"]

LOGIN_S = 120
"""The timeout of a login. It is long, because a checkpoint saturates the disk after a replay."""
LOCK_TIMEOUT = "60s"


@dataclass(frozen=True)
class Sessions:
    """A server, and the temporary role on it."""

    folder: Path
    port: int
    role: str
    password: str = field(default_factory=lambda: secrets.token_hex(24), repr=False)

    def create_role(self, session: Session) -> None:
        """Create the temporary role, without any privileges."""
        session.run(f"CREATE ROLE {{}} LOGIN PASSWORD '{self.password}'", self.role)

    def dsn(self, database: str, user: str = "") -> str:
        """Return a connection string without the password, by default for the temporary role."""
        pinned = options(SUPERUSER_PARAMETERS if user else PINNED_PARAMETERS, lock_timeout=LOCK_TIMEOUT)
        return psycopg2.extensions.make_dsn(
            host=str(self.folder),
            port=self.port,
            user=user or self.role,
            dbname=database,
            connect_timeout=LOGIN_S,
            options=pinned,
        )

    @contextmanager
    def open(self, database: str, *, superuser: bool) -> Iterator[Session]:
        """Open a session. That of the superuser must not plan or run anything on users' tables."""
        dsn = self.dsn(database, "postgres" if superuser else "")
        with closing(psycopg2.connect(dsn, password=self.password)) as connection:
            connection.autocommit = True
            yield Session(connection)
