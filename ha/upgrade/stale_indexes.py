"""Close the databases whose indexes can miss rows on the new version, before that version first serves.

Such an index becomes invalid, so that not even a superuser's query uses it. Its database gets the connection limit 0,
because an outdated unique index can admit duplicates. The primary rebuilds and opens (ha/postgres/index_rebuild.py).
Nothing is rebuilt here: reading a table can change its files, which the old version's data still shares.
"""

from __future__ import annotations

import signal
from collections.abc import Callable, Collection, Mapping
from contextlib import closing
from dataclasses import replace

from psycopg2.sql import SQL, Identifier, Literal

from ha.base.process import ends
from ha.base.settings import Settings
from ha.postgres.cloning.clone import Abandoned
from ha.postgres.cloning.private_server import is_ready, private_server
from ha.postgres.data_directory import Volume
from ha.postgres.index_rebuild import SAVED_LIMIT
from ha.postgres.server import Server
from ha.upgrade.checks import UpgradeRefused, databases
from ha.upgrade.pg_upgrade import PRIVATE
from ha.upgrade.remaining_tasks import icu_version, stale_indexes
from ha.upgrade.work_folder import WorkFolder

__all__ = ["close_stale_databases"]

POLL_S = 0.02
BINARY_UPGRADE = "-b"
"""In this mode, PostgreSQL starts no background worker and no autovacuum, not even against wraparound."""
LIMIT = "SELECT datconnlimit FROM pg_database WHERE datname = current_database()"
CLOSE = SQL(f"""
UPDATE pg_index SET indisvalid = false WHERE indexrelid = ANY ({{indexes}}::oid[]);
ALTER DATABASE {{database}} SET {SAVED_LIMIT} = {{limit}};
ALTER DATABASE {{database}} CONNECTION LIMIT 0
""")


def close_stale_databases(
    settings: Settings,
    work: WorkFolder,
    warned: Mapping[str, Collection[int]],
    old_icu_version: str,
    unwanted: Callable[[], str | None],
) -> list[str]:
    """Change only the catalogs of the upgraded data in the work folder, and return the closed databases.

    The result is not durable until the folder is synced. Raises UpgradeRefused, Abandoned, psycopg2.Error and OSError.
    """
    parameters = PRIVATE | {"fsync": "off"}
    with private_server(settings, work.new, parameters, work.beat, BINARY_UPGRADE) as started:

        def go_on() -> None:
            work.beat()
            if why := unwanted():
                raise Abandoned(why)

        while not is_ready(work.new):
            if ends(started.child, POLL_S):
                raise UpgradeRefused(f"the upgraded data does not start: {started.log()[-500:]}")
            go_on()
        server = Server(replace(settings, run=started.folder), Volume(work.root), work.beat)
        has_new_icu, closed = icu_version(server) != old_icu_version, []
        for database in databases(server):
            go_on()
            if indexes := stale_indexes(server, database, warned, has_new_icu=has_new_icu):
                _close(server, database, [one.oid for one in indexes])
                closed.append(database)
        started.child.send_signal(signal.SIGINT)
        while not ends(started.child, POLL_S):
            go_on()
        if started.child.returncode:
            raise UpgradeRefused(f"the upgraded data did not shut down cleanly: {started.log()[-500:]}")
    return closed


def _close(server: Server, database: str, indexes: list[int]) -> None:
    [(limit,)] = server.query(LIMIT, dbname=database)
    with closing(server.connect(database)) as session, session.cursor() as cursor:
        name, saved = Identifier(database), Literal(str(limit))
        cursor.execute(CLOSE.format(database=name, indexes=Literal(indexes), limit=saved))
