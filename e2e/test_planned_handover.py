"""Open sessions at pgpool:6432 notice nothing of planned work, and of a lost primary only what was under way."""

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

from chaos.clients.postgres import parameters
from chaos.deadlines import DEADLINES
from chaos.targets.kind import KindTarget
from chaos.targets.loads.pgbench_load import environment
from e2e.clients import open_sessions
from e2e.conftest import ANOTHER_NODE, Measured
from e2e.support.kubectl import Kubectl
from e2e.support.platform import (
    CONNECT_S,
    each_pooled,
    primary,
    psql,
    query,
    successor,
    switch_over,
    wait_healthy,
)
from e2e.support.waiting import eventually
from e2e.support.writers import EVERY_S, INSERT, Attempt, Writers, p95, write
from e2e.test_postgres_parameters import ROLLOUT_S, Apply, apply, pods, rolled, shown  # noqa: F401  A fixture.

SESSIONS = 200
DRAINS = 20
WAIT_S = 3.0
"""The p95 of the drains' longest waits."""
FINISHES_S, TOO_LONG_S = 5, 60
CALM = "before the handoff"
"""Of the line that the primary logs when it has waited for a calm machine, and turns to the pools."""
NOTICED_S = 1.0
"""Until the pools hold after a loss."""
LEFT_BEHIND_S = 5.0
"""How much later than the first one the last client may get its answer from a new primary, or its error."""
LEADERLESS_S = 3.0
CROWD, LINGER_S = 30, 0.15
SLOW_LOGINS = """
CREATE FUNCTION slow_login() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.1); END';
CREATE EVENT TRIGGER slow_login ON login EXECUTE FUNCTION slow_login()
"""
START_S = 120
"""Ten programs on a busy machine."""


@pytest.fixture
def writers(target: KindTarget) -> Iterator[Writers]:
    with Writers(target) as found:
        yield found


@pytest.fixture
def busy(target: KindTarget, writers: Writers) -> Writers:
    """200 open sessions on all pools and a login each second, under way."""
    doors = each_pooled(target).values()
    writers.sessions("open", doors, SESSIONS)
    writers.logins(doors)
    eventually(
        lambda: len(writers.attempts()),
        lambda done: done >= SESSIONS / EVERY_S,
        within=DEADLINES.first_writes,
    )
    return writers


def noticed_nothing(writers: Writers, measured: Measured) -> None:
    """Every session goes on, none has had an error, and all that they wrote is there."""
    writers.wait_for_each()
    measured("transactions", len(writers.attempts()))
    measured("errors", len(writers.failed()))
    measured("longest_wait_s", writers.longest_wait_s())
    assert writers.failed() == []
    assert writers.lost() == set()


def not_under_way(writers: Writers, lost: float, noticed: float) -> list[Attempt]:
    """Return who failed before the loss, or although they began when the pools knew of it."""
    return [one for one in writers.failed() if one.ended < lost or one.began > noticed]


def lead_from(target: KindTarget, kubectl: Kubectl, *, beside_a_pool: bool) -> str:
    """Make a member primary whose node has a pool, or has none; return its name."""
    kube, leader = target.access.kube, primary(target).name
    with_pool = {pod.node for pod in kube.pods("pgpool")}
    fit = [pod.name for pod in kube.pods("postgres") if (pod.node in with_pool) == beside_a_pool]
    assert fit, f"no member's node is such a one; the pools are on {with_pool}"
    if leader not in fit:
        leader = switch_over(target, kubectl, fit[0]).name
        wait_healthy(target)
    return leader


@contextmanager
def broken(target: KindTarget, kind: str) -> Iterator[float]:
    """Break the primary or its node so, for the block, which begins when another member leads.

    Gives the moment at which the fault was complete.
    """
    old, evictions = primary(target), target.access.control.evictions
    fault = target.fault(kind, old.name)
    try:
        fault.inject()
        complete = time.monotonic()
        successor(target, old, DEADLINES.cut_off)
        yield complete
    finally:
        fault.heal()
        # Nobody records them here, and the next test that records would take them for its own.
        while not evictions.empty():
            evictions.get()


def turns_to_pools(target: KindTarget, leader: str, since: float, handover: Future[object]) -> None:
    """Wait until the primary, which is to hand over, has waited for a calm machine."""
    eventually(
        lambda: target.access.kube.log(leader, time.monotonic() - since, 500),
        lambda lines: any(CALM in line for line in lines) or handover.done(),
        within=DEADLINES.promoted,
    )


@contextmanager
def slow_logins(target: KindTarget, kubectl: Kubectl) -> Iterator[None]:
    """Have each server login of the pools' clients take a while."""
    psql(kubectl, primary(target).name, SLOW_LOGINS, database="todo")
    try:
        yield
    finally:
        wait_healthy(target)
        psql(kubectl, primary(target).name, "DROP FUNCTION slow_login CASCADE", database="todo")


