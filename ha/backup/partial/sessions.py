"""Open the sessions of a partial restore over a server's Unix socket: as the superuser, or as the temporary role."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass

import psycopg2
from psycopg2.extensions import make_dsn

from ha.loader.login import LOGIN_S, Loader
from ha.loader.session import Session
from ha.postgres.sessions.platform_sessions import HOME, SUPERUSER_PARAMETERS, options

__all__ = ["LOAD_S", "PARAMETERS", "Session", "Sessions"]

LOAD_S = 24 * 3600
"""The limit for each long step, and the lifetime of the temporary role."""
PARAMETERS = {
    "lock_timeout": "60s",
    # Both sides must write and read values alike, whatever the databases' own settings are.
    "lc_monetary": "C",
    "array_nulls": "on",
}


@dataclass(frozen=True)
class Sessions:
    """A server, and the temporary role on it."""

    loader: Loader

    @property
    def environment(self) -> dict[str, str]:
        """The environment of a program that logs in as the temporary role."""
        return {**os.environ, "PGPASSWORD": self.loader.password}

    def admin_dsn(self, database: str, **parameters: str) -> str:
        """Return the superuser's connection string."""
        return make_dsn(
            host=str(self.loader.folder),
            port=self.loader.port,
            user="postgres",
            dbname=database,
            connect_timeout=LOGIN_S,
            options=options(SUPERUSER_PARAMETERS, **PARAMETERS | parameters),
        )

    @contextmanager
    def admin(self, database: str = HOME) -> Iterator[Session]:
        """Open a superuser's session, which must not plan or run anything on users' tables."""
        with closing(psycopg2.connect(self.admin_dsn(database))) as connection:
            connection.autocommit = True
            yield Session(connection)

    @contextmanager
    def as_loader(self, database: str, search_path: Sequence[str]) -> Iterator[Session]:
        """Open the temporary role's only session. The role cannot log in again until it is admitted."""
        dsn = self.loader.dsn(database, search_path, **PARAMETERS)
        with self.admin() as home:
            self.loader.lock_out(home)
            self.loader.admit(home)
            connection = psycopg2.connect(dsn, password=self.loader.password)
            home.run("ALTER ROLE {} NOLOGIN", self.loader.role)
        with closing(connection):
            connection.autocommit = True
            yield Session(connection)
