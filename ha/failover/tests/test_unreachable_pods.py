"""Which pods are taken out of their Services, and which must stay."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from ha.base.failpoints import OFF
from ha.failover.unreachable_pods import UNREACHABLE, Action, ServicePod, UnreachablePods, decide, pods_of
from ha.net.kubernetes import ApiError, KubernetesApi
from ha.postgres.monitoring.status import NodeStatus

A, B = ServicePod("pgpool-a", "a", 8008, True), ServicePod("pgpool-b", "b", 8008, True)
OUT = replace(A, is_ready=False)
BOTH, ONLY_B, NEITHER = {"a": True, "b": True}, {"a": False, "b": True}, {"a": False, "b": False}
DOWN: dict[str, bool] = {}


@pytest.mark.parametrize(
    ("pods", "reports", "expected"),
    [
        pytest.param([A, B], [BOTH] * 3, [], id="healthy"),
        pytest.param([A, B], [ONLY_B, ONLY_B, DOWN], [(Action.REMOVE, A)], id="dead node"),
        pytest.param([A, B], [ONLY_B, BOTH, BOTH], [], id="one broken link"),
        pytest.param([A, B], [ONLY_B, DOWN, DOWN], [], id="this instance is isolated"),
        pytest.param([A, B], [ONLY_B, ONLY_B, BOTH, DOWN, DOWN], [], id="two of five"),
        pytest.param([A, B], [ONLY_B] * 3 + [DOWN] * 2, [(Action.REMOVE, A)], id="three of five"),
        pytest.param([A, B], [NEITHER] * 3, [], id="a network policy blocks all"),
        pytest.param([A], [ONLY_B] * 3, [], id="the only pod"),
        pytest.param(
            [OUT, B], [{"a": True, "b": False}] * 3, [(Action.RELEASE, OUT)], id="the last ready pod"
        ),
        pytest.param([OUT, B], [ONLY_B] * 3, [], id="still unreachable"),
        pytest.param([OUT, B], [BOTH, DOWN, DOWN], [], id="only its own node reaches it"),
        pytest.param([OUT, B], [BOTH, BOTH, DOWN], [(Action.RELEASE, OUT)], id="back"),
        pytest.param([OUT], [ONLY_B] * 3, [(Action.RELEASE, OUT)], id="no ready pod is left"),
    ],
)
def test_decide(pods, reports, expected):
    assert list(decide(pods, reports)) == expected


def endpoints(pods, manager="kube-flask"):
    def listed(is_ready):
        return [{"ip": p.address, "targetRef": {"name": p.name}} for p in pods if p.is_ready == is_ready]

    ports = [{"name": "postgres", "port": 5432}, {"name": "agent", "port": 8008}]
    subset = {"addresses": listed(True), "notReadyAddresses": listed(False), "ports": ports}
    return {"metadata": {"labels": {"app.kubernetes.io/managed-by": manager}}, "subsets": [subset]}


def test_only_the_pods_of_our_own_services_are_tested():
    assert pods_of(endpoints([OUT, B]), "agent") == [B, OUT]
    assert pods_of(endpoints([A, B], manager="Helm"), "agent") == []


class Api(KubernetesApi):
    def __init__(self, *answers):
        self.answers, self.patches = list(answers), []

    def endpoints(self, service):
        if service != "shop-pgpool":
            raise ApiError("not found", answered=True, status=404)
        if not self.answers:
            raise ApiError("no answer")
        return endpoints(self.answers.pop(0))

    def patch_pod_status(self, name, patch):
        self.patches.append((name, patch["metadata"]["annotations"][UNREACHABLE], "status" in patch))


def run(api, others, own=ONLY_B):
    settings = SimpleNamespace(pools="shop-pgpool.db.svc.cluster.local", failpoints=OFF)
    tests = SimpleNamespace(results=own, is_waiting=False, check=lambda ports: None)
    statuses = {f"p-{n}": one and NodeStatus("p", "standby", reaches=one) for n, one in enumerate(others)}
    pods = UnreachablePods(settings, tests, lambda: statuses, api)
    pods.run_once()
    pods.run_once()
    return api.patches


def test_a_pod_is_removed_and_released_with_one_patch_each():
    assert run(Api([A, B], [A, B]), [ONLY_B, None]) == [("pgpool-a", "a", True)]
    assert run(Api([OUT, B], [OUT, B]), [BOTH, BOTH], own=BOTH) == [("pgpool-a", None, False)]


def test_a_pod_that_has_become_the_last_since_the_previous_read_stays():
    assert run(Api([A, B], [A]), [ONLY_B, None]) == []


def test_an_instance_without_a_vote_removes_nothing():
    assert run(Api([A, B], [A, B]), []) == []


def test_nothing_happens_without_the_api_server():
    assert run(Api([A, B]), [ONLY_B, ONLY_B]) == []
