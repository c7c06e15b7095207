"""DROP, RENAME and TEMPLATE behave as on a plain PostgreSQL, with a real PgBouncer in front of a real server."""

import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from types import SimpleNamespace

import psycopg2.errors
import pytest

from ha.pgpool import recycling
from ha.pgpool.pgbouncer_control import Upstream
from ha.pgpool.recycling import Recycler
from ha.pgpool.tests import test_budget_with_pgbouncer as budgets
from ha.pgpool.tests.test_budget_with_pgbouncer import HERE
from ha.tests.busy_clients import busy_clients
from ha.tests.local_postgres import await_row, rows

pytestmark, server, pooler = budgets.pytestmark, budgets.server, budgets.pooler
STATEMENTS = [
    "DROP DATABASE {0}",
    "ALTER DATABASE {0} RENAME TO {0}_old",
    "CREATE DATABASE {0}_copy TEMPLATE {0}",
]
NUMBERS = itertools.count()


@contextmanager
def direct(server, role):
    with closing(server.log_in(role, "secret", "postgres")) as session:
        session.autocommit = True
        yield partial(rows, session)


@pytest.fixture
def database(server, pooler):
    """Run the recycler, and yield a database that `shop` creates just now."""
    port = SimpleNamespace(
        upstream=Upstream("postgres-0", HERE, 1), is_held=False, pgbouncer=pooler, reconnect=pooler.reconnect
    )
    recycler, stop, name = Recycler(None, port, dict), threading.Event(), f"used{next(NUMBERS)}"
    login = {"host": HERE, "port": server.port, "user": "monitor", "password": "secret", "dbname": "repmgr"}
    recycler._dsn = lambda _: login

    def run():
        while not stop.wait(recycler.check()):
            pass

    with closing(server.connect()) as session, ThreadPoolExecutor(1) as thread:
        rows(session, "ALTER ROLE shop CREATEDB; ALTER ROLE report CREATEDB")
        recycler.check()
        rows(session, f"CREATE DATABASE {name} OWNER shop")
        running = thread.submit(run)
        yield name
        stop.set()
        running.result()
    recycler._session.close()


@pytest.mark.parametrize("statement", STATEMENTS)
def test_busy_clients_keep_their_database_and_their_connections(server, pooler, database, statement):
    with busy_clients([partial(pooler.log_in, "shop", database)] * 8), direct(server, "shop") as owner:
        # A login that waits for the statement's lock would keep the recycler from acting, so let the pool fill first.
        await_row(server, f"SELECT FROM pg_stat_activity WHERE datname = '{database}' HAVING count(*) = 8")
        with pytest.raises(psycopg2.errors.ObjectInUse):
            owner(statement.format(database))


@pytest.mark.parametrize("statement", STATEMENTS)
def test_an_idle_client_counts_until_it_leaves(server, pooler, database, statement):
    with direct(server, "shop") as owner:
        with closing(pooler.log_in("shop_2", database)) as idle:
            rows(idle, "SELECT 1")
            # The recycler sees the new database meanwhile, which must not count as a change.
            time.sleep(2)
            with pytest.raises(psycopg2.errors.ObjectInUse):
                owner(statement.format(database))
            assert rows(idle, "SELECT 1") == [(1,)]
        owner(statement.format(database))


def test_a_change_is_not_applied_while_a_drop_waits(server, pooler, database):
    with (
        closing(pooler.log_in("shop_2", database)) as idle,
        ThreadPoolExecutor(1) as thread,
        direct(server, "shop") as owner,
    ):
        [(pid,)] = rows(idle, "SELECT pg_backend_pid()")
        drop = thread.submit(owner, f"DROP DATABASE {database}")
        await_row(server, "SELECT FROM pg_locks WHERE locktype = 'object' AND mode = 'AccessExclusiveLock'")
        with direct(server, "shop_2") as role:
            role("ALTER ROLE shop_2 SET work_mem = '7MB'")
        assert isinstance(drop.exception(), psycopg2.errors.ObjectInUse)
        await_row(server, f"SELECT WHERE NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = {pid})")
        assert rows(idle, "SHOW work_mem") == [("7MB",)]


def test_a_client_can_copy_its_own_database(pooler, database):
    with ThreadPoolExecutor(3) as threads:
        list(threads.map(pooler.run, ["shop"] * 3, [database] * 3, ["SELECT pg_sleep(0.3)"] * 3))
    pooler.run("shop", database, STATEMENTS[2].format(database))


def test_force_drops_a_database_with_clients(server, pooler, database):
    with closing(pooler.log_in("shop", database)) as idle, direct(server, "shop") as owner:
        rows(idle, "SELECT 1")
        owner(f"DROP DATABASE {database} WITH (FORCE)")


def test_denied_statements_close_no_server_connection(server, pooler, database, monkeypatch):
    # A denied statement holds its lock only for an instant, so poll often enough to see it.
    for interval in ("ACTIVITY_S", "IDLE_S", "BUSY_S"):
        monkeypatch.setattr(recycling, interval, 0.005)
    before, until = pooler.run("shop", database, "SELECT pg_backend_pid()"), time.monotonic() + 5

    def repeat(run, statement):
        while time.monotonic() < until:
            with pytest.raises(psycopg2.errors.InsufficientPrivilege):
                run(statement.format(database))

    with ExitStack() as stack, ThreadPoolExecutor(3) as threads:
        list(
            threads.map(
                repeat, [stack.enter_context(direct(server, "report")) for _ in STATEMENTS], STATEMENTS
            )
        )
    assert pooler.run("shop", database, "SELECT pg_backend_pid()") == before
