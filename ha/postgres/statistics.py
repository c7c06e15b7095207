"""Run ANALYZE on a new primary when CPU load is low, because it starts without counts of changed rows.

Standbys replay the planner's statistics, but not the counts of changed and dead rows that trigger autovacuum
(https://www.postgresql.org/docs/17/monitoring-stats.html). Without ANALYZE, autovacuum would skip a large table until
as many rows have changed again.

A round is one pass over all databases that analyzes the tables not yet analyzed since the promotion.
"""

from __future__ import annotations

import logging
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Any

import psycopg2
import psycopg2.extensions

from ha.postgres.limits.cpu_load import await_calm, is_calm
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.server import Server
from ha.postgres.sessions.database_locks import DATABASE_LOCKS

__all__ = ["AnalyzeSchedule", "Statistics"]

log = logging.getLogger("ha.statistics")
FIRST_S = 60.0
"""The wait after a promotion, until clients are back and the standbys have caught up."""
CALM_WITHIN_S = 600.0
"""The longest wait for low CPU load. A node that is always busy needs autovacuum the most."""
RETRY_S = 900.0
"""The pause before another round, for tables that were in use."""
ROUNDS = 4
"""After this many rounds, the remaining tables are left to autovacuum."""
LOWEST = 19
"""The lowest priority of nice(1)."""
GIVE_WAY_S = 0.5
"""How long a session may have to wait for a table that is being analyzed."""
THROTTLE = """
SET lock_timeout = '200ms'; SET statement_timeout = '10min'; SET vacuum_cost_delay = '10ms'; SET vacuum_cost_limit = 200
"""
DATABASES = """
SELECT datname FROM pg_database
WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 AND current_setting('autovacuum')::bool ORDER BY 1
"""
UNANALYZED = """
SELECT format('%%I.%%I', schemaname, s.relname) FROM pg_stat_user_tables s JOIN pg_class c ON c.oid = relid
WHERE coalesce(greatest(last_analyze, last_autoanalyze) < to_timestamp(%s), true)
AND relkind IN ('r', 'm') AND relpersistence <> 't' AND reltuples <> 0 ORDER BY relpages DESC
"""
"""Finds the tables not analyzed since the given time, largest first, and skips empty ones.
The time matters because a cleanly stopped instance still has outdated counts from when it was last primary.
"""
AWAITED = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND %s = ANY (pg_blocking_pids(pid))"
DATABASE_AWAITED = f"SELECT FROM ({DATABASE_LOCKS}) AS locks WHERE datname = %s"


@dataclass
class AnalyzeSchedule:
    """Schedules the rounds of ANALYZE: a few after each start of a primary, until no table is left over."""

    term: object = None
    rounds: int = 0
    due_at: float = 0.0

    def is_due(self, term: object, now: float) -> bool:
        """Return whether a round is due. term: identifies this primary and its server's start; None on a standby."""
        if term != self.term:
            self.term, self.rounds, self.due_at = term, 0, now + FIRST_S
        return term is not None and self.rounds < ROUNDS and now >= self.due_at

    def may_wait(self, now: float) -> bool:
        """Return whether a round that is due may still wait for low CPU load."""
        return now < self.due_at + CALM_WITHIN_S

    def done(self, now: float, *, left: bool) -> None:
        """Record the end of a round. left: some tables were not analyzed."""
        self.rounds = self.rounds + 1 if left else ROUNDS
        self.due_at = now + RETRY_S


