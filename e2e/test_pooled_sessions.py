"""Transaction pooling on the PgBouncer port (pgpool:6432): session state, authentication and query cancellation.

A pooler is a pod that runs pgpool and PgBouncer.
"""

import json
import socket
import struct
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial

import psycopg2
import pytest
from psycopg2 import errors
from psycopg2.extensions import connection

from e2e.clients.declared import Declared, declared
from e2e.support.documented import APPLY_STEPS
from e2e.support.kubectl import Kubectl
from e2e.support.platform import (
    PID,
    log_in,
    pgbouncer_endpoints,
    pgpool_endpoints,
    primary,
    psql,
    query,
    switch_over,
)
from e2e.support.tls_proxy import tls_proxy
from e2e.support.waiting import eventually
from ha.tests.local_postgres import rows as execute
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget

NAME = "pooled"
SERVER_SESSIONS = 20
WHO = "SELECT current_user, pg_is_in_recovery()"
REFUSED = "authentication failed"
ROLE, PASSWORD, OTHER = "walter o'pooled", " :\\'\"%@/ż", "another one"
CANCEL = struct.pack("!ii", 16, 80877102)
KEY = b"K" + struct.pack("!i", 12)
"""CANCEL is the header of a CancelRequest. KEY is that of BackendKeyData, which carries the eight-byte cancel key."""
SLEEP_S = 10
PROPAGATED_S = 240
"""Timeout for a password change, which takes up to three minutes while sessions are open."""
SETTINGS = {
    "SET": ("SET search_path = nowhere", "current_setting('search_path') = 'nowhere'"),
    "SET of a custom name": (
        "SET app.tenant = '7'",
        "current_setting('app.tenant', true) IS NOT DISTINCT FROM '7'",
    ),
    "SET ROLE": ("SET ROLE todo", "current_setting('role') <> 'none'"),
}
"""Session state that a client keeps: the statement that creates it, and a condition that detects it."""
REFUSED_STATE = "CREATE TEMP TABLE todos ()", "SELECT pg_advisory_lock(6432)", "LISTEN news"
TRACKED_PARAMETERS = {
    "timezone": ("Asia/Tokyo", "America/Lima"),
    "client_encoding": ("LATIN1", "LATIN2"),
    "datestyle": ("ISO, DMY", "ISO, YMD"),
    "intervalstyle": ("iso_8601", "sql_standard"),
    "application_name": ("billing", "shipping"),
}
Client = Callable[..., connection]

pytestmark = [pytest.mark.pooler, pytest.mark.no_faults]


@pytest.fixture
def client(target: KindTarget) -> Iterator[Client]:
    """Yield a function that opens a connection, by default to the first pooler. All are closed afterwards."""
    first, *_ = pgbouncer_endpoints(target).values()
    with ExitStack() as stack:
        yield lambda endpoint=first, **changed: stack.enter_context(
            closing(log_in(target, endpoint, NAME, **changed))
        )


def client_on_backend(client: Client, pid: int) -> connection:
    """Return a new client with an open transaction on backend `pid`, where leaked session state would be visible."""
    others = []
    for _ in range(SERVER_SESSIONS):
        other = client()
        # Each open transaction pins its backend, so the next client gets a different one.
        if execute(other, f"BEGIN; {PID}") == [(pid,)]:
            for one in others:
                execute(one, "COMMIT")
            return other
        others.append(other)
    raise AssertionError(f"no client was assigned backend {pid} again")


@pytest.mark.parametrize("what", SETTINGS)
def test_a_setting_stays_with_its_client(client: Client, what: str) -> None:
    statement, is_there = SETTINGS[what]
    mine = client()
    [(pid,)] = execute(mine, f"{statement}; {PID}")
    assert execute(client_on_backend(client, pid), f"SELECT {is_there}") == [(False,)]
    assert execute(mine, f"SELECT {is_there}, pg_backend_pid() <> {pid}") == [(True, True)]


@pytest.mark.parametrize("statement", REFUSED_STATE)
def test_other_session_state_needs_the_port_that_its_error_names(
    target: KindTarget, client: Client, statement: str
) -> None:
    with pytest.raises(errors.FeatureNotSupported, match="use port 5432"):
        execute(client(), statement)
    plain = client(target.access.clients.addresses.pool)
    execute(plain, statement)
    execute(plain, "DISCARD ALL")


def test_currval_ends_with_its_transaction(client: Client) -> None:
    mine = client()
    execute(mine, "CREATE SEQUENCE IF NOT EXISTS pooled_numbers")
    try:
        [(pid, drawn)] = execute(mine, f"BEGIN; {PID}, nextval('pooled_numbers')")
        assert execute(mine, "SELECT currval('pooled_numbers')") == [(drawn,)]
        execute(mine, "COMMIT")
        with (
            closing(client_on_backend(client, pid)) as other,
            pytest.raises(errors.ObjectNotInPrerequisiteState),
        ):
            execute(other, "SELECT currval('pooled_numbers')")
    finally:
        mine.close()
        execute(client(), "DROP SEQUENCE pooled_numbers")


