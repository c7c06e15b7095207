"""To a client with default settings, pgpool behaves like a single PostgreSQL server.

A pooler is a pod that runs pgpool and PgBouncer.
"""

import base64
import json
import os
import socket
import time
import uuid
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

import psycopg2
import pytest

from e2e.conftest import Measured
from e2e.support.kubectl import Kubectl
from e2e.support.platform import CONNECT_S, log_in, pgpool_endpoints, primary, psql
from e2e.support.tls_proxy import tls_proxy, unverified_tls
from ha.databases.scram import challenge
from kube_flask.chaos.targets.kind import KindTarget

NAME = "orders"
"""The application_name of a client that is unaware of pgpool."""
TABLE = "ordinary_clients"
CALLS = 30
RESTORES = 6
ROWS = 50
READS = 40
ALTERED_MB = range(5, 7)
MIN_ITERATIONS = 4096
"""The SCRAM iteration count that RFC 7677 recommends and JDBC drivers before 42.7.4 require."""
CANCEL_AFTER_S = 0.5
CANCELS = 12
"""The number of cancel requests. Each is a new connection to the Service, so about half reach the wrong pooler pod."""
APART_S = 0.2
"""Delay between two fragments of a message, so that pgpool reads them separately."""
HEADER = 5
"""The size of a message header in bytes: type and length."""
READY = b"Z\0\0\0\5I"
PRELUDE = """
import json, time
from pathlib import Path
import psycopg2

def connect(port, user="todo", database="todo"):
    password = Path(f"/etc/kube-flask/secrets/{user}-password").read_text().strip()
    where = {"host": "127.0.0.1", "port": port, "user": user, "dbname": database}
    return psycopg2.connect(password=password, connect_timeout=5, **where)

def answer(conn, statement):
    with conn.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone()[0]

"""
READ = f"""
print(*(answer(connect(5433), "SHOW cluster_name") for _ in range({READS})))
"""
DUMP = f"""
password = Path("/etc/kube-flask/secrets/todo-password").read_text().strip()
login = dict(host="pgpool-ro", user="todo", password=password, connect_timeout=5, application_name="pg_dump")
first = psycopg2.connect(**login)
first.set_session("REPEATABLE READ")
snapshot = answer(first, "SELECT pg_export_snapshot()")
for _ in range({READS}):
    worker = psycopg2.connect(**login)
    worker.set_session("REPEATABLE READ")
    print(answer(worker, f"SET TRANSACTION SNAPSHOT '{{snapshot}}'; SELECT pg_is_in_recovery()"))
    worker.close()
"""
CANCEL = f"""
import threading
client, other = connect(5432), connect(5432)
threading.Timer({CANCEL_AFTER_S}, client.cancel).start()
try:
    result = answer(client, "SELECT pg_sleep(15)::text")
except psycopg2.errors.QueryCanceled as error:
    result = str(error)
client.rollback()
print(json.dumps([result, answer(client, "SELECT 1"), answer(other, "SELECT 2")]))
"""

CANCEL_ANYWHERE = f"""
import threading
found = []
for _ in range({CANCELS}):
    password = Path("/etc/kube-flask/secrets/todo-password").read_text().strip()
    client = psycopg2.connect(host="pgpool-ro", user="todo", dbname="todo", password=password, connect_timeout=5)
    threading.Timer({CANCEL_AFTER_S}, client.cancel).start()
    try:
        answer(client, "SELECT pg_sleep(5)::text")
        found.append("went on")
    except psycopg2.errors.QueryCanceled:
        found.append("cancelled")
    client.close()
print(json.dumps(found))
"""

pytestmark = pytest.mark.no_faults


def connected(
    target: KindTarget, application_name: str = NAME, **changed: object
) -> psycopg2.extensions.connection:
    """Connect through pgpool. `changed` overrides libpq parameters. Raises psycopg2.OperationalError."""
    [pgpool] = target.access.clients.pgpool
    return log_in(target, pgpool, application_name, **changed)


@contextmanager
def session(target: KindTarget, **changed: Any) -> Iterator[psycopg2.extensions.cursor]:
    """Yield a cursor on a new connection."""
    with closing(connected(target, **changed)) as conn, conn.cursor() as cursor:
        yield cursor


def fetch_value(cursor: psycopg2.extensions.cursor, statement: str, *values: object) -> object:
    """Run a statement and return the first column of the first row."""
    cursor.execute(statement, values or None)
    [value, *_] = cursor.fetchone() or [None]
    return value


