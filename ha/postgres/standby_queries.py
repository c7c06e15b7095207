"""Protect long queries on a standby from VACUUM, and end those that hold up a vote or run for too long.

**A dump ends, whatever is vacuumed meanwhile.** VACUUM gives the empty end of a table back, and locks the table for
that moment, on each standby as well. The replay has to wait there for whoever reads the table, or to cancel them, and
no setting of PostgreSQL 17 keeps VACUUM from it. But it does not insist: where somebody reads the table on the primary
it leaves the end for the next time. So this agent locks there, in a session that does nothing else, the tables that
long transactions read here. It lets go as soon as anybody waits for one: no schema change waits for a standby.

**No query delays a failover.** A candidate must replay all WAL, and PostgreSQL lets a query hold that up for as
long as max_standby_streaming_delay says, whoever has set that to what. While this standby receives from nobody, or has
much to replay, who is in the way ends at once. So does a pause (pg_wal_replay_pause) when there is no primary.

**Everything ends.** The primary keeps dead rows for as long as a transaction here may want to see them.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field

import psycopg2
import psycopg2.extensions

from ha.base.process import CommandFailed
from ha.base.settings import Member, Settings
from ha.postgres.alter_system import standby_floor
from ha.postgres.health import Sampler
from ha.postgres.replication import connect_to
from ha.postgres.server import Server
from ha.postgres.sql import Talk
from ha.postgres.status import NodeStatus, Since
from ha.quorum.vote_record import Voter

__all__ = ["Reading", "StandbyQueries", "patience_s"]

log = logging.getLogger("ha.readers")
BUSY_S = 0.25
"""The pause while tables are locked on the primary or WAL waits for replay: so long a schema change may wait."""
READING_EVERY_S = 1.0
LOOK_S = 2.0
PATIENCE_S = 35.0
"""Beyond what max_standby_streaming_delay may be in the settings: until then PostgreSQL itself cancels the query."""
BEHIND_BYTES = 64 << 20
"""A standby that is this far behind has no patience with queries. Less is replayed in a second or two, which an
election can bear."""
AWAITED_S = 60.0
"""How long a database is left alone after somebody waited for a table: a migration's next change comes soon."""
RENEW_S = 60.0
"""How long a table stays locked on the primary after its last reader here has gone, while others are still read."""
TABLES = 500
"""The most tables to lock per database; those that change most come first. Each takes a place in the primary's lock
table."""
LOOK = """
SELECT (SELECT wait_event_type FROM pg_stat_activity WHERE backend_type = 'startup'
        AND (wait_event_type IN ('Lock', 'BufferPin') OR wait_event LIKE 'RecoveryConflict%')),
       (SELECT json_object_agg(datname, tables) FROM (
          SELECT datname, json_agg(DISTINCT relation::bigint) AS tables FROM pg_locks JOIN pg_stat_activity USING (pid)
          WHERE locktype = 'relation' AND granted AND backend_type = 'client backend' AND pid <> pg_backend_pid()
          AND usename NOT IN ('repmgr', 'repmgr.twin') AND coalesce(clock_timestamp() - xact_start > '0.5 s', true)
          GROUP BY datname) AS readers)
"""
"""What holds the replay up, and what long transactions read; without track_activities all count as long."""
END_OBSTACLES = """
SELECT pg_terminate_backend(reader.pid) FROM pg_stat_activity AS reader, pg_stat_activity AS replay
WHERE replay.backend_type = 'startup' AND reader.backend_type = 'client backend' AND reader.pid <> pg_backend_pid()
AND CASE replay.wait_event_type
    WHEN 'Lock' THEN EXISTS (
      SELECT FROM pg_locks AS held JOIN pg_locks AS awaited USING (locktype, database, relation)
      WHERE held.pid = reader.pid AND held.granted AND awaited.pid = replay.pid AND NOT awaited.granted)
    ELSE reader.backend_xmin IS NOT NULL END
"""
END_OLD = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE pg_is_in_recovery() AND backend_type = 'client backend' AND (clock_timestamp() - xact_start > '12 h'
OR starts_with(state, 'idle in transaction') AND clock_timestamp() - state_change > '1 h')
"""
OLD_EVERY_S = 60.0
UNFED_S = 3.0
"""Without a primary for longer than it takes to connect again: an election may be waiting for this very standby."""
HAS = "SELECT name, setting::int FROM pg_settings WHERE name = ANY (%s)"
RESUME = "SELECT pg_wal_replay_resume()"
BEGIN = """
SET search_path = pg_catalog; SET lock_timeout = '100ms'; SET idle_in_transaction_session_timeout = 0;
BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY
"""
"""This transaction needs no snapshot between two statements, and so keeps no dead row."""
READ = """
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
"""Whether a session waits for this one. DROP DATABASE locks the database, and then waits for its sessions without a
lock that shows it."""


def patience_s(*, receives: bool, behind: int) -> float:
    """Return for how long a query may hold up a standby that has `behind` bytes to replay."""
    return PATIENCE_S if receives and behind < BEHIND_BYTES else 0.0


