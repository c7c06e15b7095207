"""At port 5432, planned work fails no transaction of a pool that checks its connections, and logins wait."""

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing
from functools import partial

import pytest

from e2e.clients import pools
from e2e.clients.open_sessions import secret_variables
from e2e.conftest import MULTI_NODE, Measured
from e2e.support.client_errors import NO_PRIMARY_S, NOTICED_S, START_S, assert_no_client_errors
from e2e.support.kubectl import Kubectl
from e2e.support.node_ports import READY_POOLERS_PORT, expose
from e2e.support.planned_work import injected, roll_out
from e2e.support.platform import log_in, primary, switch_over, wait_healthy
from e2e.support.waiting import eventually
from e2e.support.writers import Attempt, Writers, write
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.chaos.targets.kind_entry import answers

pytestmark = [pytest.mark.full, pytest.mark.switchover, MULTI_NODE]
LOGINS, ERROR_LENGTH = 4, 200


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


@pytest.fixture(scope="module")
def programs() -> pools.Programs:
    if missing := pools.missing():
        pytest.skip(f"needs {', '.join(missing)}")
    return pools.install()


@pytest.fixture
def pooled(target: KindTarget, programs: pools.Programs, service: Endpoint) -> Iterator[Writers]:
    """Write through all pools at once."""
    with Writers(target) as writers:
        pools.start_programs(writers, programs, secret_variables(service, target.access.clients.login()))
        connect = partial(log_in, target, service, "checks", connect_timeout=int(DEADLINES.promoted))
        pools.start_sqlalchemy(writers, connect)
        writers.wait_for_each(START_S)
        assert writers.failed() == []
        yield writers


def drain_every_node(target: KindTarget, _: Kubectl) -> None:
    """Drain and uncordon each worker node, which has one instance."""
    for number, instance in enumerate(target.facts().members):
        if number:
            wait_healthy(target)
        with injected(target, "node-drained", instance):
            pass


WORK: dict[str, Callable[[KindTarget, Kubectl], object]] = {
    "switchover": switch_over,
    "pooler_rollout": partial(roll_out, workload="deployment/pgpool"),
    "postgresql_rollout": partial(roll_out, workload="statefulset/postgres"),
    "drains": drain_every_node,
}


def errors_by_pool(attempts: Iterable[Attempt]) -> dict[str, dict[str, int]]:
    """Return how often each pool got each error."""
    found: dict[str, Counter[str]] = defaultdict(Counter)
    for one in attempts:
        if one.error:
            found[one.session.partition("/")[0]][one.error[:ERROR_LENGTH]] += 1
    return {pool: dict(errors) for pool, errors in found.items()}


@pytest.mark.parametrize("work", WORK)
def test_planned_work_fails_no_transaction(
    target: KindTarget,
    kubectl: Kubectl,
    pooled: Writers,
    work: str,
    measured: Measured,
    pytestconfig: pytest.Config,
) -> None:
    """One run in ten may have errors. Those of the pools that skip checks are only recorded."""
    runs, failed_runs, seen = pytestconfig.getoption("runs"), {}, 0
    for run in range(1, runs + 1):
        began = time.monotonic()
        WORK[work](target, kubectl)
        wait_healthy(target)
        pooled.wait_for_each()
        attempts = pooled.attempts()[seen:]
        seen, errors = seen + len(attempts), errors_by_pool(attempts)
        figures = {
            "seconds": round(time.monotonic() - began),
            "transactions": len(attempts),
            "longest_wait_s": pooled.longest_wait_s(began),
        }
        measured(f"run_{run:02}", {**figures, "errors": errors})
        if errors.keys() - pools.SKIP_CHECKS:
            failed_runs[run] = errors
    measured("clean_runs", f"{runs - len(failed_runs)} of {runs}")
    assert pooled.lost() == set()
    assert len(failed_runs) <= runs // 10, failed_runs
    last = {one.session: one for one in pooled.attempts()}
    assert [one for one in last.values() if one.error] == [], "a pool has exited or has not recovered"


def test_logins_wait_while_there_is_no_primary(target: KindTarget, measured: Measured) -> None:
    old, endpoint = primary(target), target.access.clients.addresses.pool

    def once(row: str) -> None:
        with closing(log_in(target, endpoint, "waits", connect_timeout=60)) as session:
            write(session, row)

    with Writers(target) as writers:
        with ExitStack() as voters_hang:
            for instance in set(target.facts().members) - {old.name}:
                voters_hang.enter_context(injected(target, "agent-paused", instance))
            target.fault("pod-lost", old.name).inject()
            time.sleep(NOTICED_S)
            writers.start("login", [once] * LOGINS, pools.CALM_S)
            time.sleep(NO_PRIMARY_S)
        wait_healthy(target)
        assert_no_client_errors(writers, measured)
        assert writers.longest_wait_s() > NO_PRIMARY_S - NOTICED_S
