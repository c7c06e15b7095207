"""PgBouncer sessions (pgpool:6432) get no error in a switchover, and lose only in-flight transactions in a failover.

A pooler is a pod that runs pgpool and PgBouncer.
"""

import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial

import psycopg2
import pytest
from sqlalchemy import Engine, create_engine

from e2e.clients import open_sessions
from e2e.conftest import MULTI_NODE, Measured
from e2e.support.client_errors import NO_PRIMARY_S, NOTICED_S, START_S, assert_no_client_errors
from e2e.support.kubectl import Kubectl
from e2e.support.parameters import Apply, apply, parameter_values, rolled_out  # noqa: F401  A fixture.
from e2e.support.planned_work import ROLLOUT_S, injected
from e2e.support.platform import (
    CONNECT_S,
    pgbouncer_endpoints,
    pod_uids,
    primary,
    psql,
    query,
    switch_over,
    wait_healthy,
    wait_new_primary,
)
from e2e.support.waiting import eventually
from e2e.support.writers import EVERY_S, INSERT, Attempt, Writers, p95, write
from kube_flask.chaos.clients.postgres import open_connection
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.chaos.targets.loads.pgbench_load import environment

pytestmark = pytest.mark.switchover

SESSIONS = 200
MIN_DRAINS = 20
WAIT_S = 3.0
"""The latency limit for drains. Each drain has a slowest transaction, and their 95th percentile must meet the limit."""
FINISHES_S, TOO_LONG_S = 5, 60
LOW_LOAD_LINE = "before the switchover"
"""Part of a log line. Before a switchover, the primary waits for low load, logs this line, and pauses PgBouncer."""
LEFT_BEHIND_S = 5.0
"""The maximum delay between the new primary's first response and the last waiting client's response or error."""
CROWD, LINGER_S = 30, 0.15
SLOW_LOGINS = """
CREATE FUNCTION slow_login() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.1); END';
CREATE EVENT TRIGGER slow_login ON login EXECUTE FUNCTION slow_login()
"""


@pytest.fixture
def writers(target: KindTarget) -> Iterator[Writers]:
    with Writers(target) as found:
        yield found


@pytest.fixture
def busy(target: KindTarget, writers: Writers) -> Writers:
    """Start 200 writing sessions across all poolers, plus one new connection per second."""
    endpoints = pgbouncer_endpoints(target).values()
    writers.sessions("open", endpoints, SESSIONS)
    writers.logins(endpoints)
    eventually(
        lambda: len(writers.attempts()),
        lambda done: done >= SESSIONS / EVERY_S,
        within=DEADLINES.first_writes,
    )
    return writers


def not_in_flight(writers: Writers, lost: float, noticed: float) -> list[Attempt]:
    """Return the failed writes that were not in flight between the fault (`lost`) and its detection (`noticed`)."""
    return [one for one in writers.failed() if one.ended < lost or one.began > noticed]


def move_primary(target: KindTarget, kubectl: Kubectl, *, with_pooler: bool) -> str:
    """Move the primary to a Kubernetes node with or without a pooler pod, and return its name."""
    kube, primary_name = target.access.kube, primary(target).name
    with_pool = {pod.node for pod in kube.pods("pgpool")}
    fit = [pod.name for pod in kube.pods("postgres") if (pod.node in with_pool) == with_pooler]
    assert fit, f"no instance is on a suitable node; the poolers are on {with_pool}"
    if primary_name not in fit:
        primary_name = switch_over(target, kubectl, fit[0]).name
        wait_healthy(target)
    return primary_name


@contextmanager
def primary_fault(target: KindTarget, kind: str) -> Iterator[float]:
    """Inject a fault into the primary or its node, wait for a new primary, and heal the fault on exit.

    Yields the monotonic time at which the injection finished.
    """
    old = primary(target)
    with injected(target, kind, old.name):
        complete = time.monotonic()
        wait_new_primary(target, old, DEADLINES.cut_off)
        yield complete


