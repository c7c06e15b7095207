"""Terminate a standby's queries that delay an election or run too long, and optionally protect long ones from VACUUM.

**With `postgres.lock_tables_for_standbys`, VACUUM does not cancel a dump.** VACUUM truncates the empty end of a table
under an exclusive lock, which standbys replay. Replay must then wait for the table's readers or cancel them, and
PostgreSQL 17 has no server parameter that turns truncation off. But VACUUM skips it if the table is in use on the
primary. So the agent takes read locks on the primary, in a dedicated session, on the tables that long transactions read
on this standby. It releases them as soon as another session waits for one. This is off by default, because a statement
with NOWAIT or a short lock_timeout fails instead of waiting.

**No query delays a failover.** A candidate must replay all its WAL, and a query can block replay for as long as
max_standby_streaming_delay allows. While this standby has no upstream or is far behind, blocking sessions are
terminated at once. Replay paused with pg_wal_replay_pause() is resumed when there is no primary.

**No transaction runs forever.** The primary keeps dead rows for as long as a transaction here might need them.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field

import psycopg2
import psycopg2.extensions

from ha.base.process import CommandFailed
from ha.base.settings import Member, Settings
from ha.base.terminations import Reason
from ha.postgres.config.alter_system import standby_floor
from ha.postgres.limits.terminate_sessions import terminate_selected
from ha.postgres.monitoring.health import Sampler
from ha.postgres.monitoring.status import ConditionTimer, NodeStatus
from ha.postgres.replication import connect_to
from ha.postgres.server import Server
from ha.postgres.sessions.sql import SqlSession
from ha.quorum.vote_record import Voter

__all__ = ["StandbyQueries", "TableLocks", "max_block_s"]

log = logging.getLogger("ha.readers")
BUSY_S = 0.25
"""The poll interval while this agent holds table locks on the primary, or while replay is behind.

A schema change on the primary may have to wait this long for those locks to be released.
"""
READING_EVERY_S = 1.0
QUERY_TIMEOUT_S = 2.0
MAX_BLOCK_S = 35.0
"""How long a query may block replay. It exceeds the highest max_standby_streaming_delay that the settings allow.
So PostgreSQL normally cancels the query first.
"""
BEHIND_BYTES = 64 << 20
"""With this much WAL to replay, blocking queries are terminated at once.
Less is replayed in a second or two, which an election can tolerate.
"""
AWAITED_S = 60.0
"""How long to take no locks in a database after a session had to wait for one of them.

That session is probably a schema migration, whose next step follows soon.
"""
RENEW_S = 60.0
"""The minimum age at which a locking session on the primary is replaced, to unlock tables that are no longer read.

