"""No request fails while the platform heals: the application waits for the database, and does everything once.

In each run of the tests test_drain and test_failover see to that, with fewer clients.
"""

import time
from collections.abc import Iterator
from typing import Any

import pytest

from app.request_queue import HEALS_S
from chaos.events import Operation
from chaos.experiment import Experiment, load
from chaos.history import stream
from chaos.run import recover
from chaos.targets.health import WORKLOADS
from chaos.targets.kind import KindTarget
from e2e.conftest import ANOTHER_NODE, Measured, Recorded
from e2e.support.http_writers import all_served
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql
from e2e.support.waiting import eventually

FAULTS = (
    pytest.param("drain", marks=ANOTHER_NODE),
    *("pod-lost", "pgpool-lost", "postmaster-killed", "standby-lost"),
)
PAGES = {"todos": 10.0, "todos-form": 10.0, "todos-read": 5.0}
"""Writers: half of them send JSON, the others the page's form; nobody sends anything twice. 50 a second are sometimes
too many for two cores that heal the platform at the same time: requests wait for 15 s then, and some fail."""
KEYED = {"todos-keyed": 20.0}
"""A pod of the application takes the requests that it has with it: these writers send theirs again."""
ROLLOUT_S = 600
TOO_MANY = {"todos": 12.0, "todos-form": 12.0}
"""The two pods may ask 8 things at once; each takes 1 s in this test."""
SLOW = (
    "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(1); RETURN NEW; END'",
    "CREATE TRIGGER slow BEFORE INSERT ON todos FOR EACH ROW EXECUTE FUNCTION slow()",
)
TOO_MANY_S = 40
AT_ONCE_S = 2


def watched(name: str, rates: dict[str, float]) -> Experiment:
    """The same faults, seen by others; what the database itself promises has tests of its own."""
    return load(name).model_copy(update={"workloads": rates, "bounds": {}, "targets": {}})


@pytest.mark.full
@pytest.mark.parametrize("name", FAULTS)
def test_every_request_waits_and_succeeds(recorded: Recorded, measured: Measured, name: str) -> None:
    experiment = watched(name, PAGES)
    with recorded(experiment) as live:
        live.hold(experiment.steady_s)
        live.play(experiment.faults)
        recover(live, experiment)
    all_served(live, measured)


@pytest.mark.full
@pytest.mark.only_on("kind")
@pytest.mark.parametrize("workload", [f"{kind}/{name}" for kind, name in WORKLOADS])
def test_a_rollout_is_not_noticed(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded, measured: Measured, workload: str
) -> None:
    def pods() -> set[str]:
        return {pod.uid for pod in target.access.kube.pods(workload.partition("/")[2])}

    before = pods()
    with recorded(watched("quiet", PAGES)) as live:
        kubectl("rollout", "restart", workload)
        eventually(lambda: pods() & before, lambda left: not left, within=ROLLOUT_S)
        live.wait_steady()
        assert live.wait_healthy() == []
    all_served(live, measured)


@pytest.mark.full
def test_who_sends_again_with_a_key_is_served_once(
    kubectl: Kubectl, recorded: Recorded, measured: Measured
) -> None:
    with recorded(watched("quiet", KEYED)) as live:
        kubectl("delete", "pod", a_pod(kubectl)["metadata"]["name"], "--grace-period=0", "--force")
        live.wait_steady()
        assert live.wait_healthy() == []
    all_served(live, measured)


@pytest.mark.full
@pytest.mark.only_on("kind")
def test_who_sends_again_is_served_though_a_node_is_lost(
    kubectl: Kubectl, recorded: Recorded, measured: Measured
) -> None:
    killed = load("node-killed").faults[0].model_copy(update={"on": a_pod(kubectl)["spec"]["nodeName"]})
    experiment = watched("node-killed", KEYED).with_faults([killed])
    with recorded(experiment) as live:
        live.play(experiment.faults)
        recover(live, experiment)
    all_served(live, measured)


@pytest.fixture
def _slow(target: KindTarget, kubectl: Kubectl) -> Iterator[None]:
    psql(kubectl, primary(target).name, *SLOW, database="todo")
    yield
    psql(kubectl, primary(target).name, "DROP FUNCTION slow CASCADE", database="todo")


@pytest.mark.full
@pytest.mark.usefixtures("_slow")
def test_more_than_the_database_can_serve_are_refused_at_once(recorded: Recorded, measured: Measured) -> None:
    # Nobody is refused while the database heals, and an earlier test may have taken it away.
    time.sleep(HEALS_S)
    with recorded(watched("quiet", TOO_MANY)) as live:
        live.hold(TOO_MANY_S)
    asked = [event for event in stream(live.path) if isinstance(event, Operation)]
    refused = [each.completed - each.sent for each in asked if each.error == "HTTP 503"]
    measured("requests", len(asked))
    measured("refused", len(refused))
    measured("refused within", round(max(refused), 2))
    assert max(refused) < AT_ONCE_S
    assert [each for each in asked if each.outcome != "ok" and each.error != "HTTP 503"] == []


def a_pod(kubectl: Kubectl) -> dict[str, Any]:
    """One of the application's."""
    pod: dict[str, Any] = kubectl.get("pods", "--selector=app.kubernetes.io/name=todo")[0]
    return pod
