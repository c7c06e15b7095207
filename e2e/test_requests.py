"""No HTTP request fails during recovery: the application waits for the database and executes each request once.

test_drain and test_failover check a drain and a lost pod with fewer clients, and run by default.
"""

import time
from collections.abc import Iterator
from typing import Any

import pytest

from app.request_queue import RECOVERY_S
from e2e.conftest import MULTI_NODE, Measured, Recorded
from e2e.support.http_writers import assert_all_served
from e2e.support.kubectl import Kubectl
from e2e.support.platform import pod_uids, primary, psql
from e2e.support.waiting import eventually
from kube_flask.chaos.events import Operation
from kube_flask.chaos.experiment import Experiment, load
from kube_flask.chaos.history import stream
from kube_flask.chaos.run import recover
from kube_flask.chaos.targets.health import WORKLOADS
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = pytest.mark.todo

FAULTS = (
    pytest.param("drain", marks=MULTI_NODE),
    *("pod-lost", "pgpool-lost", "postmaster-killed", "standby-lost"),
)
PAGES = {"todos": 10.0, "todos-form": 10.0, "todos-read": 5.0}
"""Requests per second for JSON writers, form writers and readers. None of them retries.

A total of 50 per second can overload two cores during a recovery: requests then wait 15 s, and some fail.
"""
KEYED = {"todos-keyed": 20.0}
"""Writers that retry with an idempotency key, because killing an application pod loses its in-flight requests."""
ROLLOUT_S = 600
TOO_MANY = {"todos": 12.0, "todos-form": 12.0}
"""An overload: the two pods run at most 8 queries at once, and each takes 1 s in this test."""
SLOW = (
    "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(1); RETURN NEW; END'",
    "CREATE TRIGGER slow BEFORE INSERT ON todos FOR EACH ROW EXECUTE FUNCTION slow()",
)
TOO_MANY_S = 40
AT_ONCE_S = 2


def with_workloads(name: str, rates: dict[str, float]) -> Experiment:
    """Load a chaos experiment with these workloads and without its limits for the database, which other tests check."""
    return load(name).model_copy(update={"workloads": rates, "bounds": {}, "targets": {}})


@pytest.mark.full
@pytest.mark.parametrize("name", FAULTS)
def test_every_request_waits_and_succeeds(recorded: Recorded, measured: Measured, name: str) -> None:
    experiment = with_workloads(name, PAGES)
    with recorded(experiment) as live:
        live.hold(experiment.steady_s)
        live.play(experiment.faults)
        recover(live, experiment)
    assert_all_served(live, measured)


@pytest.mark.full
@pytest.mark.only_on("kind")
@pytest.mark.parametrize("workload", [f"{kind}/{name}" for kind, name in WORKLOADS])
def test_no_request_fails_during_a_rollout(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded, measured: Measured, workload: str
) -> None:
    def pods() -> set[str]:
        return pod_uids(target, workload.partition("/")[2])

    before = pods()
    with recorded(with_workloads("quiet", PAGES)) as live:
        kubectl("rollout", "restart", workload)
        eventually(lambda: pods() & before, lambda left: not left, within=ROLLOUT_S)
        live.wait_steady()
        assert live.wait_healthy() == []
    assert_all_served(live, measured)


@pytest.mark.full
def test_a_retry_with_an_idempotency_key_is_served_once(
    kubectl: Kubectl, recorded: Recorded, measured: Measured
) -> None:
    with recorded(with_workloads("quiet", KEYED)) as live:
        kubectl("delete", "pod", a_pod(kubectl)["metadata"]["name"], "--grace-period=0", "--force")
        live.wait_steady()
        assert live.wait_healthy() == []
    assert_all_served(live, measured)


@pytest.mark.full
@pytest.mark.only_on("kind")
def test_a_retry_succeeds_when_a_node_is_lost(
    kubectl: Kubectl, recorded: Recorded, measured: Measured
) -> None:
    killed = load("node-killed").faults[0].model_copy(update={"on": a_pod(kubectl)["spec"]["nodeName"]})
    experiment = with_workloads("node-killed", KEYED).with_faults([killed])
    with recorded(experiment) as live:
        live.play(experiment.faults)
        recover(live, experiment)
    assert_all_served(live, measured)


@pytest.fixture
def _slow(target: KindTarget, kubectl: Kubectl) -> Iterator[None]:
    psql(kubectl, primary(target).name, *SLOW, database="todo")
    yield
    psql(kubectl, primary(target).name, "DROP FUNCTION slow CASCADE", database="todo")


@pytest.mark.full
@pytest.mark.usefixtures("_slow")
def test_requests_beyond_capacity_are_refused_immediately(recorded: Recorded, measured: Measured) -> None:
    # Wait, because an earlier test may have caused a database outage. For a while after an outage, the application does
    # not reject excess requests.
    time.sleep(RECOVERY_S)
    with recorded(with_workloads("quiet", TOO_MANY)) as live:
        live.hold(TOO_MANY_S)
    operations = [event for event in stream(live.path) if isinstance(event, Operation)]
    refused = [each.completed - each.sent for each in operations if each.error == "HTTP 503"]
    measured("requests", len(operations))
    measured("refused", len(refused))
    measured("refused within", round(max(refused), 2))
    assert max(refused) < AT_ONCE_S
    assert [each for each in operations if each.outcome != "ok" and each.error != "HTTP 503"] == []


def a_pod(kubectl: Kubectl) -> dict[str, Any]:
    """Return one of the application's pods."""
    pod: dict[str, Any] = kubectl.get("pods", "--selector=app.kubernetes.io/name=todo")[0]
    return pod
