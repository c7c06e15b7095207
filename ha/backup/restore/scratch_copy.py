"""Prepare and delete a restored copy that is read and then thrown away.

Never use this on a copy that becomes a cluster's data: only its transaction manager may finish a prepared transaction.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from ha.backup.restore.recovered_server import Connect
from ha.loader.session import Session
from ha.postgres.data_directory import Volume
from ha.postgres.data_removal import NeverAcknowledged, remove_data
from ha.postgres.sessions.platform_sessions import HOME

__all__ = ["scratch_volume", "unblock"]

PREPARED = """
SELECT datname, datallowconn, array_agg(gid) FROM pg_prepared_xacts JOIN pg_database ON datname = database
GROUP BY 1, 2 ORDER BY datallowconn DESC
"""


@contextmanager
def scratch_volume(root: Path) -> Iterator[Volume]:
    """Yield a scratch pod's volume, and then delete its data, which the StorageClass may retain. Raises OSError."""
    try:
        yield Volume(root)
    finally:
        for data in sorted(root.glob("pgdata*")):
            remove_data(data, NeverAcknowledged("a scratch copy"))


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