def wait_until_pausing(
    target: KindTarget, primary_name: str, since: float, switchover: Future[object]
) -> None:
    """Wait until the primary is about to pause the poolers for its switchover, or the switchover has finished."""
    eventually(
        lambda: target.access.kube.log(primary_name, time.monotonic() - since, 500),
        lambda lines: any(LOW_LOAD_LINE in line for line in lines) or switchover.done(),
        within=DEADLINES.promoted,
    )


@contextmanager
def slow_logins(target: KindTarget, kubectl: Kubectl) -> Iterator[None]:
    """Slow down PgBouncer's logins to PostgreSQL with a login trigger."""
    psql(kubectl, primary(target).name, SLOW_LOGINS, database="todo")
    try:
        yield
    finally:
        wait_healthy(target)
        psql(kubectl, primary(target).name, "DROP FUNCTION slow_login CASCADE", database="todo")


def test_a_switchover_waits_for_a_transaction_without_client_errors(
    target: KindTarget, kubectl: Kubectl, busy: Writers, measured: Measured
) -> None:
    old, began = primary(target).name, time.monotonic()
    slow = busy.session(next(iter(pgbouncer_endpoints(target).values())))
    with slow.cursor() as cursor, ThreadPoolExecutor() as threads:
        cursor.execute(f"BEGIN; {INSERT}", ("slow",))
        switchover = threads.submit(switch_over, target, kubectl)
        # Start the sleep only when the poolers are about to be paused. Before that, the primary waits for low load, and
        # the transaction could end during that wait.
        wait_until_pausing(target, old, began, switchover)
        cursor.execute(f"SELECT pg_sleep({FINISHES_S})")
        cursor.execute("COMMIT")
        switchover.result()
    assert_no_client_errors(busy, measured)
    assert "slow" in busy.stored()


def test_a_lost_primary_fails_only_in_flight_transactions(
    target: KindTarget, busy: Writers, measured: Measured
) -> None:
    old = primary(target)
    at = target.fault("pod-lost", old.name).inject()
    # The primary dies between `at` and `noticed`.
    noticed = time.monotonic() + NOTICED_S
    wait_new_primary(target, old)
    busy.wait_for_each()
    in_flight = [one for one in busy.attempts(since=at) if one.began <= noticed]
    measured("under_way", len(in_flight))
    measured("errors", len(busy.failed()))
    measured("longest_wait_s", busy.longest_wait_s())
    assert not_in_flight(busy, at, noticed) == []
    assert busy.lost() == set()


@pytest.mark.full
def test_transactions_wait_while_there_is_no_primary(
    target: KindTarget, busy: Writers, measured: Measured
) -> None:
    old = primary(target)
    with ExitStack() as voters_hang:
        for instance in set(target.facts().members) - {old.name}:
            voters_hang.enter_context(injected(target, "agent-paused", instance))
        at = target.fault("pod-lost", old.name).inject()
        noticed = time.monotonic() + NOTICED_S
        time.sleep(NO_PRIMARY_S)
    # Any primary is acceptable: the killed instance may have returned by now.
    wait_healthy(target)
    busy.wait_for_each()
    measured("errors", len(busy.failed()))
    assert not_in_flight(busy, at, noticed) == [], "transactions failed that were not in flight"
    assert busy.longest_wait_s() > NO_PRIMARY_S - NOTICED_S
    assert busy.lost() == set()