If no table of its database is read here any more, the session is closed at once.
"""
TABLES = 500
"""The most tables to lock per database, most updated first. Each takes an entry in the primary's lock table."""
BLOCKERS = """
SELECT wait_event_type FROM pg_stat_activity WHERE backend_type = 'startup'
AND (wait_event_type IN ('Lock', 'BufferPin') OR wait_event LIKE 'RecoveryConflict%')
"""
BLOCKERS_AND_TABLES = f"""
SELECT ({BLOCKERS}),
       (SELECT json_object_agg(datname, tables) FROM (
          SELECT datname, json_agg(DISTINCT relation::bigint) AS tables FROM pg_locks JOIN pg_stat_activity USING (pid)
          WHERE locktype = 'relation' AND granted AND backend_type = 'client backend' AND pid <> pg_backend_pid()
          AND usename NOT IN ('repmgr', 'repmgr.twin') AND coalesce(clock_timestamp() - xact_start > '0.5 s', true)
          GROUP BY datname) AS readers)
"""
"""Finds what blocks replay, and the tables that long transactions read.

With track_activities off a transaction's start time is unknown, so every transaction counts as long.
"""
TERMINATE_BLOCKERS = """
SELECT reader.pid, reader.usename, reader.datname, pg_terminate_backend(reader.pid)
FROM pg_stat_activity AS reader, pg_stat_activity AS replay
WHERE replay.backend_type = 'startup' AND reader.backend_type = 'client backend' AND reader.pid <> pg_backend_pid()
AND CASE replay.wait_event_type
    WHEN 'Lock' THEN EXISTS (
      SELECT FROM pg_locks AS held JOIN pg_locks AS awaited USING (locktype, database, relation)
      WHERE held.pid = reader.pid AND held.granted AND awaited.pid = replay.pid AND NOT awaited.granted)
    ELSE reader.backend_xmin IS NOT NULL END
"""
TERMINATE_OLD = """
SELECT pid, usename, datname, pg_terminate_backend(pid) FROM pg_stat_activity
WHERE pg_is_in_recovery() AND current_setting('hot_standby_feedback')::bool AND backend_xmin IS NOT NULL
AND backend_type = 'client backend' AND (clock_timestamp() - xact_start > '12 h'
OR starts_with(state, 'idle in transaction') AND clock_timestamp() - state_change > '1 h')
"""
"""Terminates old transactions, but only those that keep the primary from vacuuming."""
OLD_EVERY_S = 60.0
NO_PRIMARY_S = 3.0
"""After this long without a primary, paused replay is resumed, because an election may be waiting for this standby.

A shorter gap may be only a reconnect.
"""
LIMITS = "SELECT name, setting::int FROM pg_settings WHERE name = ANY (%s)"
RESUME = "SELECT pg_wal_replay_resume()"
BEGIN = """
SET search_path = pg_catalog; SET lock_timeout = '100ms'; SET idle_in_transaction_session_timeout = 0;
BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY
"""
"""A READ COMMITTED transaction holds no snapshot between statements, so it does not keep dead rows."""
LOCK_TABLES = """
DO $$
DECLARE name regclass;
BEGIN
  FOR name IN SELECT oid FROM pg_class WHERE oid = ANY (%s::oid[]) AND relkind IN ('r', 'm', 't')
    ORDER BY pg_stat_get_tuples_updated(oid) + pg_stat_get_tuples_deleted(oid) DESC LIMIT %s
  LOOP
    EXECUTE format('PREPARE take_lock AS SELECT FROM ONLY %%s', name);
    DEALLOCATE take_lock;
  END LOOP;
END $$
"""
"""Takes a reader's lock on each table until the transaction ends. The SELECT must never be planned: the planner would
call the functions in the table's indexes as this superuser. LOCK TABLE refuses TOAST tables and materialized views."""
AWAITED = """
SELECT EXISTS (SELECT FROM pg_locks WHERE pid <> pg_backend_pid() AND (
  NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))
  OR locktype = 'object' AND classid = 'pg_database'::regclass AND mode <> 'RowExclusiveLock'
     AND objid = (SELECT oid FROM pg_database WHERE datname = current_database())))
"""
"""Finds out whether another session waits for this one.
DROP DATABASE needs its own test: it locks the database, and then waits for sessions without a visible lock wait.
"""


def max_block_s(*, receives: bool, behind: int) -> float:
    """Return for how long a query may hold up a standby that has `behind` bytes to replay."""
    return MAX_BLOCK_S if receives and behind < BEHIND_BYTES else 0.0


class TableLocks:
    """A session on the primary that holds a reader's lock on tables of one database, by their OIDs."""

    def __init__(self, session: psycopg2.extensions.connection) -> None:
        self._cursor = session.cursor()
        self._cursor.execute(BEGIN)
        self.session, self.tables, self.began = session, frozenset[int](), time.monotonic()

    def read(self, tables: frozenset[int]) -> None:
        """Lock these tables too. Raises psycopg2.Error, also if another session holds a conflicting lock."""
        if new := tables - self.tables:
            self._cursor.execute(LOCK_TABLES, (sorted(new), TABLES))
            self.tables |= new

    @property
    def is_awaited(self) -> bool:
        """Whether another session on the primary is waiting for this one. Raises psycopg2.Error."""
        self._cursor.execute(AWAITED)
        return self._cursor.fetchone() == (True,)