def test_a_switchover_waits_for_a_transaction_and_nobody_notices(
    target: KindTarget, kubectl: Kubectl, busy: Writers, measured: Measured
) -> None:
    old, began = primary(target).name, time.monotonic()
    slow = busy.session(next(iter(each_pooled(target).values())))
    with slow.cursor() as cursor, ThreadPoolExecutor() as threads:
        cursor.execute(f"BEGIN; {INSERT}", ("slow",))
        handover = threads.submit(switch_over, target, kubectl)
        # From then on: else it might be over while the primary still waits for a calm machine.
        turns_to_pools(target, old, began, handover)
        cursor.execute(f"SELECT pg_sleep({FINISHES_S})")
        cursor.execute("COMMIT")
        handover.result()
    noticed_nothing(busy, measured)
    assert "slow" in busy.stored()


def test_a_lost_primary_costs_at_most_the_transactions_under_way(
    target: KindTarget, busy: Writers, measured: Measured
) -> None:
    old = primary(target)
    at = target.fault("pod-lost", old.name).inject()
    # It dies somewhere between these two moments.
    noticed = time.monotonic() + NOTICED_S
    successor(target, old)
    busy.wait_for_each()
    under_way = [one for one in busy.attempts(since=at) if one.began <= noticed]
    measured("under_way", len(under_way))
    measured("errors", len(busy.failed()))
    measured("turned_away", sum("login has been failing" in one.error for one in busy.failed()))
    measured("longest_wait_s", busy.longest_wait_s())
    assert not_under_way(busy, at, noticed) == []
    assert busy.lost() == set()


@pytest.mark.full
def test_transactions_wait_for_as_long_as_nobody_leads(
    target: KindTarget, busy: Writers, measured: Measured
) -> None:
    old = primary(target)
    with ExitStack() as voters_hang:
        for member in set(target.facts().members) - {old.name}:
            fault = target.fault("agent-paused", member)
            voters_hang.callback(fault.heal)
            fault.inject()
        at = target.fault("pod-lost", old.name).inject()
        noticed = time.monotonic() + NOTICED_S
        time.sleep(LEADERLESS_S)
    # Whoever leads: the lost one may be back by now.
    wait_healthy(target)
    busy.wait_for_each()
    measured("errors", len(busy.failed()))
    assert not_under_way(busy, at, noticed) == [], "they were not under way"
    assert busy.longest_wait_s() > LEADERLESS_S - NOTICED_S
    assert busy.lost() == set()


@pytest.mark.full
def test_nobody_is_refused_for_a_server_login_that_a_hold_has_met(
    target: KindTarget, kubectl: Kubectl, writers: Writers, measured: Measured
) -> None:
    door, old, began = next(iter(each_pooled(target).values())), primary(target).name, time.monotonic()
    # Who waits already is never refused: these go on coming.
    writers.sessions("open", [door], SESSIONS)
    slow, crowd = writers.session(door), [writers.session(door) for _ in range(CROWD)]

    def linger(session: psycopg2.extensions.connection, row: str) -> None:
        session.cursor().execute(f"{INSERT}; SELECT pg_sleep({LINGER_S})", (row,))

    with slow_logins(target, kubectl), slow.cursor() as cursor, ThreadPoolExecutor() as threads:
        # No hold begins while it is open. When it ends, the crowd has the pool open one session after the other.
        cursor.execute("BEGIN; SELECT pg_sleep(1)")
        handover = threads.submit(switch_over, target, kubectl)
        turns_to_pools(target, old, began, handover)
        writers.start("crowd", [partial(linger, session) for session in crowd], 2 * LINGER_S)
        cursor.execute(f"SELECT pg_sleep({LINGER_S}); COMMIT")
        handover.result()
        noticed_nothing(writers, measured)


@pytest.mark.full
@pytest.mark.skipif(not shutil.which("psql"), reason="needs psql")
def test_a_transaction_that_outlasts_the_wait_is_cut_off_and_no_other(
    target: KindTarget, kubectl: Kubectl, busy: Writers, measured: Measured
) -> None:
    door, sleeps = next(iter(each_pooled(target).values())), f"SELECT pg_sleep({TOO_LONG_S})"
    variables = {**os.environ, **environment([door], target.access.clients.login())}
    # psycopg2 drops the SQLSTATE of an error behind which the connection ends.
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
        eventually(lambda: query(target, door, "looks", runs, sleeps), bool, within=DEADLINES.first_writes)
        began = time.monotonic()
        switch_over(target, kubectl)
        measured("switchover_s", round(time.monotonic() - began, 1))
        said, _ = slow.communicate()
    assert re.findall(r"(?:FATAL|ERROR): +(\w{5}):", said)[:1] == ["57P01"], said
    noticed_nothing(busy, measured)
    assert "slow" not in busy.stored()


