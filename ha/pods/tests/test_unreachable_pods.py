"""Which pods are taken out of their Services, and which must stay."""

import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from ha.base.failpoints import OFF
from ha.net.kubernetes import ApiError, KubernetesApi
from ha.pods.unreachable_pods import (
    RENEW_S,
    UNREACHABLE,
    Action,
    ServicePod,
    UnreachablePods,
    decide,
    pods_of,
)
from ha.postgres.monitoring.status import NodeStatus
from kube_flask.synth.constructs.admission.unreachable_pods import EXPIRY_S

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
        pytest.param([OUT, B], [ONLY_B] * 3, [(Action.RENEW, OUT)], id="still unreachable"),
        pytest.param([OUT, B], [NEITHER] * 3, [(Action.RELEASE, OUT)], id="a policy reaches the second node"),
        pytest.param([OUT, B], [NEITHER, DOWN, DOWN], [], id="an isolated instance releases nothing"),
        pytest.param([OUT, B], [NEITHER, ONLY_B, DOWN], [], id="one instance misses the survivor"),
        pytest.param([OUT, B], [BOTH, DOWN, DOWN], [], id="only its own node reaches it"),
        pytest.param([OUT, B], [BOTH, BOTH, DOWN], [(Action.RELEASE, OUT)], id="back"),
        pytest.param([OUT], [ONLY_B] * 3, [(Action.RELEASE, OUT)], id="no ready pod is left"),
    ],
)
def test_decide(pods, reports, expected):
    assert list(decide(pods, reports)) == expected


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        pytest.param("sssssA", "remove remove remove - - -", id="a firewall between node groups"),
        pytest.param("ssA", "remove - -", id="half is rounded down"),
        pytest.param("ssAA", "remove remove - -", id="two nodes of four"),
        pytest.param("soA", "- renew -", id="a pod that is out keeps its place"),
        pytest.param("oooooA", "renew renew renew release release -", id="older agents have removed more"),
    ],
)
def test_at_most_half_of_the_pods_are_kept_out(states, expected):
    """Each pod is silent (s), silent and out (o), or answers (A)."""
    pods = [ServicePod(f"p{i}", f"p{i}", 8008, state != "o") for i, state in enumerate(states)]
    report = {pod.address: state == "A" for pod, state in zip(pods, states, strict=True)}
    for listed in (pods, pods[::-1]):
        actions = {pod: action.value for action, pod in decide(listed, [report] * 3)}
        assert [actions.get(pod, "-") for pod in pods] == expected.split()


def endpoints(pods, manager="kube-flask"):
    def listed(is_ready):
        return [{"ip": p.address, "targetRef": {"name": p.name}} for p in pods if p.is_ready == is_ready]

    ports = [{"name": "postgres", "port": 5432}, {"name": "agent", "port": 8008}]
    subset = {"addresses": listed(True), "notReadyAddresses": listed(False), "ports": ports}
    return {"metadata": {"labels": {"app.kubernetes.io/managed-by": manager}}, "subsets": [subset]}


def test_only_the_pods_of_our_own_services_are_tested():
    assert pods_of(endpoints([OUT, B]), "agent") == [B, OUT]
    assert pods_of(endpoints([A, B], manager="Helm"), "agent") == []


def test_our_service_is_recognized_after_helm_has_relabelled_it():
    installed = endpoints([OUT, B], manager="Helm")
    installed["metadata"]["labels"]["app.kubernetes.io/part-of"] = "shop-kube-flask"
    assert pods_of(installed, "agent") == [B, OUT]


class Api(KubernetesApi):
    def __init__(self, *answers):
        self.answers, self.patches, self.events, self.conditions = list(answers), [], [], []

    def endpoints(self, service):
        if service != "shop-pgpool":
            raise ApiError("not found", answered=True, status=404)
        if not self.answers:
            raise ApiError("no answer")
        return endpoints(self.answers.pop(0))

    def patch_pod_status(self, name, patch):
        self.patches.append((name, patch["metadata"]["annotations"][UNREACHABLE], "status" in patch))
        self.conditions += patch.get("status", {}).get("conditions", ())

    def warn(self, pod, uid, reason, message):
        self.events.append((pod, reason))
        raise ApiError("the Role is from an older release", answered=True, status=403)


def agent(api, others, own=ONLY_B):
    settings = SimpleNamespace(pools="shop-pgpool.db.svc.cluster.local", failpoints=OFF)
    tests = SimpleNamespace(results=own, is_waiting=False, check=lambda ports: None)
    statuses = {f"p-{n}": one and NodeStatus("p", "standby", reaches=one) for n, one in enumerate(others)}
    return UnreachablePods(settings, tests, lambda: statuses, api)


def run(api, others, own=ONLY_B):
    pods = agent(api, others, own)
    pods.run_once()
    pods.run_once()
    return api.patches


def test_a_pod_is_removed_and_released_with_one_patch_each():
    assert run(Api([A, B], [A, B]), [ONLY_B, None]) == [("pgpool-a", "a", True)]
    assert run(Api([OUT, B], [OUT, B]), [BOTH, BOTH], own=BOTH) == [("pgpool-a", None, False)]


def test_a_removal_is_one_event_and_is_renewed_well_before_it_expires(monkeypatch):
    api = Api([A, B], [A, B], *[[OUT, B]] * 99)
    pods = agent(api, [ONLY_B, None])
    for second in range(EXPIRY_S):
        monkeypatch.setattr(time, "monotonic", lambda now=second: now)
        pods.run_once()
    assert (api.events, pods.removed) == ([("pgpool-a", "Unreachable")], (OUT,))
    assert ["lastTransitionTime" in one for one in api.conditions] == [True, False, False, False, False]
    assert all(one["lastProbeTime"] for one in api.conditions)
    assert 3 * RENEW_S < EXPIRY_S


def test_a_pod_that_has_become_the_last_since_the_previous_read_stays():
    assert run(Api([A, B], [A]), [ONLY_B, None]) == []


def test_an_instance_without_a_vote_removes_nothing():
    assert run(Api([A, B], [A, B]), []) == []


def test_nothing_happens_without_the_api_server():
    assert run(Api([A, B]), [ONLY_B, ONLY_B]) == []
