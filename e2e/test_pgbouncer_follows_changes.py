"""Changes on the server reach new clients of the PgBouncer port, and no transaction is aborted for it."""

import time
from contextlib import closing
from functools import partial

import psycopg2.errors
import pytest

from e2e.support.kubectl import Refused
from e2e.support.platform import PID, log_in, pgbouncer_endpoints, pgpool_endpoints, primary, psql
from e2e.support.waiting import eventually
from ha.tests.busy_clients import busy_clients
from ha.tests.local_postgres import rows as execute
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.pooler]
NAME = "follows"
WITHIN_S = 5
NEED_IT_UNUSED = (
    f"DROP DATABASE {NAME}",
    f"ALTER DATABASE {NAME} RENAME TO {NAME}_renamed",
    f"CREATE DATABASE {NAME}_copy TEMPLATE {NAME}",
)


@pytest.fixture
def sql(target, kubectl):
    """Create a database with SQL, and yield a function that runs statements as a superuser."""
    run = partial(psql, kubectl, primary(target).name)
    run(f"CREATE DATABASE {NAME} OWNER todo")
    yield run
    run(*(f"DROP DATABASE IF EXISTS {NAME}{suffix} WITH (FORCE)" for suffix in ("", "_copy", "_renamed")))


@pytest.fixture
def client(target, sql):
    first, *_ = pgbouncer_endpoints(target).values()
    return lambda dbname=NAME: closing(log_in(target, first, NAME, dbname=dbname))


def once(client, statement, dbname=NAME):
    with client(dbname) as session:
        return execute(session, statement)


def test_prepared_statements_work_after_a_migration(target, kubectl, sql, client):
    login = "PGPASSWORD=$(cat /etc/kube-flask/secrets/todo-password)"
    where = (
        f"--host=$(getent hosts pgpool | sort | head -1 | cut -d' ' -f1) --port=6432 --username=todo {NAME}"
    )
    bench = "pgbench --no-vacuum --protocol=prepared --client=8 --time=2 --file=-"
    script = f"echo 'SELECT * FROM items' | {login} {bench} {where}"
    application = partial(
        kubectl, "exec", primary(target).name, "--container=postgres", "--", "sh", "-c", script
    )
    once(client, "CREATE TABLE items (id int)")
    application()
    with client() as session:
        execute(session, "BEGIN; CREATE TEMP TABLE mine ()")
        sql("ALTER TABLE items ADD note text", database=NAME)
        time.sleep(WITHIN_S)
        assert "number of failed transactions: 0" in application()
        assert execute(session, "SELECT count(*) FROM mine") == [(0,)]


def test_settings_and_privileges_reach_new_clients(sql, client):
    once(client, PID)
    sql(f"ALTER ROLE todo IN DATABASE {NAME} SET timezone = 'Asia/Tokyo'")
    time.sleep(WITHIN_S)
    assert once(client, "SHOW timezone") == [("Asia/Tokyo",)]
    sql(f"REVOKE CONNECT ON DATABASE {NAME} FROM PUBLIC, todo")
    time.sleep(WITHIN_S)
    with pytest.raises(psycopg2.OperationalError, match="permission denied"):
        client()


def test_idle_server_connections_do_not_block_a_copy_a_rename_or_a_drop(sql, client):
    once(client, "CREATE TABLE items AS SELECT 1")
    sql(f"CREATE DATABASE {NAME}_copy TEMPLATE {NAME}")
    once(client, PID, f"{NAME}_copy")
    sql(f"ALTER DATABASE {NAME}_copy RENAME TO {NAME}_renamed")
    assert once(client, "TABLE items", f"{NAME}_renamed") == [(1,)]
    sql(f"DROP DATABASE {NAME}_renamed")


@pytest.mark.parametrize("port", [5432, 6432])
def test_a_database_with_an_idle_client_is_in_use(target, sql, port):
    first, *_ = pgpool_endpoints(target) if port == 5432 else pgbouncer_endpoints(target).values()
    with closing(log_in(target, first, NAME, dbname=NAME)) as idle:
        before = execute(idle, PID)
        for statement in NEED_IT_UNUSED:
            with pytest.raises(Refused, match="is being accessed by other users"):
                sql(statement)
        assert execute(idle, PID) == before
    sql(NEED_IT_UNUSED[0])


def test_a_database_with_busy_clients_is_in_use_and_no_client_fails(target, sql):
    logins = [partial(log_in, target, one, NAME, dbname=NAME) for one in pgbouncer_endpoints(target).values()]
    sessions = partial(
        sql, f"SELECT count(*) >= {4 * len(logins)} FROM pg_stat_activity WHERE datname = '{NAME}'"
    )
    with busy_clients(logins * 4):
        eventually(sessions, lambda seen: seen == ["t"], within=DEADLINES.served)
        for statement in NEED_IT_UNUSED:
            with pytest.raises(Refused, match="is being accessed by other users"):
                sql(statement)


def test_ha_reconnect_replaces_a_server_connection_after_its_transaction(target, kubectl, client):
    with client() as session:
        before = execute(session, f"BEGIN; {PID}")
        output = kubectl("exec", primary(target).name, "--container=postgres", "--", "ha", "reconnect", NAME)
        assert f"recycled the server connections to {NAME}" in output
        assert execute(session, PID) == before
        execute(session, "COMMIT")
        assert execute(session, PID) != before
