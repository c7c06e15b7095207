"""Connection budgets and password lookups, with a real PgBouncer in front of a real PostgreSQL."""

import os
import socket
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import psycopg2
import pytest

from ha.base.settings import Pooled, Postgres, Secrets
from ha.databases.pgbouncer_auth_query import LOOKUP, keep_lookup_roles, keep_pool_login
from ha.databases.platform_passwords import VERIFIERS
from ha.pgpool import pgbouncer_process
from ha.pgpool.pgbouncer_process import Pgbouncer
from ha.pgpool.tests.test_api import SETTINGS
from ha.tests.busy_clients import busy_clients
from ha.tests.certificates import install, turn_on_tls
from ha.tests.image_programs import image_program
from ha.tests.local_postgres import free_port, local_postgres, rows
from ha.tests.waiting import until

pytestmark = pytest.mark.full
HERE, ODD = "127.0.0.1", 'a "b";\n%s ż'
TENANTS = [f"tenant{number}" for number in range(8)]
TOTAL = 30


def keep(home):
    keep_lookup_roles(home, dict(rows(home, VERIFIERS)), lambda *_: iter(()))
    with home.cursor() as cursor:
        keep_pool_login(cursor)


@pytest.fixture(scope="module")
def server(new_database):
    with local_postgres(new_database) as server:
        with closing(server.connect()) as session:
            for name in ("monitor", "shop", "shop_2", "report", *TENANTS):
                rows(session, f"CREATE ROLE {name} LOGIN PASSWORD 'secret'")
            for name in ("repmgr", ODD, *TENANTS):
                rows(session, f"CREATE DATABASE {psycopg2.extensions.quote_ident(name, session)}")
        with closing(server.connect("repmgr")) as home:
            rows(home, "CREATE SCHEMA kube_flask")
            keep(home)
        yield server


class Pooler(Pgbouncer):
    """PgBouncer with the sizes of the kind preset. It refuses to run as root."""

    def _write(self, address, peers):
        super()._write(address, peers)
        ini = self._run / "pgbouncer.ini"
        ini.write_text(ini.read_text().replace("listen_addr = *", f"listen_addr = {HERE}"))
        if os.getuid() == 0:
            subprocess.run(["chown", "-R", "postgres", self._run], check=True)

    def _spawn(self, command, **options):
        self._child = subprocess.Popen(command, user="postgres" if os.getuid() == 0 else None, **options)
        return self._child

    def _connect(self, deadline):
        session = psycopg2.connect(
            async_=True,
            host=HERE,
            port=self._pooled.port,
            dbname="pgbouncer",
            user="monitor",
            password="secret",
            sslmode="disable",
        )
        pgbouncer_process.wait(session, deadline + 5)
        return session

    def log_in(self, user, database, **options):
        session = psycopg2.connect(
            host=HERE,
            port=self._pooled.port,
            user=user,
            password="secret",
            dbname=database,
            sslmode="disable",
            **options,
        )
        session.autocommit = True
        return session

    def run(self, user, database, statement="SELECT 1"):
        with closing(self.log_in(user, database)) as session:
            return rows(session, statement)


@contextmanager
def pooler_for(server, monkeypatch, *, needs_reset=False, **changed):
    turn_on_tls(server)
    fill = pgbouncer_process.fill
    monkeypatch.setattr(pgbouncer_process, "fill", lambda *a, **k: fill(*a, **k) + "admin_users = monitor\n")
    monkeypatch.setattr(pgbouncer_process, "PGBOUNCER", str(image_program("pgpool", "pgbouncer")))
    monkeypatch.setattr(pgbouncer_process.resource, "prlimit", lambda *_: None)
    port = free_port()
    settings = replace(
        SETTINGS,
        port=server.port,
        secrets=Secrets(monitor_password="secret"),
        postgres=Postgres(220, 128),
        pgpool=replace(SETTINGS.pgpool, num_init_children=50),
        **changed,
    )
    with tempfile.TemporaryDirectory() as run, ThreadPoolExecutor(1) as thread:
        install(Path(run), "localhost")
        settings = replace(settings, run=Path(run))
        pooler, stop = Pooler(settings, Pooled(port, 500, 20), Path(run), lambda: None), threading.Event()

        def poll():
            while not stop.wait(pooler.limiter.poll()):
                pass

        def is_listening():
            with socket.socket() as probe:
                return probe.connect_ex((HERE, port)) == 0

        pooler.needs_reset = needs_reset
        pooler.start(HERE, [], time.monotonic())
        try:
            assert pgbouncer_process._within(10, is_listening)
            polling = thread.submit(poll)
            yield pooler
            stop.set()
            polling.result()
        finally:
            stop.set()
            pooler.stop()