def test_a_statement_from_sql_prepare_is_missing_on_another_backend(client: Client) -> None:
    mine, name = client(), f"p{uuid.uuid4().hex}"
    [(pid,)] = execute(mine, f"PREPARE {name} AS SELECT 1; {PID}")
    client_on_backend(client, pid)
    with pytest.raises(errors.InvalidSqlStatementName):
        execute(mine, f"EXECUTE {name}")


def test_transaction_scoped_state_works(client: Client) -> None:
    mine, other = client(), client()
    locked = "SELECT NOT pg_try_advisory_xact_lock(6432)"
    execute(mine, "BEGIN")
    execute(mine, "SET LOCAL work_mem = '17MB'")
    execute(mine, "CREATE TEMP TABLE mine ON COMMIT DROP AS SELECT generate_series(1, 3) AS n")
    execute(mine, "DECLARE numbers CURSOR FOR SELECT n FROM mine ORDER BY n")
    execute(mine, "SELECT pg_advisory_xact_lock(6432)")
    assert execute(other, locked) == [(True,)]
    assert execute(mine, "SHOW work_mem") == [("17MB",)]
    assert [execute(mine, "FETCH numbers") for _ in range(3)] == [[(1,)], [(2,)], [(3,)]]
    execute(mine, "COMMIT")
    assert execute(other, locked) == [(False,)]


def test_protocol_level_prepared_statements_work(target: KindTarget, kubectl: Kubectl) -> None:
    """Uses pgbench because psycopg2 never prepares. Each pgbench client prepares the same statement name once."""
    login = "PGPASSWORD=$(cat /etc/kube-flask/secrets/todo-password)"
    where = "--host=pgpool --port=6432 --username=todo todo"
    bench = (
        f"pgbench --no-vacuum --protocol=prepared --client={2 * SERVER_SESSIONS} --transactions=5 --file=-"
    )
    pod, script = target.facts().members[0], f"echo 'SELECT :client_id::int' | {login} {bench} {where}"
    output = kubectl("exec", pod, "--container=postgres", "--", "sh", "-c", script)
    assert f"actually processed: {10 * SERVER_SESSIONS}/{10 * SERVER_SESSIONS}" in output


@pytest.mark.parametrize("name", TRACKED_PARAMETERS)
def test_tracked_parameters_are_preserved_per_client(client: Client, name: str) -> None:
    clients = {value: client() for value in TRACKED_PARAMETERS[name]}
    for value, session in clients.items():
        execute(session, f"SET {name} = '{value}'")
    for value, session in [*clients.items()] * 3:
        assert execute(session, f"SHOW {name}") == [(value,)]
    assert execute(client(), f"SHOW {name}")[0][0] not in clients


def test_a_login_option_is_kept_or_refused_by_name(client: Client) -> None:
    for name, value in (("timezone", "Asia/Tokyo"), ("statement_timeout", "5s"), ("search_path", "nowhere")):
        assert execute(client(options=f"-c {name}={value}"), f"SHOW {name}") == [(value,)]
        assert execute(client(), f"SHOW {name}") != [(value,)]
    with pytest.raises(psycopg2.OperationalError, match=r"unsupported startup parameter.*enable_seqscan"):
        client(options="-c enable_seqscan=off")


def test_a_superuser_is_refused_and_the_monitor_is_not(target: KindTarget, client: Client) -> None:
    secrets = target.access.kube.secret("kube-flask")
    superuser, replication, monitor = (
        {"user": user, "password": secrets[f"{user}-password"], "dbname": "postgres"}
        for user in ("postgres", "repmgr", "monitor")
    )
    # Control: the password works at the primary, so it is not the cause of the refusal below.
    direct = target.access.clients.of(primary(target).name)
    assert execute(client(direct, **replication, sslmode="require"), WHO) == [("repmgr", False)]
    for endpoint in pgbouncer_endpoints(target).values():
        for login in (superuser, replication):
            with pytest.raises(psycopg2.OperationalError, match=f"no such user|{REFUSED}"):
                client(endpoint, **login)
        assert execute(client(endpoint, **monitor), WHO) == [("monitor", False)]


@pytest.fixture
def alter_role(target: KindTarget, kubectl: Kubectl) -> Iterator[Callable[[str], object]]:
    """Create a role with SQL rather than the settings, and yield a function that runs ALTER ROLE on it."""
    run, name, quoted = partial(psql, kubectl, primary(target).name), f'"{ROLE}"', PASSWORD.replace("'", "''")
    run(f"CREATE ROLE {name} LOGIN PASSWORD '{quoted}'", f"GRANT CONNECT ON DATABASE todo TO {name}")
    yield lambda how: run(f"ALTER ROLE {name} {how}")
    # Terminate the role's pooled backend connections, which would otherwise outlive it.
    ends = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $$" + ROLE + "$$"
    run(ends, f"REVOKE CONNECT ON DATABASE todo FROM {name}", f"DROP ROLE {name}")