@pytest.mark.full
def test_a_backend_login_interrupted_by_a_pause_refuses_no_client(
    target: KindTarget, kubectl: Kubectl, writers: Writers, measured: Measured
) -> None:
    endpoint, old, began = (
        next(iter(pgbouncer_endpoints(target).values())),
        primary(target).name,
        time.monotonic(),
    )
    # PgBouncer never refuses a client that is already queued, so these sessions keep starting new transactions.
    writers.sessions("open", [endpoint], SESSIONS)
    slow, crowd = writers.session(endpoint), [writers.session(endpoint) for _ in range(CROWD)]

    def linger(session: psycopg2.extensions.connection, row: str) -> None:
        session.cursor().execute(f"{INSERT}; SELECT pg_sleep({LINGER_S})", (row,))

    with slow_logins(target, kubectl), slow.cursor() as cursor, ThreadPoolExecutor() as threads:
        # The pause cannot begin while this transaction is open. When it ends, the extra clients make PgBouncer open one
        # backend connection after another.
        cursor.execute("BEGIN; SELECT pg_sleep(1)")
        switchover = threads.submit(switch_over, target, kubectl)
        wait_until_pausing(target, old, began, switchover)
        writers.start("crowd", [partial(linger, session) for session in crowd], 2 * LINGER_S)
        cursor.execute(f"SELECT pg_sleep({LINGER_S}); COMMIT")
        switchover.result()
        assert_no_client_errors(writers, measured)


