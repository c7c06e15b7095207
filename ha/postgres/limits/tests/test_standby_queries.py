"""Tests for protecting long standby queries from VACUUM, and for terminating those that block replay.

With its setting on, the agent locks on the primary the tables that are read on the standby. Here one real server plays
both roles, so the agent's lock shows up as a second lock on the same table.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any

import psycopg2
import psycopg2.extensions
import pytest

from ha.base.settings import Member, Settings
from ha.postgres.config.derived_parameters import QueryLimits
from ha.postgres.data_directory import Volume
from ha.postgres.limits import standby_queries
from ha.postgres.limits.standby_queries import (
    BEHIND_BYTES,
    LIMITS,
    MAX_BLOCK_S,
    RESUME,
    TERMINATE_BLOCKERS,
    TERMINATE_OLD,
    StandbyQueries,
    max_block_s,
)
from ha.postgres.monitoring.health import Sampler
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.vote_record import Voter
from ha.tests import stand_ins
from ha.tests.local_postgres import Postgres, await_row, standby_of
from ha.tests.stand_ins import FIVE

READ = "SELECT count(*) FROM pg_locks WHERE relation = 'queue'::regclass AND granted"
WAITING = "SELECT count(*) FROM pg_locks WHERE relation = 'queue'::regclass AND NOT granted"


@pytest.fixture(scope="module")
def primary(postgres: Postgres) -> Postgres:
    postgres.query("CREATE TABLE queue (n int); CREATE ROLE repmgr SUPERUSER LOGIN")
    return postgres


@contextmanager
def reading(server: Postgres, table: str = "queue", dbname: str = "postgres") -> Iterator[None]:
    """Hold a transaction open that has read the table. Without track_activities, it counts as long at once."""
    with closing(server.connect(dbname)) as session, session.cursor() as cursor:
        cursor.execute(f"SET track_activities = off; BEGIN; SELECT FROM {table}")
        yield
        cursor.execute("ROLLBACK")


class Server(stand_ins.Postgres):
    """The standby's fake server, which records the queries that it receives."""

    where: dict[str, Any]

    @property
    def address(self) -> dict[str, Any]:
        return self.where

    def query(self, sql: str, values: tuple[Any, ...] = (), dbname: str = "postgres") -> list[Any]:
        self.asked = [*getattr(self, "asked", []), sql]
        return [("max_connections", 100)] if sql == LIMITS else []


class Standby:
    """A standby with its StandbyQueries."""

    def __init__(self, settings: Settings, primary: Postgres) -> None:
        self.server = Server(settings, Volume(settings.volume), lambda: None)
        self.server.where = {"host": str(primary.folder), "port": primary.port, "user": "postgres"}
        self.sampler, self.voter = Sampler(self.server, settings.me), Voter(settings)
        self.voter.following = FIVE
        self.readers = StandbyQueries(
            settings, self.voter, self.server, self.sampler, lambda: self.locks_tables
        )
        self.locks_tables = True
        self._sockets: dict[psycopg2.extensions.connection, socket.socket] = {}

    def connect(self, _: Settings, __: Member, ___: float, dbname: str) -> psycopg2.extensions.connection:
        session = psycopg2.connect(**self.server.where | {"user": "repmgr"}, dbname=dbname)
        session.autocommit = True
        self._sockets[session] = socket.socket(fileno=os.dup(session.fileno()))
        return session

    def look(self, role: str = "standby", *, receives: bool = True, paused: bool = False) -> None:
        self.server.says = NodeStatus("postgres-1", role, streaming=receives, paused=paused)
        self.sampler.query_status()
        self.readers.run_once()
        self._await_backends()

    def end(self) -> None:
        self.readers._release()
        self._await_backends()

    def _await_backends(self) -> None:
        """Wait for the backends of closed sessions to exit. They release their locks before they close the socket."""
        for session in [session for session in self._sockets if session.closed]:
            with self._sockets.pop(session) as other_end:
                other_end.settimeout(30)
                while other_end.recv(4096):
                    pass


@pytest.fixture
def standby(settings: Settings, primary: Postgres, monkeypatch: pytest.MonkeyPatch) -> Iterator[Standby]:
    found = Standby(settings, primary)
    monkeypatch.setattr(standby_queries, "connect_to", found.connect)
    yield found
    found.end()


def test_tables_are_locked_on_the_primary_while_the_standby_reads_them(
    standby: Standby, primary: Postgres
) -> None:
    standby.look()
    assert primary.query(READ) == [(0,)]
    with reading(primary):
        standby.look()
        standby.look()
        assert primary.query(READ) == [(2,)]
        standby.look(receives=False)
        assert primary.query(READ) == [(1,)]
        standby.look()
        standby.look("primary")
        assert primary.query(READ) == [(1,)]
        standby.look()
    standby.look()
    assert primary.query(READ) == [(0,)]