def test_a_role_created_with_sql_can_log_in_and_change_its_password(
    target: KindTarget, alter_role: Callable[[str], object], client: Client
) -> None:
    endpoints = pgbouncer_endpoints(target).values()
    alter_role("SET search_path = mine")
    sessions = [client(endpoint, user=ROLE, password=PASSWORD, sslmode="require") for endpoint in endpoints]
    for session in sessions:
        # Query twice: a value from ALTER ROLE must outlast the first transaction.
        assert [execute(session, "SHOW search_path") for _ in range(2)] == [[("mine",)]] * 2
    alter_role(f"PASSWORD '{OTHER}'")
    for endpoint, session in zip(endpoints, sessions, strict=True):
        with pytest.raises(psycopg2.OperationalError, match=REFUSED):
            client(endpoint, user=ROLE, password=PASSWORD)
        assert execute(client(endpoint, user=ROLE, password=OTHER), WHO) == [(ROLE, False)]
        assert execute(session, WHO) == [(ROLE, False)]


def test_a_cancel_request_sent_to_the_other_pooler_is_forwarded(target: KindTarget) -> None:
    one, other, *_ = pgbouncer_endpoints(target).values()
    sleeps = f"SELECT pg_sleep({SLEEP_S})"
    runs = "SELECT pid FROM pg_stat_activity WHERE query = %s AND state = 'active'"
    # psycopg2 does not expose the cancel key. A cancel request needs no TLS.
    with (
        tls_proxy(one) as (proxy, received),
        ThreadPoolExecutor() as threads,
        closing(log_in(target, proxy, NAME, sslmode="disable")) as session,
    ):
        sleeping = threads.submit(execute, session, sleeps)
        eventually(lambda: query(target, one, NAME, runs, sleeps), bool, within=SLEEP_S)
        with socket.create_connection((other.host, other.port), SLEEP_S) as line:
            line.sendall(CANCEL + received.partition(KEY)[2][:8])
            # Wait for the close, as libpq does. PgBouncer drops the request if its sender disconnects first.
            with suppress(ConnectionResetError):
                line.recv(1)
        with pytest.raises(errors.QueryCanceled):
            sleeping.result()
        assert execute(session, WHO) == [("todo", False)]


@pytest.fixture(scope="module")
def databases(target: KindTarget, kubectl: Kubectl, settings: Settings) -> Iterator[Declared]:
    with declared(target, kubectl, settings, {"databases": {"shop": {}}}, list(APPLY_STEPS)) as found:
        yield found


@pytest.mark.full
@pytest.mark.only_on("kind")
def test_the_secret_points_to_the_pgbouncer_port(databases: Declared, kubectl: Kubectl) -> None:
    secret, host = databases.secret("shop"), f"pgpool-rw.{databases.namespace}.svc.cluster.local"
    assert (secret["pooled-host"], secret["pooled-port"]) == (host, "6432")
    assert secret["JDBC_URL_POOLED"] == secret["pooled-jdbc-uri"]
    assert secret["JDBC_URL_POOLED"].startswith(f"jdbc:postgresql://{host}:6432/shop")
    assert secret["DATABASE_URL_POOLED"] == secret["pooled-uri"]
    # Run in a pod, where the host name resolves.
    command = "psql", secret["DATABASE_URL_POOLED"], "-qAt", "-c", WHO, "-c", r"\echo :PORT"
    output = kubectl("exec", databases.target.facts().members[0], "--container=postgres", "--", *command)
    assert output.split() == ["shop|f", "6432"]


@pytest.mark.full
@pytest.mark.only_on("kind")
def test_open_sessions_survive_a_password_change_and_a_switchover(
    databases: Declared, target: KindTarget, kubectl: Kubectl, client: Client
) -> None:
    shop, endpoints = partial(client, user="shop", dbname="shop"), pgbouncer_endpoints(target).values()
    before = databases.secret("shop")["password"]
    sessions = [shop(endpoint, password=before) for endpoint in endpoints]
    assert [execute(session, WHO) for session in sessions] == [[("shop", False)]] * len(endpoints)
    kubectl("patch", "secret", "db-shop", "--patch", json.dumps({"stringData": {"password": OTHER}}))
    # Poll the pgpool port. A login through PgBouncer would make PgBouncer refresh its credentials, and would hide
    # whether the agent refreshes them.
    for pool in pgpool_endpoints(target):
        eventually(partial(shop, pool, password=OTHER), bool, within=PROPAGATED_S)
    switch_over(target, kubectl)
    assert [execute(session, WHO) for session in sessions] == [[("shop", False)]] * len(endpoints)
    for endpoint in endpoints:
        assert execute(shop(endpoint, password=OTHER), WHO) == [("shop", False)]
        with pytest.raises(psycopg2.OperationalError, match=REFUSED):
            shop(endpoint, password=before)
