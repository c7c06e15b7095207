"""Rebuild the indexes that a major upgrade has made invalid, and then open their databases.

The upgrade closes these databases before the new version first runs (ha/upgrade/stale_indexes.py). What is left to do
is in the catalogs, so any later primary continues, also after a crash or a restore.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import closing

import psycopg2
from psycopg2.sql import SQL, Identifier, Literal

from ha.base.periodic import PeriodicTask, TaskThread
from ha.postgres.monitoring.status import NodeStatus, is_confirmed
from ha.postgres.server import Server

__all__ = ["SAVED_LIMIT", "IndexRebuild", "rebuild_and_open"]

log = logging.getLogger("ha.reindex")
SAVED_LIMIT = "kube_flask.limit_after_reindex"
"""The parameter of a closed database that keeps its connection limit. Only a superuser can set or reset it."""
CLOSED = f"""
SELECT datname, split_part(setting, '=', 2)::int
FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting
WHERE setrole = 0 AND starts_with(setting, '{SAVED_LIMIT}=') ORDER BY 1
"""
INVALID = """
SELECT indexrelid::regclass::text FROM pg_index JOIN pg_class c ON c.oid = indexrelid
WHERE NOT indisvalid AND relkind = 'i' AND relpersistence <> 't' ORDER BY 1
"""
"""pg_upgrade leaves out the indexes that were invalid before."""
OPEN = SQL(f"ALTER DATABASE {{0}} CONNECTION LIMIT {{1}}; ALTER DATABASE {{0}} RESET {SAVED_LIMIT}")
RETRY_S = 30.0


def rebuild_and_open(server: Server, report: Callable[[str, str], None]) -> bool:
    """Rebuild each closed database, and return whether all are open. Raises psycopg2.Error.

    report: gets a database with the reason why it is closed, or with "" once it is open.
    """
    closed, failures = server.query(CLOSED), 0
    for database, _ in closed:
        report(database, "its indexes are being rebuilt after the upgrade")
    for database, limit in closed:
        if why := _rebuild(server, database):
            failures += 1
        else:
            with closing(server.connect()) as session, session.cursor() as cursor:
                cursor.execute(OPEN.format(Identifier(database), Literal(limit)))
            log.info("the database %s has its indexes, and is open", database)
        report(database, why)
    return not failures


def _rebuild(server: Server, database: str) -> str:
    """Rebuild the database's invalid indexes, and return why one has failed, or ""."""
    why = ""
    for (index,) in server.query(INVALID, dbname=database):
        # REINDEX runs an index's functions as the table's owner, and lets them change no role. With a session for each
        # index, nothing that they leave behind reaches another owner's.
        with closing(server.connect(database)) as session, session.cursor() as cursor:
            cursor.execute("SET statement_timeout = 0")
            try:
                cursor.execute(f"REINDEX INDEX {index}")
            except psycopg2.Error as error:
                if session.closed:
                    raise
                # The error's text can have a user's values.
                why = why or (
                    f"REINDEX INDEX {index} fails ({type(error).__name__}); run it with `kube-flask psql`, and "
                    "remove the cause or drop the index"
                )
    return why


class IndexRebuild:
    """Runs `rebuild_and_open` on each new primary until it has succeeded, in a thread that exists only meanwhile."""

    def __init__(self, server: Server, status: Callable[[], NodeStatus]) -> None:
        self._server, self._status = server, status
        self._finished_term: object = None
        self._closed: dict[str, str] = {}
        task = PeriodicTask("reindex", RETRY_S, self._run_once, again_s=5.0)
        self.start = TaskThread(task, needed=self._has_work).start
        """Starts the thread if there is work. It may be called at any time."""

    @property
    def is_finished(self) -> bool:
        """Whether this primary has no closed database."""
        return self._finished_term is not None and self._finished_term == self._term()

    @property
    def problems(self) -> list[str]:
        """A message for each closed database."""
        closed = self._closed if self._closed and self._term() else {}
        return [f"the database {name} is closed: {why}" for name, why in closed.items() if why]

    def _term(self) -> object:
        me = self._status()
        is_primary = me.role == "primary" and me.primary_in_epoch is not None
        return (me.primary_in_epoch, *self._server.pids) if is_primary else None

    def _has_work(self) -> bool:
        # The standbys link their files first, so that the indexes' WAL does not pile up for them.
        return self._term() not in (None, self._finished_term) and is_confirmed(self._status())

    def _report(self, database: str, why: str) -> None:
        self._closed = self._closed | {database: why}

    def _run_once(self) -> float | None:
        term, self._closed = self._term(), {}
        if rebuild_and_open(self._server, self._report):
            self._finished_term = term
            return 0.0
        for problem in self.problems:
            log.error("%s", problem)
        return None
