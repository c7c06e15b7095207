"""Remove what would block the sessions in a restored copy that is read and then thrown away.

Never use this on a copy that becomes a cluster's data: only its transaction manager may finish a prepared transaction.
"""

from __future__ import annotations

from contextlib import closing

from ha.backup.restore.recovered_server import Connect
from ha.loader.session import Session
from ha.postgres.sessions.platform_sessions import HOME

__all__ = ["unblock"]

PREPARED = """
SELECT datname, datallowconn, array_agg(gid) FROM pg_prepared_xacts JOIN pg_database ON datname = database
GROUP BY 1, 2 ORDER BY datallowconn DESC
"""


def unblock(connect: Connect) -> None:
    """Roll back the prepared transactions, which hold locks, and let `postgres` log in. Raises psycopg2.Error."""
    with closing(connect(HOME)) as connection:
        home = Session(connection)
        for database, is_open, transactions in home.rows(PREPARED):
            if not is_open:
                home.run("ALTER DATABASE {} ALLOW_CONNECTIONS true", database)
            with closing(connect(database)) as inside:
                for gid in transactions:
                    Session(inside).rows("ROLLBACK PREPARED %s", (gid,))
        home.rows("ALTER ROLE postgres LOGIN")
