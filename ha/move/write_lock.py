"""Keep every role, also a superuser, from changing the source's rows while they are copied.

One transaction for each database holds SHARE locks, so reads and the source's probes go on. Nothing has to be undone:
the source releases the locks when the session closes, or has been silent for SILENT_S. A statement that waits for them
goes on after that, so a switch has to terminate its session first.
"""

from __future__ import annotations

from collections.abc import Sequence

import psycopg2
import psycopg2.errors

from ha.move import large_objects
from ha.move.replica import Database
from ha.move.scope import MoveError, Scope, Session, brief
from ha.move.source import Source

__all__ = ["WriteLock"]

SILENT_S = 30
WAIT = "5s"
"""The wait for one lock. The source cancels an autovacuum that holds it after deadlock_timeout."""
CANCEL_DDL = """
SELECT pg_cancel_backend(pid) FROM pg_locks
WHERE NOT granted AND mode = 'AccessExclusiveLock' AND pg_backend_pid() = ANY (pg_blocking_pids(pid))
"""
"""A waiting ALTER TABLE or TRUNCATE makes all later readers of its table wait, and so the copy too."""


class WriteLock:
    """The locks on all rows of the moving databases. `scope` must not share its sessions. Raises MoveError."""

    def __init__(self, scope: Scope, source: Source, databases: Sequence[Database]) -> None:
        self._scope = scope
        self._sessions: list[Session] = []
        self._large_objects: list[object] = []
        self.snapshots: list[str] = []
        """For each database, an exported snapshot that has every commit."""
        for one in databases:
            dsn = source.dsn(
                one.theirs,
                source.user,
                lock_timeout=WAIT,
                idle_in_transaction_session_timeout=f"{SILENT_S}s",
            )
            scope.limit(SILENT_S)
            session = scope.connect(dsn, source.password)
            self._lock(session, one)
            self._sessions.append(session)
            self._large_objects += session.column(large_objects.LISTED)
            self.snapshots += session.column("SELECT pg_export_snapshot()")
            self.renew()

    @staticmethod
    def _lock(session: Session, database: Database) -> None:
        # A table or a first large object that is created later changes the schema's digest, which fails the switch.
        tables = ", ".join(f"ONLY {table.sql}" for table in database.tables)
        try:
            session.rows(f"BEGIN; LOCK TABLE {tables} IN SHARE MODE" if tables else "BEGIN")
            if large_objects.exist(session):
                session.rows(large_objects.LOCK)
        except (psycopg2.errors.LockNotAvailable, psycopg2.errors.DeadlockDetected) as error:
            raise MoveError(
                f"a transaction or a VACUUM in {database.theirs} stays open on the source; wait, or end it"
            ) from error

    def renew(self) -> None:
        """Keep the locks for another SILENT_S. Raises MoveError unless they have been held all the time."""
        self._scope.limit(SILENT_S)
        try:
            for session in self._sessions:
                session.rows(CANCEL_DDL)
        except psycopg2.Error as error:
            raise MoveError(f"the locks on the source were lost ({brief(error)})") from error
        finally:
            self._scope.limit(None)

    def require_same_large_objects(self) -> None:
        """Raise MoveError if a transaction from before the locks has committed an lo_create or lo_unlink since.

        These functions release their locks on the catalog before the commit, so LOCK TABLE has not waited for them.
        """
        self._scope.limit(SILENT_S)
        if [one.column(large_objects.LISTED)[0] for one in self._sessions] != self._large_objects:
            raise MoveError(
                "a transaction on the source has created or deleted a large object during the copy"
            )
        self._scope.limit(None)
