"""Long queries on standbys neither block the primary nor delay a failover, and can be protected from VACUUM."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import psycopg2
import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl
from e2e.support.parameters import RELOADED_S
from e2e.support.platform import log_in, primary, psql, query, wait_new_primary
from e2e.support.release import manifests_with
from e2e.support.waiting import eventually
from kube_flask.base import manifests
from kube_flask.base.settings import Settings
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.kind.apply import APPLY

TABLE = "chaos_long_query"
SECONDS = 60
TABLE_EXISTS = f"SELECT to_regclass('{TABLE}') IS NOT NULL"
READ = f"SELECT count(*), pg_sleep({SECONDS}) FROM {TABLE}"
READING = f"SELECT count(*) FROM pg_stat_activity WHERE query = '{READ}' AND wait_event = 'PgSleep'"
# TRUNCATE's lock conflicts with the query, which blocks the replay of this and all later WAL.
BURST = f"TRUNCATE {TABLE}; INSERT INTO {TABLE} SELECT generate_series(1, 300000)"
NOTICED_S = 3
"""Time for the standby's agent to detect a long transaction. It checks once per second."""
ROWS = 50000
UNLIMITED_DELAY = "ALTER SYSTEM SET max_standby_streaming_delay = -1"
RESET_DELAY = "ALTER SYSTEM RESET max_standby_streaming_delay"
RELOAD = "SELECT pg_reload_conf()"

pytestmark = [pytest.mark.full, pytest.mark.settings, pytest.mark.only_on("kind")]


@pytest.fixture
def table(target: KindTarget) -> Iterator[str]:
    def write(statement: str) -> None:
        query(target, target.access.clients.of(primary(target).name), "todo-rw", statement)

    write(f"CREATE TABLE {TABLE} AS SELECT 1 AS n")
    for instance in target.facts().members:
        there = partial(query, target, target.access.clients.of(instance), "todo-ro", TABLE_EXISTS)
        eventually(there, lambda seen: seen == [(True,)], within=DEADLINES.served)
    yield TABLE
    write(f"DROP TABLE {TABLE}")


def test_a_reader_on_a_standby_does_not_block_the_primary(target: KindTarget, table: str) -> None:
    name, clients = primary(target).name, target.access.clients
    standby = next(clients.of(instance) for instance in clients.members if instance != name)
    query(target, clients.of(name), "todo-rw", f"ALTER TABLE {table} SET (autovacuum_enabled = off)")
    time.sleep(NOTICED_S)
    with closing(log_in(target, standby, "todo-ro")) as dump, dump.cursor() as cursor:
        cursor.execute(f"BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM {table}")
        time.sleep(NOTICED_S)
        query(target, clients.of(name), "todo-rw", f"BEGIN; LOCK TABLE {table} NOWAIT; COMMIT")


@pytest.fixture(params=["vacuum_truncate", "lock_tables_for_standbys"])
def protection(
    request: pytest.FixtureRequest,
    target: KindTarget,
    settings: Settings,
    kubectl: Kubectl,
    table: str,
) -> Iterator[None]:
    """Keep VACUUM from truncating the table while a standby reads it, in each way that the manual gives."""
    if request.param == "vacuum_truncate":
        there = target.access.clients.of(primary(target).name)
        query(target, there, "todo-rw", f"ALTER TABLE {table} SET (vacuum_truncate = off)")
        yield
        return
    locking = manifests_with(settings, "postgres.lock_tables_for_standbys=true")
    kubectl(*APPLY[settings.preset], f"--filename={locking}")
    time.sleep(RELOADED_S)
    yield
    kubectl(*APPLY[settings.preset], f"--filename={manifests.folder(settings)}")


@pytest.mark.usefixtures("protection")
def test_vacuum_keeps_rows_that_a_standby_transaction_needs(target: KindTarget, table: str) -> None:
    """Imitates pg_dump on a standby. Replay must continue while the transaction is open."""
    old, clients = primary(target), target.access.clients
    primary_endpoint = clients.of(old.name)
    standby = next(clients.of(instance) for instance in clients.members if instance != old.name)
    count = f"SELECT count(*) FROM {table}"

    def write(statement: str) -> None:
        query(target, primary_endpoint, "todo-rw", statement)

    def wait_for(rows: int) -> None:
        there = partial(query, target, standby, "todo-ro", count)
        eventually(there, lambda seen: seen == [(rows,)], within=DEADLINES.served)

    write(f"INSERT INTO {table} SELECT generate_series(2, {ROWS})")
    eventually(
        partial(query, target, standby, "todo-ro", count),
        lambda seen: seen == [(ROWS,)],
        within=DEADLINES.served,
    )
    with closing(log_in(target, standby, "todo-ro")) as dump, dump.cursor() as cursor:
        cursor.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        cursor.execute(count)
        time.sleep(NOTICED_S)
        write(f"DELETE FROM {table}")
        write(f"VACUUM {table}")
        write(f"INSERT INTO {table} VALUES (0)")
        eventually(
            partial(query, target, standby, "todo-ro", count),
            lambda seen: seen == [(1,)],
            within=DEADLINES.served,
        )
        cursor.execute(count)
        assert cursor.fetchall() == [(ROWS,)]


@pytest.fixture
def unlimited_standby_delay(target: KindTarget, kubectl: Kubectl) -> Iterator[None]:
    """Let queries on the standbys block replay indefinitely."""
    for instance in target.facts().members:
        psql(kubectl, instance, UNLIMITED_DELAY, RELOAD)
    yield
    for instance in target.facts().members:
        psql(kubectl, instance, RESET_DELAY, RELOAD)


@pytest.mark.usefixtures("unlimited_standby_delay")
def test_a_long_query_does_not_delay_a_promotion(target: KindTarget, recorded: Recorded, table: str) -> None:
    old, clients = primary(target), target.access.clients
    standbys = [clients.of(instance) for instance in clients.members if instance != old.name]

    def read(endpoint: Endpoint) -> list[tuple[object, ...]]:
        return query(target, endpoint, "todo-ro", READ)

    def readers_of(endpoint: Endpoint) -> list[tuple[object, ...]]:
        return query(target, endpoint, "todo-ro", READING)

    with recorded("pod-lost") as live, ThreadPoolExecutor(len(standbys)) as readers:
        long = [readers.submit(read, each) for each in standbys]
        for each in standbys:
            eventually(partial(readers_of, each), lambda seen: seen == [(1,)], within=DEADLINES.served)
        query(target, clients.of(old.name), "todo-rw", BURST)
        live.inject("pod-lost", old.name)
        wait_new_primary(target, old)
        live.wait_steady(DEADLINES.promoted)
        assert live.wait_healthy() == []

    # The queries must have been terminated. A query that finished normally would not have blocked replay.
    assert [isinstance(each.exception(), psycopg2.Error) for each in long] == [True] * len(standbys)
