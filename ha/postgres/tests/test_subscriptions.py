"""A subscriber loses no row in a failover, on real servers: a publisher, a primary and its standby."""

from __future__ import annotations

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial

import pytest

from ha.postgres.subscriptions import make_synchronous
from ha.tests.local_postgres import Postgres, await_row, local_postgres, standby_of

pytestmark = pytest.mark.full
TABLE = "CREATE TABLE orders (n int PRIMARY KEY)"
IDLE = "CREATE SUBSCRIPTION {} CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE{})"
VALUES = "SELECT subname, subsynccommit FROM pg_subscription"


def sql(server: Postgres, statement: str, database: str = "postgres") -> list:
    with closing(server.connect(database)) as session, session.cursor() as cursor:
        cursor.execute("SET synchronous_commit = local")
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else []


def configure(server: Postgres, name: str, value: str) -> None:
    sql(server, f"ALTER SYSTEM SET {name} = '{value}'")
    sql(server, "SELECT pg_reload_conf()")
    await_row(server, f"SELECT WHERE current_setting('{name}') = '{value}'")
    # Commits wait for standbys only once the checkpointer has reloaded, which it does before a checkpoint.
    sql(server, "CHECKPOINT")


@pytest.fixture
def primary(new_database) -> Iterator[Postgres]:
    with local_postgres(new_database) as server:
        yield server


@pytest.fixture
def publisher(new_database) -> Iterator[Postgres]:
    with local_postgres(new_database, "wal_level=logical") as server:
        sql(server, f"{TABLE}; CREATE PUBLICATION p FOR TABLE orders")
        yield server


def subscribe(primary: Postgres, publisher: Postgres) -> None:
    sql(primary, TABLE)
    source = f"host={publisher.folder} port={publisher.port} user=postgres dbname=postgres"
    sql(primary, f"CREATE SUBSCRIPTION s CONNECTION '{source}' PUBLICATION p WITH (copy_data = false)")


