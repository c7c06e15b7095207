"""At port 5432, planned work fails no transaction of a pool that checks its connections, and logins wait."""

import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial

import pytest
from sqlalchemy import create_engine

from chaos.clients.postgres import Endpoint
from chaos.deadlines import DEADLINES
from chaos.targets.kind import KindTarget
from chaos.targets.kind_entry import answers
from e2e.conftest import MULTI_NODE, Measured
from e2e.support.kubectl import Kubectl
from e2e.support.node_ports import READY_POOLERS_PORT, expose
from e2e.support.platform import log_in, primary, switch_over, wait_healthy
from e2e.support.waiting import eventually
from e2e.support.writers import Writers, write
from e2e.test_postgres_parameters import ROLLOUT_S, pods, rolled_out
from e2e.test_switchover import NO_PRIMARY_S, NOTICED_S, assert_no_client_errors, write_with_engine

pytestmark = [pytest.mark.full, MULTI_NODE]
CLIENTS, BUSY_S, CALM_S = 4, 0.05, 1.0
"""Each of the two pools has this many clients. Those of the busy one never pause for long enough to count as quiet."""


@pytest.fixture
def service(target: KindTarget, kubectl: Kubectl) -> Iterator[Endpoint]:
    """Expose `pgpool-rw`. The chaos suite's own NodePort would also lead to a terminating pod."""
    endpoint = Endpoint(target.access.clients.addresses.pool.host, READY_POOLERS_PORT)
    expose(kubectl, "pgpool-rw", "postgres", "checking-pools", endpoint.port)
    try:
        eventually(lambda: answers(endpoint.host, endpoint.port), bool, within=DEADLINES.service)
        yield endpoint
    finally:
        kubectl("delete", "service", "checking-pools")


@pytest.fixture
def pools(target: KindTarget, service: Endpoint) -> Iterator[Writers]:
    """Write through two SQLAlchemy pools with pre_ping, without any retry."""
    connect = partial(log_in, target, service, "checks", connect_timeout=int(DEADLINES.promoted))
    with Writers(target) as writers:
        for name, every_s in (("busy", BUSY_S), ("calm", CALM_S)):
            engine = create_engine(
                "postgresql+psycopg2://", creator=connect, isolation_level="AUTOCOMMIT", pool_pre_ping=True
            )
            writers.callback(engine.dispose)
            writers.start(
                name, [partial(write_with_engine, engine)] * CLIENTS, every_s, continue_on_error=True
            )
        writers.wait_for_each()
        yield writers


def test_a_switchover_fails_no_transaction(
    target: KindTarget, kubectl: Kubectl, pools: Writers, measured: Measured
) -> None:
    switch_over(target, kubectl)
    assert_no_client_errors(pools, measured)


def test_a_pooler_rollout_fails_no_transaction(
    target: KindTarget, kubectl: Kubectl, pools: Writers, measured: Measured
) -> None:
    def names() -> set[str]:
        return set(kubectl("get", "pods", "--output=name").split())

    old = {f"pod/{pod.name}" for pod in target.access.kube.pods("pgpool")}
    kubectl("rollout", "restart", "deployment/pgpool")
    eventually(lambda: names() & old, lambda left: not left, within=ROLLOUT_S)
    assert_no_client_errors(pools, measured)


def test_a_postgresql_rollout_fails_no_transaction(
    target: KindTarget, kubectl: Kubectl, pools: Writers, measured: Measured
) -> None:
    old = pods(target)
    kubectl("rollout", "restart", "statefulset/postgres")
    eventually(partial(rolled_out, target, old), bool, within=ROLLOUT_S)
    assert_no_client_errors(pools, measured)


def test_logins_wait_while_there_is_no_primary(target: KindTarget, measured: Measured) -> None:
    old, endpoint = primary(target), target.access.clients.addresses.pool

    def once(row: str) -> None:
        with closing(log_in(target, endpoint, "waits", connect_timeout=60)) as session:
            write(session, row)

    with Writers(target) as writers:
        with ExitStack() as voters_hang:
            for instance in set(target.facts().members) - {old.name}:
                fault = target.fault("agent-paused", instance)
                voters_hang.callback(fault.heal)
                fault.inject()
            target.fault("pod-lost", old.name).inject()
            time.sleep(NOTICED_S)
            writers.start("login", [once] * CLIENTS, CALM_S)
            time.sleep(NO_PRIMARY_S)
        wait_healthy(target)
        assert_no_client_errors(writers, measured)
        assert writers.longest_wait_s() > NO_PRIMARY_S - NOTICED_S