@pytest.mark.full
@ANOTHER_NODE
def test_nobody_notices_a_rollout(
    target: KindTarget, kubectl: Kubectl, busy: Writers, measured: Measured
) -> None:
    old = pods(target)
    kubectl("rollout", "restart", "statefulset/postgres")
    eventually(partial(rolled, target, old), bool, within=ROLLOUT_S)
    noticed_nothing(busy, measured)


@pytest.mark.full
def test_nobody_notices_a_parameter_that_takes_a_restart(
    target: KindTarget,
    kubectl: Kubectl,
    apply: Apply,  # noqa: F811
    busy: Writers,
    measured: Measured,
) -> None:
    old = pods(target)
    apply({"autovacuum_max_workers": "4"})
    eventually(partial(rolled, target, old), bool, within=ROLLOUT_S)
    wait_healthy(target)
    assert shown(target, kubectl, "autovacuum_max_workers") == {("4",)}
    noticed_nothing(busy, measured)


@pytest.mark.full
@ANOTHER_NODE
def test_nobody_waits_behind_connections_to_a_node_that_is_cut_off(
    target: KindTarget, kubectl: Kubectl, busy: Writers, measured: Measured
) -> None:
    lead_from(target, kubectl, beside_a_pool=False)
    began = time.monotonic()
    with broken(target, "node-cut") as cut:
        # While it lasts: a mended network would end every wait.
        busy.wait_for_each()
    measured("errors", len(busy.failed()))
    measured("longest_wait_s", busy.longest_wait_s(began))
    served = min(one.ended for one in busy.attempts() if one.began > cut and not one.error)
    last = max(one.ended for one in busy.attempts() if one.began < served)
    measured("last_after_first_s", round(last - served, 3))
    assert last - served < LEFT_BEHIND_S
    # A silent server is not known to be gone at once; what is sent to it until then is under way, too.
    assert [one for one in busy.failed() if one.ended < began or one.began > cut + DEADLINES.fenced] == []
    wait_healthy(target)
    assert busy.lost() == set()


@pytest.mark.full
@ANOTHER_NODE
def test_the_documented_clients_notice_no_drain(
    target: KindTarget, kubectl: Kubectl, writers: Writers, measured: Measured
) -> None:
    if missing := open_sessions.missing():
        pytest.skip(f"needs {', '.join(missing)}")
    doors, waits = list(each_pooled(target).values()), []
    open_sessions.start(writers, doors, target.access.clients.login(), SESSIONS)
    writers.wait_for_each(START_S)
    assert writers.failed() == []
    assert len({one.session for one in writers.attempts()}) == SESSIONS
    writers.logins(doors)
    for number in range(1, DRAINS + 1):
        # A pool that is evicted ends its sessions: that is the next test.
        lead_from(target, kubectl, beside_a_pool=False)
        began = time.monotonic()
        with broken(target, "node-drained"):
            writers.wait_for_each()
        waits.append(writers.longest_wait_s(began))
        measured(f"drain_{number:02}_longest_wait_s", waits[-1])
        assert writers.failed() == [], f"in or before drain {number}"
        wait_healthy(target)
    measured("longest_wait_p95_s", p95(waits))
    noticed_nothing(writers, measured)
    assert p95(waits) < WAIT_S


def checking_pool(target: KindTarget, first: str, size: int) -> Engine:
    """Return SQLAlchemy's pool with pre_ping, whose new sessions try this pod first for as long as it is there."""

    def connect() -> psycopg2.extensions.connection:
        # As the name `pgpool` does, this leads to the pods that there are now.
        doors = [door for pod, door in sorted(each_pooled(target).items(), key=lambda one: one[0] != first)]
        keywords = parameters(doors, target.access.clients.login()) | {"target_session_attrs": "any"}
        return psycopg2.connect(**keywords, connect_timeout=CONNECT_S)

    return create_engine(
        "postgresql+psycopg2://",
        creator=connect,
        isolation_level="AUTOCOMMIT",
        pool_pre_ping=True,
        pool_size=size,
    )


def borrowed(engine: Engine, row: str) -> None:
    with closing(engine.raw_connection()) as session:
        write(session, row)


@pytest.mark.full
@ANOTHER_NODE
def test_a_pool_that_is_drained_ends_its_own_sessions_between_two_transactions(
    target: KindTarget, kubectl: Kubectl, writers: Writers, measured: Measured
) -> None:
    kube, doors, few = target.access.kube, each_pooled(target), 10
    node = kube.pod(lead_from(target, kubectl, beside_a_pool=True)).node
    [evicted] = [pod.name for pod in kube.pods("pgpool") if pod.node == node]
    engine = checking_pool(target, evicted, few)
    writers.callback(engine.dispose)
    writers.sessions("plain", [doors.pop(evicted)], few)
    writers.sessions("other", doors.values(), SESSIONS // 2)
    writers.start("pre_ping", [partial(borrowed, engine)] * few, 1.0, goes_on=True)
    writers.wait_for_each()
    with broken(target, "node-drained"):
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
    assert not writers.attempts("pre_ping")[-1].error, "it has not found another pool"