def test_without_the_setting_a_reader_does_not_block_the_primary(standby: Standby, primary: Postgres) -> None:
    with reading(primary):
        standby.look()
        standby.locks_tables = QueryLimits().locks_tables
        standby.look()
        standby.look()
    primary.query("BEGIN; LOCK TABLE queue NOWAIT; COMMIT")


@pytest.mark.full
@pytest.mark.parametrize(
    ("feedback", "isolation", "is_terminated"),
    [("on", "REPEATABLE READ", True), ("on", "READ COMMITTED", False), ("off", "REPEATABLE READ", False)],
)
def test_an_old_transaction_is_terminated_only_if_it_holds_back_vacuum(
    primary: Postgres, feedback: str, isolation: str, is_terminated: bool
) -> None:
    with standby_of(primary) as real, closing(real.connect()) as reader:
        real.query(f"ALTER SYSTEM SET hot_standby_feedback = {feedback}")
        real.query("SELECT pg_reload_conf()")
        await_row(real, f"SELECT WHERE current_setting('hot_standby_feedback') = '{feedback}'")
        reader.cursor().execute(f"BEGIN ISOLATION LEVEL {isolation}; SELECT 1")
        assert real.query(TERMINATE_OLD) == []
        terminated = [(reader.info.backend_pid, "postgres", "postgres", True)]
        assert real.query(TERMINATE_OLD.replace("'1 h'", "'0 s'")) == (terminated if is_terminated else [])


def test_a_schema_change_does_not_wait_for_a_standby(standby: Standby, primary: Postgres) -> None:
    with reading(primary):
        standby.look()
    with ThreadPoolExecutor(1) as pool:
        change = pool.submit(primary.query, "ALTER TABLE queue ADD COLUMN IF NOT EXISTS more int")
        while primary.query(WAITING) == [(0,)]:
            time.sleep(0.01)
        assert not change.done()
        standby.look()
        change.result(5)
    with reading(primary):
        standby.look()
        assert primary.query(READ) == [(1,)], "the next change may follow"


def test_drop_database_does_not_wait_for_a_standby(standby: Standby, primary: Postgres) -> None:
    primary.query("CREATE DATABASE old")
    with reading(primary, "pg_class", "old"):
        standby.look()
    with ThreadPoolExecutor(1) as pool:
        drop = pool.submit(primary.query, "DROP DATABASE old")
        while not drop.done():
            standby.look()
        drop.result()


@pytest.mark.parametrize(
    ("receives", "behind", "expected"),
    [(True, 0, MAX_BLOCK_S), (True, BEHIND_BYTES, 0.0), (False, 0, 0.0)],
    ids=["PostgreSQL cancels the query", "an election would take long", "an election may need it"],
)
def test_how_long_a_query_may_hold_up_the_replay(receives: bool, behind: int, expected: float) -> None:
    assert max_block_s(receives=receives, behind=behind) == expected


def test_blocking_sessions_are_terminated_at_once_without_a_primary(
    standby: Standby, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(standby.readers._talk, "ask", lambda *_, **__: ("Lock", None))
    standby.readers._old_at = time.monotonic()
    standby.look()
    assert not hasattr(standby.server, "asked")
    standby.look(receives=False)
    assert standby.server.asked == [TERMINATE_BLOCKERS]


@pytest.mark.parametrize(
    ("floor", "resumed"), [(100, True), (200, False)], ids=["paused by a user", "paused for too low limits"]
)
def test_replay_paused_by_a_user_is_resumed_without_a_primary(
    standby: Standby, monkeypatch: pytest.MonkeyPatch, floor: int, resumed: bool
) -> None:
    monkeypatch.setattr(standby_queries, "standby_floor", lambda _: {"max_connections": floor})
    monkeypatch.setattr(standby_queries, "NO_PRIMARY_S", 0.0)
    standby.readers._old_at = time.monotonic()
    standby.look(paused=True)
    standby.look(paused=True, receives=False)
    assert not hasattr(standby.server, "asked")
    standby.look(paused=True, receives=False)
    assert (standby.server.asked[-1] == RESUME) is resumed


@pytest.mark.parametrize(
    ("settled", "streaming", "polls"), [(True, True, False), (False, True, True), (True, False, True)]
)
def test_blockers_are_looked_for_unless_replay_waits_for_the_primarys_wal(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, settled: bool, streaming: bool, polls: bool
) -> None:
    server, voter, asked = Server(settings, Volume(settings.volume), lambda: None), Voter(settings), []
    server.where, voter.following = {}, FIVE
    status = NodeStatus("postgres-1", "standby", streaming=streaming, has_replayed_all_wal=settled)
    monkeypatch.setattr(Sampler, "status", status)
    monkeypatch.setattr(standby_queries.SqlSession, "ask", lambda *sql, **_: (asked.append(sql), None))
    StandbyQueries(settings, voter, server, Sampler(server, settings.me)).run_once()
    assert bool(asked) is polls
