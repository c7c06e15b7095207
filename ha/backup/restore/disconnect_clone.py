"""Cut a clone's links to the servers that its source uses: the publishers of subscriptions, and foreign servers."""

from __future__ import annotations

import logging
from contextlib import closing

from ha.backup.restore.recovered_server import Connect
from ha.loader.session import Session
from ha.postgres.sessions.platform_sessions import HOME

__all__ = ["disconnect_clone"]

log = logging.getLogger("ha.restore")
NOWHERE = "host=/a-clone-has-no-publisher password=none"
"""A socket folder that does not exist. PostgreSQL demands a password in the subscription of an ordinary role."""
SUBSCRIPTIONS = """
UPDATE pg_subscription SET subenabled = false, subslotname = NULL, subconninfo = %s RETURNING subname
"""
"""Without a slot name, DROP SUBSCRIPTION still connects, to drop the slots of tables that are being synchronized."""
DATABASES = "SELECT datname, datallowconn FROM pg_database WHERE datconnlimit <> -2"
"""-2 marks a database whose DROP DATABASE was interrupted. It accepts no session ever again."""
LOCK_TIMEOUT = "SET lock_timeout = '1min'"
"""Only a prepared transaction can hold a lock here, and it would never release it."""


def disconnect_clone(connect: Connect) -> None:
    """Point all subscriptions nowhere, and drop all user mappings. Raises psycopg2.Error.

    postgres_fdw and dblink refuse a foreign server without a user mapping. Dropping one calls no wrapper's validator.
    """
    with closing(connect(HOME)) as connection:
        home = Session(connection)
        home.rows(LOCK_TIMEOUT)
        for name in home.column(SUBSCRIPTIONS, (NOWHERE,)):
            log.info("the clone's subscription %r is disconnected from its publisher", name)
        for database, is_open in home.rows(DATABASES):
            if not is_open:
                home.run("ALTER DATABASE {} ALLOW_CONNECTIONS true", database)
            _drop_user_mappings(connect, database)
            if not is_open:
                home.run("ALTER DATABASE {} ALLOW_CONNECTIONS false", database)


def _drop_user_mappings(connect: Connect, database: str) -> None:
    with closing(connect(database)) as connection:
        session = Session(connection)
        session.rows(LOCK_TIMEOUT)
        for role, server in session.rows("SELECT usename, srvname FROM pg_user_mappings"):
            session.run("DROP USER MAPPING FOR {} SERVER {}", role, server)
            log.info("dropped the clone's user mapping of %r for the server %r in %r", role, server, database)