@pytest.fixture
def table(target: KindTarget) -> Iterator[str]:
    """Create a table in a temporary schema, and drop the whole schema afterwards."""
    name = f"{TABLE}_{uuid.uuid4().hex[:8]}"
    with session(target) as cursor:
        cursor.execute(f"CREATE SCHEMA {name}")
        cursor.execute(f"CREATE TABLE {name}.rows (id serial PRIMARY KEY, what text)")
    yield f"{name}.rows"
    with session(target) as cursor:
        cursor.execute(f"DROP SCHEMA {name} CASCADE")


def test_a_client_reads_its_own_writes_immediately(target: KindTarget, table: str) -> None:
    found = []
    for number in range(CALLS):
        with session(target) as cursor:
            cursor.execute(f"INSERT INTO {table} (what) VALUES (%s)", (str(number),))
            found.append(fetch_value(cursor, f"SELECT count(*) FROM {table} WHERE what = %s", str(number)))
    assert found == [1] * CALLS


def test_a_select_may_call_a_function_that_writes(target: KindTarget, table: str) -> None:
    note = f"{table.partition('.')[0]}.note"
    body = f"INSERT INTO {table} (what) VALUES ($1) RETURNING what"
    with session(target) as cursor:
        cursor.execute(f"CREATE FUNCTION {note}(text) RETURNS text LANGUAGE sql AS '{body}'")
    for number in range(CALLS):
        with session(target) as cursor:
            assert fetch_value(cursor, f"SELECT {note}(%s)", str(number)) == str(number)
    with session(target) as cursor:
        assert fetch_value(cursor, f"SELECT count(*) FROM {table}") == CALLS


def test_a_restored_sequence_continues_from_its_dumped_value(target: KindTarget, table: str) -> None:
    sequence = f"{table}_id_seq"
    for number in range(1, RESTORES + 1):
        # Imitate a pg_dump script, which calls setval() in a separate SELECT.
        with session(target) as cursor:
            cursor.execute("SELECT pg_catalog.set_config('search_path', '', false)")
            cursor.execute(f"TRUNCATE {table} RESTART IDENTITY")
            cursor.execute("SELECT pg_catalog.setval(%s, %s, true)", (sequence, ROWS * number))
        with session(target) as cursor:
            assert (
                fetch_value(cursor, f"INSERT INTO {table} (what) VALUES ('x') RETURNING id")
                == ROWS * number + 1
            )


def test_session_state_lasts_exactly_as_long_as_the_session(target: KindTarget) -> None:
    for _ in range(CALLS):
        with session(target) as cursor:
            cursor.execute("SELECT set_config('search_path', 'pg_temp', false)")
            cursor.execute("CREATE TEMPORARY TABLE mine AS SELECT 7 AS seven")
            cursor.execute("PREPARE asked AS SELECT seven FROM mine")
            assert fetch_value(cursor, "SHOW search_path") == "pg_temp"
            assert fetch_value(cursor, "EXECUTE asked") == 7
        with session(target) as cursor:
            assert fetch_value(cursor, "SHOW search_path") == '"$user", public'
            assert fetch_value(cursor, "SELECT to_regclass('pg_temp.mine')") is None
            assert fetch_value(cursor, "SELECT count(*) FROM pg_prepared_statements") == 0


def test_a_random_seed_does_not_leak_to_the_next_client(target: KindTarget) -> None:
    found = []
    for _ in range(CALLS):
        with session(target) as cursor:
            found.append(fetch_value(cursor, "SELECT random()"))
            cursor.execute("SELECT setseed(0.5)")
    assert len(set(found)) == CALLS


@pytest.mark.parametrize("begun", range(1, HEADER))
def test_a_fragmented_message_is_reassembled(target: KindTarget, begun: int) -> None:
    sync, query = b"S\0\0\0\4", b"Q\0\0\0\x13SELECT 'whole'\0"
    with (
        tls_proxy(target.access.clients.addresses.pool) as (proxy, _),
        closing(log_in(target, proxy, NAME, sslmode="disable")) as conn,
        socket.socket(fileno=os.dup(conn.fileno())) as raw,
    ):
        raw.settimeout(CONNECT_S)
        raw.sendall(sync + query[:begun])
        time.sleep(APART_S)
        raw.sendall(query[begun:])
        output = b""
        while output.count(READY) < 2 and (more := raw.recv(4096)):
            output += more
    assert b"whole" in output


def test_discard_all_restores_the_clients_application_name(target: KindTarget) -> None:
    for number in range(CALLS):
        # Client-side connection pools run DISCARD ALL whenever a connection is returned.
        with session(target, application_name=f"client {number}") as cursor:
            cursor.execute("DISCARD ALL")
            assert fetch_value(cursor, "SHOW application_name") == f"client {number}"