@dataclass
class StandbyQueries:
    """Protects and limits the long queries of a standby. It does nothing on a primary."""

    settings: Settings
    voter: Voter
    server: Server
    sampler: Sampler
    locks_tables: Callable[[], bool] = lambda: False
    _talk: SqlSession = field(default_factory=SqlSession)
    _held_up: ConditionTimer = field(default_factory=ConditionTimer)
    _no_primary: ConditionTimer = field(default_factory=ConditionTimer)
    _readings: dict[str, TableLocks] = field(default_factory=dict)
    _not_before: dict[str, float] = field(default_factory=dict)
    _read_at: float = 0.0
    _old_at: float = 0.0

    def poll(self) -> float | None:
        """Run one check, and on an error release all locks on the primary. Return a shorter poll interval, or None."""
        try:
            self.run_once()
        except (psycopg2.Error, OSError, CommandFailed) as error:
            log.debug("cannot check standby queries, will retry: %s", str(error).strip())
            self._release()
        is_behind = self.sampler.status.role == "standby" and not self.sampler.status.has_replayed_all_wal
        return BUSY_S if self._readings or is_behind else None

    def run_once(self) -> None:
        """Update the locks on the primary, and terminate blocking or old sessions.

        Raises psycopg2.Error, OSError and CommandFailed.
        """
        status, following, now = self.sampler.status, self.voter.following, time.monotonic()
        if not status.streaming or status.role != "standby":
            following = None
        locks_tables = self.locks_tables()
        if following is None or not locks_tables:
            self._release()
        if status.role != "standby":
            return
        self._release_awaited(now)
        if self._no_primary.update(following is None) > NO_PRIMARY_S and status.paused:
            self._resume()
        if following is not None and status.has_replayed_all_wal and not locks_tables:
            # Nothing blocks a replay that waits for more WAL.
            self._held_up.update(False)
        elif following is None or not status.has_replayed_all_wal or now >= self._read_at + READING_EVERY_S:
            self._read_at = now
            query = BLOCKERS_AND_TABLES if locks_tables else f"SELECT ({BLOCKERS}), NULL"
            obstacle, tables = self._talk.ask(query, within_s=QUERY_TIMEOUT_S, **self.server.address)
            self._terminate_blockers(status, obstacle, receives=following is not None)
            if following is not None:
                self._lock_on_primary(self.voter.owner(following), tables or {})
        if now >= self._old_at + OLD_EVERY_S:
            self._old_at = now
            terminate_selected(
                self.server, TERMINATE_OLD, Reason.OLD_TRANSACTION, "it makes the primary keep dead rows"
            )

    def _release_awaited(self, now: float) -> None:
        """Close this agent's sessions on the primary that block other sessions."""
        for dbname in [name for name, reading in self._readings.items() if reading.is_awaited]:
            self._not_before[dbname] = now + AWAITED_S
            self._release(dbname)

    def _resume(self) -> None:
        """Resume replay if a user paused it.

        PostgreSQL also pauses replay by itself if a limit such as max_connections is lower than the primary's. That
        pause is left alone, because resuming would shut PostgreSQL down.
        """
        floor = standby_floor(self.settings.volume / "pgdata")
        if all(has >= floor[name] for name, has in self.server.query(LIMITS, (list(floor),))):
            log.warning("resumed the replay, which was paused: an election may need this standby")
            self.server.query(RESUME)

    def _terminate_blockers(self, status: NodeStatus, obstacle: str | None, *, receives: bool) -> None:
        held_up_s = self._held_up.update(obstacle is not None)
        behind = max(status.received - status.lsn, 0)
        if obstacle is None or held_up_s < max_block_s(receives=receives, behind=behind):
            return
        # PostgreSQL rechecks the conflict only once a second, so the sessions may be gone already.
        terminate_selected(
            self.server, TERMINATE_BLOCKERS, Reason.BLOCKS_REPLAY, f"replay waits for it ({obstacle})"
        )

    def _lock_on_primary(self, primary: Member, tables: Mapping[str, list[int]]) -> None:
        """Lock on the primary the tables that long transactions read on this standby."""
        for dbname in self._readings.keys() - tables.keys():
            self._release(dbname)
        now = time.monotonic()
        for dbname, oids in tables.items():
            old, wanted = self._readings.get(dbname), frozenset(oids)
            if now < self._not_before.get(dbname, 0.0):
                continue
            if old is not None and (old.tables <= wanted or now - old.began < RENEW_S):
                old.read(wanted)
                continue
            # Take the new locks before closing the old session, so that the tables are never unlocked for VACUUM.
            with ExitStack() as unless_read:
                session = connect_to(self.settings, primary, QUERY_TIMEOUT_S, dbname)
                unless_read.callback(session.close)
                new = TableLocks(session)
                new.read(wanted)
                unless_read.pop_all()
            self._release(dbname)
            self._readings[dbname] = new

    def _release(self, dbname: str | None = None) -> None:
        for name in [dbname] if dbname is not None else list(self._readings):
            if reading := self._readings.pop(name, None):
                reading.session.close()