@pytest.fixture
def pooler(server, monkeypatch):
    with pooler_for(server, monkeypatch) as pooler:
        yield pooler


def saturated(pooler, pools, clients):
    """Keep `clients` clients busy in each (role, database), and raise any error that one of them gets."""
    return busy_clients([partial(pooler.log_in, *pool) for pool in pools] * clients)


def becomes(server, condition):
    """Wait until the numbers of connections by role fulfil the condition."""
    query = "SELECT usename, count(*) FROM pg_stat_activity WHERE client_addr IS NOT NULL GROUP BY 1"
    deadline = time.monotonic() + 30
    with closing(server.connect()) as session:
        while not condition(found := dict(rows(session, query))):
            assert time.monotonic() < deadline, found
            time.sleep(0.1)


def test_busy_roles_share_a_database_and_a_further_role_is_served(server, pooler):
    with saturated(pooler, [("shop", ODD)], 30):
        becomes(server, lambda held: held.get("shop") == 20)
        with saturated(pooler, [("shop_2", ODD)], 30):
            becomes(server, lambda held: held.get("shop_2", 0) >= 13 and held.get("shop", 0) <= 16)
            began = time.monotonic()
            assert pooler.run("report", ODD) == [(1,)]
            assert time.monotonic() - began < 5


def test_tenants_that_are_visited_in_turn_give_their_connections_back(server, pooler):
    with ThreadPoolExecutor(20) as threads, closing(server.connect()) as session:
        for tenant in TENANTS[:6]:
            list(threads.map(pooler.run, ["shop"] * 20, [tenant] * 20, ["SELECT pg_sleep(1.5)"] * 20))
            [(held,)] = rows(session, "SELECT count(*) FROM pg_stat_activity WHERE usename = 'shop'")
            assert held <= TOTAL


def test_many_busy_roles_in_many_databases_stay_within_the_total(server, pooler):
    with saturated(pooler, [(tenant, tenant) for tenant in TENANTS], 15):
        becomes(server, lambda held: all(map(held.get, TENANTS)))
        time.sleep(3)
        becomes(server, lambda held: all(map(held.get, TENANTS)) and sum(held.values()) <= TOTAL)


def test_a_burst_of_logins_uses_two_connections_and_none_of_monitor(server, pooler):
    with ThreadPoolExecutor(40) as threads:
        list(threads.map(pooler.run, ["shop"] * 40, ["postgres"] * 40))
    becomes(server, lambda held: held.get(LOOKUP) in (1, 2) and "monitor" not in held)


def test_a_name_that_is_not_utf8_does_not_break_the_console(pooler):
    login = b"\0\3\0\0user\0shop\0database\0\xff\0\0"
    with socket.create_connection((HERE, pooler._pooled.port), 5) as client:
        client.sendall((len(login) + 4).to_bytes(4) + login)
        assert client.recv(1) == b"R"
        assert "\udcff" in {row["database"] for row in pooler.execute("SHOW POOLS")}


def test_clients_of_old_data_log_in_as_soon_as_the_primary_has_created_the_lookup_role(server, monkeypatch):
    with closing(server.connect("repmgr")) as home:
        rows(home, f'DROP FUNCTION kube_flask.pool_lookup; DROP OWNED BY "{LOOKUP}"; DROP ROLE "{LOOKUP}"')
        with pooler_for(server, monkeypatch) as pooler:
            with pytest.raises(psycopg2.OperationalError):
                pooler.run("shop", "postgres")
            keep(home)

            def logs_in():
                # PgBouncer repeats its cached error until it has tried the server again.
                with suppress(psycopg2.OperationalError):
                    return pooler.run("shop", "postgres")

            until(logs_in)
            assert LOOKUP in {row["user"] for row in pooler.execute("SHOW SERVERS")}


def test_a_lookup_role_answers_only_while_it_has_a_password_of_monitor(server):
    query, twin = "SELECT usename FROM kube_flask.pool_lookup('shop')", f"{LOOKUP}.twin"
    with closing(server.connect("repmgr")) as home:
        rows(home, """CREATE ROLE "monitor.twin" LOGIN PASSWORD 'other'""")
        keep(home)
        with closing(server.log_in(twin, "other", "repmgr")) as session:
            assert rows(session, query) == [("shop",)]
            rows(home, 'DROP ROLE "monitor.twin"')
            assert rows(session, query) == []
        keep(home)
        assert twin not in dict(rows(home, VERIFIERS))
