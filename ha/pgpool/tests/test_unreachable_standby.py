"""One failed connection of a real pgpool to a standby does not affect later sessions."""

from contextlib import closing

import psycopg2

from ha.pgpool.tests import test_budget_with_pgbouncer as budgets
from ha.pgpool.tests.local_pgpool import HERE, local_pgpool
from ha.tests.local_postgres import free_port, rows, standby_of

pytestmark, server, pooler = budgets.pytestmark, budgets.server, budgets.pooler


def test_split_sessions_log_in_after_the_first_backend_was_unreachable_once(server, pooler, monkeypatch):
    standby_port = free_port()
    with local_pgpool(pooler._settings, pooler._run, server.port, {"shop": "secret"}, standby_port) as (
        port,
        _,
    ):

        def answering_port():
            login = {"host": HERE, "port": port, "user": "shop", "password": "secret", "dbname": "postgres"}
            # With its default sslmode, libpq would repeat a failed login without TLS.
            login |= {"application_name": "read-write-split", "sslmode": "require"}
            with closing(psycopg2.connect(**login)) as client:
                return rows(client, "SELECT inet_server_port()")[0][0]

        assert answering_port() == server.port
        monkeypatch.setattr("ha.tests.local_postgres.free_port", lambda: standby_port)
        with standby_of(server):
            assert [answering_port() for _ in range(3)] == [standby_port] * 3