@pytest.mark.parametrize(("is_on", "rows"), [(True, [1, 2, 3]), (False, [1, 3])])
def test_a_row_that_arrives_while_the_primary_is_cut_off(publisher, new_database, is_on, rows) -> None:
    with ExitStack() as old, ExitStack() as new:
        primary = old.enter_context(local_postgres(new_database))
        standby = new.enter_context(standby_of(primary))
        configure(primary, "synchronous_standby_names", "*")
        subscribe(primary, publisher)
        sql(publisher, "INSERT INTO orders VALUES (1)")
        await_row(primary, "TABLE orders")
        if is_on:
            make_synchronous(partial(sql, primary, database="template1"))
        [(lsn,)] = sql(primary, "SELECT pg_current_wal_lsn()")
        await_row(standby, f"SELECT WHERE pg_last_wal_replay_lsn() >= '{lsn}'")
        await_row(standby, "TABLE orders")
        configure(standby, "primary_conninfo", "")
        await_row(primary, "SELECT WHERE NOT EXISTS (SELECT FROM pg_stat_replication)")

        sql(publisher, "INSERT INTO orders VALUES (2)")
        if is_on:
            await_row(primary, "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
            assert sql(primary, "TABLE orders") == [(1,)], "no client reads the row yet"
        else:
            [(lsn,)] = sql(publisher, "SELECT pg_current_wal_lsn()")
            await_row(publisher, f"SELECT FROM pg_replication_slots WHERE confirmed_flush_lsn >= '{lsn}'")
        old.close()  # A fast shutdown, which the waiting apply worker must not block.

        sql(standby, "SELECT pg_promote()")
        sql(publisher, "INSERT INTO orders VALUES (3)")
        await_row(standby, "SELECT FROM orders WHERE n = 3")
        assert [n for (n,) in sql(standby, "TABLE orders ORDER BY n")] == rows


def test_only_the_default_is_changed_and_only_with_standbys(primary) -> None:
    chosen = {f"is_{value}": value for value in ("false", "local", "remote_write", "remote_apply")}
    sql(primary, "CREATE DATABASE shop")
    for name, value in chosen.items():
        sql(primary, IDLE.format(name, f", synchronous_commit = {value}"), "shop")
    sql(primary, IDLE.format("usual", ""), "shop")
    sql(primary, "ALTER DATABASE shop ALLOW_CONNECTIONS false")
    make_synchronous(partial(sql, primary))
    assert dict(sql(primary, VALUES)) == chosen | {"usual": "off"}
    configure(primary, "synchronous_standby_names", "*")
    make_synchronous(partial(sql, primary))
    assert dict(sql(primary, VALUES)) == chosen | {"usual": "on"}


@pytest.mark.parametrize("statement", ["ALTER SUBSCRIPTION s SET (binary)", "DROP SUBSCRIPTION s"])
def test_a_users_statement_succeeds_while_the_agent_changes_the_subscription(primary, statement) -> None:
    sql(primary, IDLE.format("s", ""))
    configure(primary, "synchronous_standby_names", "*")
    with ThreadPoolExecutor() as user, closing(primary.connect()) as agent, agent.cursor() as cursor:
        cursor.execute("SET synchronous_commit = local; BEGIN")
        make_synchronous(lambda text: cursor.execute(text) or cursor.fetchall())
        done = user.submit(sql, primary, statement)
        await_row(primary, "SELECT FROM pg_locks WHERE NOT granted")
        cursor.execute("COMMIT")
        done.result(timeout=30)
    assert sql(primary, VALUES) == ([] if "DROP" in statement else [("s", "on")])


def test_a_subscription_is_changed_while_another_waits_for_its_publisher(primary, publisher) -> None:
    sql(primary, IDLE.format("first", ""))
    configure(primary, "synchronous_standby_names", "*")
    with ThreadPoolExecutor() as user, closing(publisher.connect()) as writer:
        writer.cursor().execute("BEGIN; INSERT INTO orders VALUES (1)")
        created = user.submit(subscribe, primary, publisher)
        await_row(publisher, "SELECT FROM pg_locks WHERE NOT granted")
        make_synchronous(partial(sql, primary))
        assert sql(primary, VALUES) == [("first", "on")]
        writer.cursor().execute("ROLLBACK")
        created.result(timeout=30)


def test_a_users_statement_succeeds_although_it_waits_for_the_publisher(primary, publisher) -> None:
    sql(publisher, "CREATE PUBLICATION second")
    subscribe(primary, publisher)
    configure(primary, "synchronous_standby_names", "*")
    with ThreadPoolExecutor() as user, closing(publisher.connect()) as blocker:
        blocker.cursor().execute("BEGIN; LOCK pg_publication")
        altered = user.submit(sql, primary, "ALTER SUBSCRIPTION s ADD PUBLICATION second")
        await_row(publisher, "SELECT FROM pg_locks WHERE NOT granted")
        make_synchronous(partial(sql, primary))
        blocker.cursor().execute("ROLLBACK")
        altered.result(timeout=30)
    make_synchronous(partial(sql, primary))
    assert sql(primary, VALUES) == [("s", "on")]


@pytest.mark.parametrize("statement", ["ALTER SUBSCRIPTION s RENAME TO t", "DROP SUBSCRIPTION s"])
def test_the_agent_does_not_wait_for_an_open_transaction(primary, statement) -> None:
    sql(primary, IDLE.format("s", ""))
    configure(primary, "synchronous_standby_names", "*")
    with closing(primary.connect()) as user:
        user.cursor().execute(f"SET idle_in_transaction_session_timeout = '10s'; BEGIN; {statement}")
        began = time.monotonic()
        make_synchronous(partial(sql, primary))
        assert time.monotonic() - began < 5
        user.cursor().execute("ROLLBACK")
    make_synchronous(partial(sql, primary))
    assert sql(primary, VALUES) == [("s", "on")]
