"""Mutation tests for the PgBouncer port: disable each safeguard, and check that its test fails as expected."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from inspect import signature

import psycopg2
import pytest

from chaos.deadlines import DEADLINES
from chaos.mutants.deploy import Platform
from chaos.mutants.table import MUTANTS
from chaos.targets.kind import KindTarget
from cluster.settings import Settings
from e2e import test_planned_handover as handover
from e2e import test_pooled_sessions as sessions
from e2e.support.platform import each_pooled, log_in
from e2e.support.waiting import eventually
from e2e.test_planned_handover import busy, writers  # noqa: F401  Fixtures.
from e2e.test_pooled_sessions import client  # noqa: F401  A fixture.

pytestmark = [pytest.mark.full, pytest.mark.only_on("kind")]
ENDED = "terminating connection|server closed the connection|server conn crashed"


@dataclass(frozen=True)
class Safeguard:
    """A safeguard: the workload that gets the failpoint, the test that must fail, and a pattern for its error."""

    pods: str
    test: Callable[..., None]
    says: str


SAFEGUARDS = {
    "hold-off": Safeguard(
        "postgres", handover.test_a_switchover_waits_for_a_transaction_and_nobody_notices, ENDED
    ),
    "hold-once": Safeguard(
        "postgres", handover.test_a_switchover_waits_for_a_transaction_and_nobody_notices, ENDED
    ),
    "pooled-logins-go-on": Safeguard(
        "pgpool", handover.test_nobody_is_refused_for_a_server_login_that_a_hold_has_met, "session='open/"
    ),
    "pooled-loss-unheld": Safeguard(
        "pgpool", handover.test_transactions_wait_for_as_long_as_nobody_leads, "were not in flight"
    ),
    "pooled-cut-off-off": Safeguard(
        "pgpool", handover.test_nobody_waits_behind_connections_to_a_node_that_is_cut_off, "open/"
    ),
    "pooled-reset-off": Safeguard(
        "pgpool", sessions.test_nobody_finds_it_after_its_transaction, r"\(True,\)"
    ),
}


def shut_doors(target: KindTarget) -> list[str]:
    """Return the pooler pods that are still terminating or not yet reachable through their NodePort."""
    shut = [pod.name for pod in target.access.kube.pods("pgpool") if pod.ending]
    for pod, door in each_pooled(target).items():
        try:
            log_in(target, door, "knocks").close()
        except psycopg2.OperationalError:
            shut.append(pod)
    return shut


@pytest.fixture(params=SAFEGUARDS)
def missing(
    request: pytest.FixtureRequest, target: KindTarget, settings: Settings, _leaves_it_healthy: None
) -> Iterator[Safeguard]:
    """Redeploy the platform with one safeguard disabled."""
    name, safeguard = request.param, SAFEGUARDS[request.param]
    change = {f"agents/{safeguard.pods}": {"failpoints": {name: True}}}
    with Platform(settings, settings.logs / "safeguards.log", print).changing() as deploy:
        deploy(replace(MUTANTS["async"], name=name, how=f"failpoint {name}", change=change))
        eventually(partial(shut_doors, target), lambda pods: not pods, within=DEADLINES.healthy)
        yield safeguard


def test_disabling_a_safeguard_fails_its_test(missing: Safeguard, request: pytest.FixtureRequest) -> None:
    names = signature(missing.test).parameters
    given = {name: "SET" if name == "what" else request.getfixturevalue(name) for name in names}
    with pytest.raises((AssertionError, psycopg2.Error), match=missing.says):
        missing.test(**given)