class Statistics:
    """Analyzes a new primary's tables. Its methods may block for a long time, so nothing must wait for them."""

    def __init__(self, server: Server, status: Callable[[], NodeStatus]) -> None:
        self._server = server
        self._status = status
        self._plan = AnalyzeSchedule()
        self._promoted_at = 0.0
        """When this instance was first seen as primary, in Unix seconds."""

    def has_work(self) -> bool:
        """Return whether this instance is a primary with rounds to come."""
        term = self._term()
        return term is not None and (term != self._plan.term or self._plan.rounds < ROUNDS)

    def run_once(self) -> None:
        """On a primary, run a round if one is due."""
        term, now = self._term(), time.monotonic()
        if term != self._plan.term:
            self._promoted_at = time.time()
        if self._plan.is_due(term, now) and (not self._plan.may_wait(now) or _is_calm()):
            self._plan.done(time.monotonic(), left=self._round(term))

    def _round(self, term: object) -> bool:
        """Run a round, and return whether tables are left."""
        try:
            return self.count(lambda: self._term() == term)
        except (psycopg2.Error, OSError) as error:
            log.info("ANALYZE failed, will retry: %s", str(error).strip())
        return True

    def _term(self) -> object:
        me = self._status()
        leads = me.role == "primary" and me.primary_in_epoch is not None
        return (me.primary_in_epoch, *self._server.pids) if leads else None

    def count(self, leads: Callable[[], bool]) -> bool:
        """Analyze every table that is not analyzed yet, and return whether some are left. Raises psycopg2.Error."""
        begun, done, left = time.monotonic(), 0, 0
        with closing(self._server.connect()) as watch:
            for (database,) in _rows(watch, DATABASES):
                try:
                    for is_done in self._tables(database, watch, leads):
                        done, left = done + is_done, left + (not is_done)
                except psycopg2.Error as error:
                    log.info("database %s: ANALYZE failed, will retry: %s", database, str(error).strip())
                    left += 1
                if not leads():
                    return True
        if done or left:
            took_s = time.monotonic() - begun
            log.info("analyzed %d tables in %.0f s, %d are left", done, took_s, left)
        return left > 0

    def _tables(
        self, database: str, watch: psycopg2.extensions.connection, leads: Callable[[], bool]
    ) -> Iterator[bool]:
        with closing(self._server.connect(database)) as session:
            with session.cursor() as cursor:
                cursor.execute(THROTTLE)
            with suppress(OSError):
                os.setpriority(os.PRIO_PROCESS, session.info.backend_pid, LOWEST)
            for (table,) in _rows(session, UNANALYZED, (self._promoted_at,)):
                if not leads():
                    return
                if _is_database_awaited(session, watch):
                    yield False
                    return
                yield _analyze(session, table, watch, leads)


def _analyze(
    session: psycopg2.extensions.connection,
    table: str,
    watch: psycopg2.extensions.connection,
    leads: Callable[[], bool],
) -> bool:
    """ANALYZE one table, and return whether that succeeded. Like autovacuum, cancel it if it blocks a session."""
    failed: list[psycopg2.Error] = []

    def analyze() -> None:
        try:
            with session.cursor() as cursor:
                # Do not wait for a lock, because other sessions would queue up behind this one.
                cursor.execute(f"ANALYZE (SKIP_LOCKED) {table}")
        except psycopg2.Error as error:
            failed.append(error)

    session.notices.clear()
    work = threading.Thread(target=analyze, name="analyze", daemon=True)
    work.start()
    work.join(GIVE_WAY_S)
    while work.is_alive():
        is_awaited = _rows(watch, AWAITED, (session.info.backend_pid,)) != [(0,)]
        if not leads() or is_awaited or _is_database_awaited(session, watch):
            session.cancel()
        work.join(GIVE_WAY_S)
    if failed and session.closed:
        raise failed[0]
    return not failed and not any("skipping analyze" in notice for notice in session.notices)


def _is_database_awaited(
    session: psycopg2.extensions.connection, watch: psycopg2.extensions.connection
) -> bool:
    """Return whether a statement such as DROP DATABASE waits for this session to exit."""
    return bool(_rows(watch, DATABASE_AWAITED, (session.info.dbname,)))


def _rows(
    session: psycopg2.extensions.connection, statement: str, values: tuple[object, ...] = ()
) -> list[tuple[Any, ...]]:
    with session.cursor() as cursor:
        cursor.execute(statement, values or None)
        return list(cursor.fetchall())


def _is_calm() -> bool:
    try:
        return is_calm(await_calm())
    except (OSError, ValueError) as error:
        log.debug("cannot measure CPU load: %s", error)
        return True