def test_the_reported_application_name_matches_the_servers(target: KindTarget) -> None:
    for _ in range(2):
        with session(target, application_name="n" * 80) as cursor:
            reported = cursor.connection.get_parameter_status("application_name")
            assert reported == fetch_value(cursor, "SHOW application_name")


def test_new_sessions_begin_with_the_new_settings_of_their_role(target: KindTarget) -> None:
    pools = pgpool_endpoints(target)
    alter, found = "ALTER ROLE CURRENT_USER IN DATABASE todo", []
    with session(target) as admin:
        for megabytes in ALTERED_MB:
            admin.execute(f"{alter} SET work_mem = '{megabytes}MB'")
            for pool in pools:
                with closing(log_in(target, pool, NAME)) as conn, conn.cursor() as cursor:
                    found.append(fetch_value(cursor, "SHOW work_mem"))
        admin.execute(f"{alter} RESET work_mem")
    assert found == [f"{megabytes}MB" for megabytes in ALTERED_MB for _ in pools]


@pytest.mark.parametrize("options", [{"channel_binding": "require"}, {"sslnegotiation": "direct"}])
def test_channel_binding_and_direct_tls_work(target: KindTarget, options: dict[str, str]) -> None:
    with session(target, sslmode="require", **options) as cursor:
        assert fetch_value(cursor, "SELECT 1") == 1


def test_a_disconnect_rolls_back_the_open_transaction(target: KindTarget, table: str) -> None:
    for _ in range(CALLS):
        with closing(connected(target)) as conn:
            conn.autocommit = False
            with conn.cursor() as cursor:
                cursor.execute(f"INSERT INTO {table} (what) VALUES ('left')")
        with session(target) as cursor:
            assert fetch_value(cursor, f"SELECT count(*) FROM {table}") == 0


def test_a_cancel_request_affects_only_its_own_statement(target: KindTarget, kubectl: Kubectl) -> None:
    output, same, other = json.loads(run_in_pooler(target, kubectl, CANCEL))
    assert "canceling statement due to user request" in output
    assert (same, other) == (1, 2)


def test_a_cancel_request_works_through_any_pooler(target: KindTarget, kubectl: Kubectl) -> None:
    assert json.loads(run_in_pooler(target, kubectl, CANCEL_ANYWHERE)) == ["cancelled"] * CANCELS


def test_the_read_port_connects_only_to_standbys(target: KindTarget, kubectl: Kubectl) -> None:
    primary_name = primary(target).name
    answered = run_in_pooler(target, kubectl, READ)
    assert set(answered.split()) == set(target.facts().members) - {primary_name}


def test_the_sessions_of_a_parallel_dump_share_a_standbys_snapshot(
    target: KindTarget, kubectl: Kubectl
) -> None:
    assert run_in_pooler(target, kubectl, DUMP).split() == ["True"] * READS


def run_in_pooler(target: KindTarget, kubectl: Kubectl, script: str) -> str:
    """Run a Python script in a pooler pod, which has all ports and passwords, and return its output."""
    [pod, *_] = [pod for pod in target.access.kube.pods("pgpool") if pod.ready]
    return kubectl("exec", pod.name, "--container=pgpool", "--", "python3", "-c", PRELUDE + script)


def test_the_scram_challenge_uses_the_servers_salt_and_iterations(
    target: KindTarget, kubectl: Kubectl, measured: Measured
) -> None:
    """PgBouncer's `auth_query` needs an identical verifier, and Java and Go drivers check the iteration count."""
    primary_name = primary(target).name
    [verifier] = psql(kubectl, primary_name, "SELECT rolpassword FROM pg_authid WHERE rolname = 'todo'")
    for pool in pgpool_endpoints(target):
        salt, iterations = challenge(pool.host, pool.port, "todo", CONNECT_S, unverified_tls())
        measured("scram_iterations", iterations)
        assert iterations >= MIN_ITERATIONS
        assert verifier.startswith(f"SCRAM-SHA-256${iterations}:{base64.b64encode(salt).decode()}$")


@pytest.mark.parametrize("wrong", [{"user": "todoo"}, {"password": "not this one"}])
def test_a_wrong_login_gets_postgresqls_error_message(target: KindTarget, wrong: dict[str, str]) -> None:
    user = wrong.get("user", "todo")
    with pytest.raises(psycopg2.OperationalError, match=f'password authentication failed for user "{user}"'):
        connected(target, **wrong)
