"""Mutation tests for the PgBouncer port: disable each safeguard, and check that its test fails as expected.

A pooler is a pod that runs pgpool and PgBouncer.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from inspect import signature

import psycopg2
import pytest

from e2e import test_pooled_sessions as sessions
from e2e import test_switchover as switchover
from e2e.support.platform import log_in, pgbouncer_endpoints
from e2e.support.waiting import eventually
from e2e.test_pooled_sessions import client  # noqa: F401  A fixture.
from e2e.test_switchover import busy, writers  # noqa: F401  Fixtures.
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.mutants.deploy import Platform
from kube_flask.chaos.mutants.table import MUTANTS
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.pooler, pytest.mark.only_on("kind")]
ENDED = "terminating connection|server closed the connection|server conn crashed"


@dataclass(frozen=True)
class Safeguard:
    """A safeguard that a failpoint (a test-only switch) can disable.

    The fields name the workload that gets the failpoint, the test that must then fail, and a pattern for its error.
    """

    pods: str
    test: Callable[..., None]
    error_pattern: str


SAFEGUARDS = {
    "hold-off": Safeguard(
        "postgres", switchover.test_a_switchover_waits_for_a_transaction_without_client_errors, ENDED
    ),
    "hold-once": Safeguard(
        "postgres", switchover.test_a_switchover_waits_for_a_transaction_without_client_errors, ENDED
    ),
    "pooled-logins-go-on": Safeguard(
        "pgpool", switchover.test_a_backend_login_interrupted_by_a_pause_refuses_no_client, "session='open/"
    ),
    "pooled-loss-unheld": Safeguard(
        "pgpool", switchover.test_transactions_wait_while_there_is_no_primary, "were not in flight"
    ),
    "pooled-cut-off-off": Safeguard(
        "pgpool", switchover.test_no_client_hangs_on_a_node_that_is_cut_off, "open/"
    ),
    "pooled-mark-off": Safeguard("pgpool", sessions.test_a_setting_stays_with_its_client, r"\(True,\)"),
}


def unreachable_poolers(target: KindTarget) -> list[str]:
    """Return the pooler pods that are still terminating or not yet reachable through their NodePort."""
    unreachable = [pod.name for pod in target.access.kube.pods("pgpool") if pod.ending]
    for pod, endpoint in pgbouncer_endpoints(target).items():
        try:
            log_in(target, endpoint, "knocks").close()
        except psycopg2.OperationalError:
            unreachable.append(pod)
    return unreachable


@pytest.fixture(scope="module")
def disable(settings: Settings, _module_leaves_it_healthy: None) -> Iterator[Callable[[str], None]]:
    """Yield a function that deploys one failpoint in place of the previous one."""
    platform, mutated = Platform(settings, settings.logs / "safeguards.log", print), set[str]()

    def replace_failpoint(name: str) -> None:
        pods = SAFEGUARDS[name].pods
        # A deployment replaces only these pods, so the others would keep their failpoint.
        if mutated - {pods}:
            platform.restore()
            mutated.clear()
        mutated.add(pods)
        change = {f"agents/{pods}": {"failpoints": {name: True}}}
        deploy(replace(MUTANTS["async"], name=name, how=f"failpoint {name}", change=change))

    with platform.changing() as deploy:
        yield replace_failpoint


@pytest.fixture(params=SAFEGUARDS)
def missing(request: pytest.FixtureRequest, target: KindTarget, disable: Callable[[str], None]) -> Safeguard:
    """Redeploy the platform with one safeguard disabled."""
    disable(request.param)
    eventually(partial(unreachable_poolers, target), lambda pods: not pods, within=DEADLINES.healthy)
    return SAFEGUARDS[request.param]


def test_disabling_a_safeguard_fails_its_test(missing: Safeguard, request: pytest.FixtureRequest) -> None:
    names = signature(missing.test).parameters
    given = {name: "SET" if name == "what" else request.getfixturevalue(name) for name in names}
    with pytest.raises((AssertionError, psycopg2.Error), match=missing.error_pattern):
        missing.test(**given)
