"""Tests for scheduling ANALYZE after a promotion, and for running it on a real PostgreSQL."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from ha.postgres import statistics
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.statistics import CALM_WITHIN_S, FIRST_S, RETRY_S, ROUNDS, AnalyzeSchedule, Statistics
from ha.quorum.record import Epoch
from ha.tests.local_postgres import Postgres, await_row, local_postgres

ANALYZED = "SELECT relname FROM pg_stat_user_tables WHERE last_analyze IS NOT NULL ORDER BY 1"
FUNCTION = """
CREATE OR REPLACE FUNCTION slow(i int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN {} RETURN i; END$$;
"""
SLOW = f"""
{FUNCTION.format("")} CREATE TABLE held AS SELECT generate_series(1, 600) AS i; CREATE INDEX ON held (slow(i));
{FUNCTION.format("PERFORM pg_sleep(0.05);")}
"""
"""Creates a table whose ANALYZE takes 30 s, because it evaluates a slow index expression for every row."""
TABLES = """
CREATE TABLE one WITH (autovacuum_analyze_threshold = 1000) AS SELECT 1 AS i;
CREATE TABLE "Two" WITH (autovacuum_analyze_threshold = 1000) AS SELECT 2 AS i;
CREATE TABLE empty (i int);
"""


def test_analyze_starts_after_a_delay_and_runs_a_limited_number_of_rounds() -> None:
    plan = AnalyzeSchedule()
    assert not plan.is_due((4,), 0)
    assert not plan.is_due((4,), FIRST_S - 1)
    now, rounds = FIRST_S, 0
    while plan.is_due((4,), now):
        rounds += 1
        assert plan.may_wait(now)
        assert not plan.may_wait(now + CALM_WITHIN_S)
        plan.done(now, left=True)
        assert not plan.is_due((4,), now + 1)
        now += RETRY_S
    assert rounds == ROUNDS
    assert not plan.is_due((4,), now * 10)


def test_analyze_is_not_repeated_until_the_next_promotion() -> None:
    plan = AnalyzeSchedule()
    plan.is_due((4,), 0)
    assert plan.is_due((4,), FIRST_S)
    plan.done(FIRST_S, left=False)
    assert not plan.is_due((4,), 1e9)
    assert not plan.is_due(None, 2e9)
    assert not plan.is_due((7,), 2e9)
    assert plan.is_due((7,), 2e9 + FIRST_S)


@pytest.fixture
def postgres(new_database: Callable[[Path], None]) -> Iterator[Postgres]:
    with local_postgres(new_database) as found:
        yield found


def query(postgres: Postgres, statement: str) -> list[Any]:
    return [value for (value,) in postgres.query(statement)]


def test_each_table_is_analyzed_once_without_blocking_clients(
    postgres: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(statistics, "GIVE_WAY_S", 0.05)
    server = SimpleNamespace(connect=lambda name="": postgres.connect(name or "postgres"), pids={1})
    counter = Statistics(cast(Any, server), lambda: NodeStatus("postgres-0", "primary"))
    query(postgres, TABLES)
    query(postgres, "VACUUM")
    assert counter.count(lambda: False), "a demoted primary analyzes nothing"
    with closing(postgres.connect()) as user, user.cursor() as cursor:
        cursor.execute("BEGIN; LOCK TABLE one")
        assert counter.count(lambda: True), "one that is in use is left"
    assert query(postgres, ANALYZED) == ["Two"]
    assert not counter.count(lambda: True)
    assert query(postgres, ANALYZED) == ["Two", "one"]

    query(postgres, SLOW)
    found: list[bool] = []
    work = threading.Thread(target=lambda: found.append(counter.count(lambda: True)))
    work.start()
    while not query(
        postgres, "SELECT 1 FROM pg_stat_activity WHERE query LIKE 'ANALYZE%' AND state = 'active'"
    ):
        time.sleep(0.01)
    begun = time.monotonic()
    query(postgres, "ALTER TABLE held ADD COLUMN j int")
    assert time.monotonic() - begun < 10, "a client that changes the table need not wait for the end"
    work.join(60)
    assert found == [True]


def test_an_analyze_from_before_the_promotion_does_not_count(postgres: Postgres) -> None:
    server = SimpleNamespace(connect=lambda name="": postgres.connect(name or "postgres"), pids={1})
    counter = Statistics(
        cast(Any, server), lambda: NodeStatus("postgres-0", "primary", primary_in_epoch=Epoch(4))
    )
    query(postgres, f"{TABLES} ANALYZE one")
    counter.run_once()
    for _ in range(2):
        assert not counter.count(lambda: True)
        assert query(postgres, "SELECT analyze_count FROM pg_stat_user_tables WHERE relname = 'one'") == [2]


def statistics_of(postgres: Postgres) -> Statistics:
    server = SimpleNamespace(connect=lambda name="": postgres.connect(name or "postgres"), pids={1})
    return Statistics(cast(Any, server), lambda: NodeStatus("postgres-0", "primary"))


@pytest.mark.full
@pytest.mark.parametrize(
    "statement",
    ["DROP DATABASE shop", "ALTER DATABASE shop RENAME TO old", "CREATE DATABASE copy TEMPLATE shop"],
)
def test_analyze_leaves_a_database_that_a_statement_needs(postgres: Postgres, statement: str) -> None:
    query(postgres, "CREATE DATABASE shop")
    with closing(postgres.connect("shop")) as session:
        session.cursor().execute(f"{SLOW} CREATE TABLE next AS SELECT 1")
    with ThreadPoolExecutor(1) as thread:
        are_left = thread.submit(statistics_of(postgres).count, lambda: True)
        await_row(
            postgres, "SELECT FROM pg_stat_activity WHERE query LIKE 'ANALYZE%held' AND state = 'active'"
        )
        query(postgres, statement)
        assert are_left.result()


@pytest.mark.full
def test_nothing_is_analyzed_while_autovacuum_is_off(postgres: Postgres) -> None:
    for statement in (TABLES, "ALTER SYSTEM SET autovacuum = off", "SELECT pg_reload_conf()"):
        query(postgres, statement)
    await_row(postgres, "SELECT WHERE NOT current_setting('autovacuum')::bool")
    assert not statistics_of(postgres).count(lambda: True)
    assert query(postgres, ANALYZED) == []