@pytest.mark.full
@pytest.mark.skipif(not shutil.which("psql"), reason="needs psql")
def test_only_a_transaction_that_outlasts_the_wait_is_terminated(
    target: KindTarget, kubectl: Kubectl, busy: Writers, measured: Measured
) -> None:
    endpoint, sleeps = next(iter(pgbouncer_endpoints(target).values())), f"SELECT pg_sleep({TOO_LONG_S})"
    variables = {**os.environ, **environment([endpoint], target.access.clients.login())}
    # Use psql, because psycopg2 discards the SQLSTATE of an error that closes the connection.
    command = [
        "psql",
        "--no-psqlrc",
        "--set=VERBOSITY=verbose",
        "-c",
        "BEGIN",
        "-c",
        INSERT % "'slow'",
        "-c",
        sleeps,
    ]
    runs = "SELECT pid FROM pg_stat_activity WHERE query = %s AND state = 'active'"
    with subprocess.Popen(
        command, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as slow:
        eventually(
            lambda: query(target, endpoint, "looks", runs, sleeps), bool, within=DEADLINES.first_writes
        )
        began = time.monotonic()
        switch_over(target, kubectl)
        measured("switchover_s", round(time.monotonic() - began, 1))
        output, _ = slow.communicate()
    assert re.findall(r"(?:FATAL|ERROR): +(\w{5}):", output)[:1] == ["57P01"], output
    assert_no_client_errors(busy, measured)
    assert "slow" not in busy.stored()


@pytest.mark.full
def test_a_parameter_that_needs_a_restart_applies_without_client_errors(
    target: KindTarget,
    kubectl: Kubectl,
    apply: Apply,  # noqa: F811
    busy: Writers,
    measured: Measured,
) -> None:
    old = pod_uids(target, "postgres")
    apply({"autovacuum_max_workers": "4"})
    eventually(partial(rolled_out, target, old), bool, within=ROLLOUT_S)
    wait_healthy(target)
    assert parameter_values(target, kubectl, "autovacuum_max_workers") == {("4",)}
    assert_no_client_errors(busy, measured)


@pytest.mark.full
@MULTI_NODE
def test_no_client_hangs_on_a_node_that_is_cut_off(
    target: KindTarget, kubectl: Kubectl, busy: Writers, measured: Measured
) -> None:
    move_primary(target, kubectl, with_pooler=False)
    began = time.monotonic()
    with primary_fault(target, "node-cut") as cut:
        # Check during the partition, because healing the network would unblock any hung client.
        busy.wait_for_each()
    measured("errors", len(busy.failed()))
    measured("longest_wait_s", busy.longest_wait_s(began))
    served = min(one.ended for one in busy.attempts() if one.began > cut and not one.error)
    last = max(one.ended for one in busy.attempts() if one.began < served)
    measured("last_after_first_s", round(last - served, 3))
    assert last - served < LEFT_BEHIND_S
    # Detecting an unresponsive primary takes time. Transactions sent to it until then also count as in flight.
    assert [one for one in busy.failed() if one.ended < began or one.began > cut + DEADLINES.fenced] == []
    wait_healthy(target)
    assert busy.lost() == set()


@pytest.mark.full
@MULTI_NODE
def test_the_documented_clients_get_no_error_in_a_drain(
    target: KindTarget, kubectl: Kubectl, writers: Writers, measured: Measured, pytestconfig: pytest.Config
) -> None:
    if missing := open_sessions.missing():
        pytest.skip(f"needs {', '.join(missing)}")
    endpoints, waits = list(pgbouncer_endpoints(target).values()), []
    open_sessions.start(writers, endpoints, target.access.clients.login(), SESSIONS)
    writers.wait_for_each(START_S)
    assert writers.failed() == []
    assert len({one.session for one in writers.attempts()}) == SESSIONS
    writers.logins(endpoints)
    for number in range(1, max(MIN_DRAINS, pytestconfig.getoption("runs")) + 1):
        # Avoid nodes with a pooler: an evicted pooler closes its sessions, which the next test covers.
        move_primary(target, kubectl, with_pooler=False)
        began = time.monotonic()
        with primary_fault(target, "node-drained"):
            writers.wait_for_each()
        waits.append(writers.longest_wait_s(began))
        measured(f"drain_{number:02}_longest_wait_s", waits[-1])
        assert writers.failed() == [], f"in or before drain {number}"
        wait_healthy(target)
    measured("longest_wait_p95_s", p95(waits))
    assert_no_client_errors(writers, measured)
    assert p95(waits) < WAIT_S


def pre_ping_engine(target: KindTarget, first: str, size: int) -> Engine:
    """Return a SQLAlchemy engine with pre_ping whose new connections prefer the pod `first` while it exists."""

    def connect() -> psycopg2.extensions.connection:
        # Resolve the current pods on each connect, as the `pgpool` Service would.
        endpoints = [
            endpoint
            for pod, endpoint in sorted(pgbouncer_endpoints(target).items(), key=lambda one: one[0] != first)
        ]
        login = target.access.clients.login()
        return open_connection(endpoints, login, target_session_attrs="any", connect_timeout=CONNECT_S)

    return create_engine(
        "postgresql+psycopg2://",
        creator=connect,
        isolation_level="AUTOCOMMIT",
        pool_pre_ping=True,
        pool_size=size,
    )


def write_with_engine(engine: Engine, row: str) -> None:
    with closing(engine.raw_connection()) as session:
        write(session, row)


@pytest.mark.full
@MULTI_NODE
def test_a_drained_pooler_closes_its_sessions_between_transactions(
    target: KindTarget, kubectl: Kubectl, writers: Writers, measured: Measured
) -> None:
    kube, endpoints, few = target.access.kube, pgbouncer_endpoints(target), 10
    node = kube.pod(move_primary(target, kubectl, with_pooler=True)).node
    [evicted] = [pod.name for pod in kube.pods("pgpool") if pod.node == node]
    engine = pre_ping_engine(target, evicted, few)
    writers.callback(engine.dispose)
    writers.sessions("plain", [endpoints.pop(evicted)], few)
    writers.sessions("other", endpoints.values(), SESSIONS // 2)
    writers.start("pre_ping", [partial(write_with_engine, engine)] * few, 1.0, continue_on_error=True)
    writers.wait_for_each()
    with primary_fault(target, "node-drained"):
        writers.wait_for_each()
    for name in ("plain", "pre_ping", "other"):
        failed = writers.failed(name)
        measured(f"{name}_errors", len(failed))
        measured(f"{name}_said", sorted({one.error for one in failed}))
        measured(f"{name}_longest_wait_s", round(max(one.waited for one in writers.attempts(name)), 3))
    assert writers.failed("other") == []
    assert [one for one in writers.failed() if one.is_unknown] == []
    assert {one.row for one in writers.failed()} & writers.stored() == set()
    assert writers.lost() == set()
    assert not writers.attempts("pre_ping")[-1].error, "the engine did not reconnect to another pooler"
