"""An instance without a pod is explained without the StatefulSet's events."""

import pytest

from kube_flask.installation.absent_pods import absent, explain, merge
from kube_flask.installation.diagnosis import diagnose
from kube_flask.installation.tests.test_diagnosis import deployment, event, stateful_set

QUOTA = "exceeded quota: team, requested: pods=1, used: pods=6, limited: pods=4"


@pytest.mark.parametrize(
    ("replicas", "present", "expected"),
    [(3, "0 1 2", []), (3, "1", ["p-0", "p-2"]), (0, "", []), (1, "0 1 2", [])],
)
def test_only_wanted_pods_are_absent(replicas, present, expected):
    wanted = {"kind": "StatefulSet", "metadata": {"name": "p"}, "spec": {"replicas": replicas}}
    pods = [{"kind": "Pod", "metadata": {"name": f"p-{n}"}} for n in present.split()]
    assert absent(wanted, [wanted, *pods]) == expected


@pytest.mark.parametrize(
    ("answer", "is_blamed"), [(QUOTA, True), ("", False), ('User "a" cannot create resource "pods"', False)]
)
def test_only_a_refusal_of_the_pod_is_named(answer, is_blamed):
    problem = explain("p", ["p-0"], answer, "kubectl -n db")
    assert ("refuses" in problem.what, "ResourceQuota" in problem.remedy) == (is_blamed, is_blamed)
    assert problem.command.startswith("kubectl -n db annotate --overwrite statefulset/p ")


@pytest.mark.parametrize(
    ("name", "answer", "expected"),
    [
        ("postgres", QUOTA, ["pgpool", "p-0"]),
        ("postgres", "", ["postgres", "pgpool", "p-0"]),
        ("postgres", 'User "a" cannot create resource "pods"', ["postgres", "pgpool", "p-0"]),
        ("pgpool", QUOTA, ["postgres", "pgpool", "p-0"]),
    ],
)
def test_a_refused_dry_run_replaces_only_the_event_of_its_stateful_set(name, answer, expected):
    objects, events = [stateful_set(replicas=0), deployment(True)], [event("postgres", "FailedCreate", QUOTA)]
    found = merge(diagnose(objects, events, "kubectl", "db"), [explain(name, ["p-0"], answer, "kubectl")])
    assert [one.what.partition(":")[0] for one in found] == expected
