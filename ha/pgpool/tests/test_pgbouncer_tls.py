"""A real PgBouncer verifies the instances, also while it reaches a move's source, and admits no superuser."""

from contextlib import closing, contextmanager

import psycopg2
import pytest

from ha.pgpool.move_relay import Destination
from ha.pgpool.move_route import RelayProcess, next_redirects
from ha.pgpool.move_tunnel import Source
from ha.pgpool.tests.test_budget_with_pgbouncer import HERE, pooler_for, server
from ha.tests.certificates import ANOTHER, OURS, turn_on_tls
from ha.tests.local_postgres import free_port, local_postgres
from ha.tests.waiting import until

__all__ = ["server"]
pytestmark = pytest.mark.full
WHERE = "SELECT inet_server_port(), ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"


@contextmanager
def moving(pooler, source, sslmode, monkeypatch, ca=""):
    """Send the database `moving` to the source."""
    port = free_port()
    monkeypatch.setattr("ha.pgpool.move_route.RELAY_PORT", port)
    relay, route = RelayProcess(port), {"databases": {"moving": "postgres"}, "roles": ["mover"]}
    relay.lead_to(Destination(), Source(HERE, source.port, sslmode, ca))
    try:
        with open("/proc/net/unix") as sockets:
            until(lambda: (sockets.seek(0), f"source/.s.PGSQL.{port}" in sockets.read())[1], 30)
        pooler.redirects = next_redirects(pooler.redirects, route, {"mover": "secret"})
        pooler.set_upstream(HERE, [])
        yield
    finally:
        relay.stop()


def waits_for_a_server(pooler, user, database):
    pooler.execute("SET query_wait_timeout = 1")
    pooler.execute("SET client_login_timeout = 1")
    with pytest.raises(psycopg2.OperationalError, match=r"timeout|server login has been failing"):
        pooler.run(user, database)


def test_a_move_reaches_its_source_as_move_from_says(server, new_database, monkeypatch):
    with local_postgres(new_database) as source, pooler_for(server, monkeypatch) as pooler:
        source.query("CREATE ROLE mover LOGIN PASSWORD 'secret'")
        with moving(pooler, source, "prefer", monkeypatch):
            assert pooler.run("mover", "moving", WHERE) == [(source.port, False)]
            assert pooler.run("shop", "tenant0", WHERE) == [(server.port, True)]
        with moving(pooler, source, "require", monkeypatch):
            waits_for_a_server(pooler, "mover", "moving")
        turn_on_tls(source)
        for sslmode, is_encrypted in (("require", True), ("prefer", True), ("disable", False)):
            with pooler_for(server, monkeypatch) as other, moving(other, source, sslmode, monkeypatch, ca=""):
                assert other.run("mover", "moving", WHERE) == [(source.port, is_encrypted)]
        with pooler_for(server, monkeypatch) as other:
            with moving(other, source, "verify-ca", monkeypatch, OURS.certificate_pem):
                assert other.run("mover", "moving", WHERE) == [(source.port, True)]
            with moving(other, source, "verify-ca", monkeypatch, ANOTHER.certificate_pem):
                waits_for_a_server(other, "mover", "moving")


def test_an_instance_of_another_ca_gets_no_login_during_a_move(server, monkeypatch):
    with pooler_for(server, monkeypatch) as pooler:
        (pooler._run / "ca.crt").write_text(ANOTHER.certificate_pem)
        with moving(pooler, server, "prefer", monkeypatch):
            waits_for_a_server(pooler, "shop", "tenant0")


def test_a_role_that_becomes_a_superuser_is_refused(server, monkeypatch):
    server.query("CREATE ROLE rising LOGIN PASSWORD 'secret'")
    with pooler_for(server, monkeypatch) as pooler, closing(pooler.log_in("rising", "tenant0")):
        server.query("ALTER ROLE rising SUPERUSER")
        with pytest.raises(psycopg2.OperationalError, match=r"no such user|authentication failed"):
            pooler.log_in("rising", "tenant0")
        server.query("ALTER ROLE rising NOSUPERUSER")
        assert pooler.run("rising", "tenant0") == [(1,)]