class Reading:
    """A session on the primary that holds a reader's lock on tables of one database, by their OIDs."""

    def __init__(self, session: psycopg2.extensions.connection) -> None:
        self._cursor = session.cursor()
        self._cursor.execute(BEGIN)
        self.session, self.tables, self.began = session, frozenset[int](), time.monotonic()

    def read(self, tables: frozenset[int]) -> None:
        """Read these, too. Raises psycopg2.Error, also where somebody has locked one of them already."""
        if new := tables - self.tables:
            self._cursor.execute(READ, (sorted(new), TABLES))
            self.tables |= new

    @property
    def is_awaited(self) -> bool:
        """Whether anybody on the primary waits for this session to end. Raises psycopg2.Error."""
        self._cursor.execute(AWAITED)
        return self._cursor.fetchone() == (True,)


@dataclass
class StandbyQueries:
    """Looks after the long queries of a standby; it does nothing on a primary."""

    settings: Settings
    voter: Voter
    server: Server
    sampler: Sampler
    _talk: Talk = field(default_factory=Talk)
    _held_up: Since = field(default_factory=Since)
    _unfed: Since = field(default_factory=Since)
    _readings: dict[str, Reading] = field(default_factory=dict)
    _not_before: dict[str, float] = field(default_factory=dict)
    _read_at: float = 0.0
    _old_at: float = 0.0

    def look(self) -> float | None:
        """Run `visit`, and on an error close all sessions on the primary. Return the pause if it has to be short."""
        try:
            self.visit()
        except (psycopg2.Error, OSError, CommandFailed) as error:
            log.debug("looked after again in a moment: %s", str(error).strip())
            self._let_go()
        is_behind = self.sampler.status.role == "standby" and not self.sampler.status.settled
        return BUSY_S if self._readings or is_behind else None

    def visit(self) -> None:
        """Do what is due. Raises psycopg2.Error, OSError and CommandFailed."""
        status, following, now = self.sampler.status, self.voter.following, time.monotonic()
        if not status.streaming or status.role != "standby":
            following = None
        if following is None:
            self._let_go()
        if status.role != "standby":
            return
        self._give_way(now)
        if self._unfed.update(following is None) > UNFED_S and status.paused:
            self._resume()
        if following is None or not status.settled or now >= self._read_at + READING_EVERY_S:
            self._read_at = now
            obstacle, tables = self._talk.ask(LOOK, within_s=LOOK_S, **self.server.address)
            self._clear_the_way(status, obstacle, receives=following is not None)
            if following is not None:
                self._read_along(self.voter.owner(following), tables or {})
        if now >= self._old_at + OLD_EVERY_S:
            self._old_at = now
            if ended := self.server.query(END_OLD):
                log.warning("ended %d transactions for which the primary kept dead rows too long", len(ended))

    def _give_way(self, now: float) -> None:
        """Close the sessions on the primary that somebody waits for."""
        for dbname in [name for name, reading in self._readings.items() if reading.is_awaited]:
            self._not_before[dbname] = now + AWAITED_S
            self._let_go(dbname)

    def _resume(self) -> None:
        """Resume a replay that a user paused. Resuming PostgreSQL's own pause, for too low limits, would end it."""
        floor = standby_floor(self.settings.volume / "pgdata")
        if all(has >= floor[name] for name, has in self.server.query(HAS, (list(floor),))):
            log.warning("resumed the replay, which was paused: an election may need this standby")
            self.server.query(RESUME)

    def _clear_the_way(self, status: NodeStatus, obstacle: str | None, *, receives: bool) -> None:
        held_up_s = self._held_up.update(obstacle is not None)
        behind = max(status.received - status.lsn, 0)
        if obstacle is None or held_up_s < patience_s(receives=receives, behind=behind):
            return
        # PostgreSQL looks only once a second whether they have gone.
        if ended := self.server.query(END_OBSTACLES):
            log.warning("ended %d sessions that held up the replay (%s)", len(ended), obstacle)

    def _read_along(self, primary: Member, tables: Mapping[str, list[int]]) -> None:
        """Read on the primary what is read here."""
        for dbname in self._readings.keys() - tables.keys():
            self._let_go(dbname)
        now = time.monotonic()
        for dbname, oids in tables.items():
            old, wanted = self._readings.get(dbname), frozenset(oids)
            if now < self._not_before.get(dbname, 0.0):
                continue
            if old is not None and (old.tables <= wanted or now - old.began < RENEW_S):
                old.read(wanted)
                continue
            # The old one ends after that, so that VACUUM finds no gap.
            with ExitStack() as unless_read:
                session = connect_to(self.settings, primary, LOOK_S, dbname)
                unless_read.callback(session.close)
                new = Reading(session)
                new.read(wanted)
                unless_read.pop_all()
            self._let_go(dbname)
            self._readings[dbname] = new

    def _let_go(self, dbname: str | None = None) -> None:
        for name in [dbname] if dbname is not None else list(self._readings):
            if reading := self._readings.pop(name, None):
                reading.session.close()
