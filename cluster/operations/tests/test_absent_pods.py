"""An instance without a pod is explained without the StatefulSet's events."""

import pytest

from cluster.operations.absent_pods import absent, explain

QUOTA = "exceeded quota: team, requested: pods=1, used: pods=6, limited: pods=4"


@pytest.mark.parametrize(
    ("replicas", "present", "expected"),
    [(3, "0 1 2", []), (3, "1", ["p-0", "p-2"]), (0, "", []), (1, "0 1 2", [])],
)
def test_only_wanted_pods_are_absent(replicas, present, expected):
    stateful_set = {"kind": "StatefulSet", "metadata": {"name": "p"}, "spec": {"replicas": replicas}}
    pods = [{"kind": "Pod", "metadata": {"name": f"p-{n}"}} for n in present.split()]
    assert absent(stateful_set, [stateful_set, *pods]) == expected


@pytest.mark.parametrize(
    ("answer", "is_blamed"), [(QUOTA, True), ("", False), ('User "a" cannot create resource "pods"', False)]
)
def test_only_a_refusal_of_the_pod_is_named(answer, is_blamed):
    problem = explain("p", ["p-0"], answer, "kubectl -n db")
    assert ("refuses" in problem.what, "ResourceQuota" in problem.remedy) == (is_blamed, is_blamed)
    assert problem.command.startswith("kubectl -n db annotate --overwrite statefulset/p ")
