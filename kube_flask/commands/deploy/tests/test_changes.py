"""The preview of an apply, and when the rollout that follows has finished."""

import json
from dataclasses import replace

import pytest

from kube_flask.commands.deploy.changes import SWITCHOVER, compare
from kube_flask.commands.deploy.objects import by_key
from kube_flask.installation.rollout import unfinished


def postgres(image="a", replicas=3, status=None, **metadata):
    labels = {"app.kubernetes.io/name": "postgres"}
    return {
        "kind": "StatefulSet",
        "metadata": {"name": "postgres", "labels": labels, "generation": 2, **metadata},
        "spec": {"replicas": replicas, "template": image},
        "status": status,
    }


def changes(before, after):
    found = compare(after, by_key(before), by_key(after))
    return [str(found), *found.lines()]


def test_what_controllers_write_is_no_change():
    later = postgres(
        status={"a": 1}, resourceVersion="9", annotations={"deployment.kubernetes.io/revision": "2"}
    )
    assert changes([postgres()], [later]) == ["nothing changes"]


def test_a_new_object_restarts_nothing():
    assert changes([], [postgres()]) == [
        "1 to create, 0 to change, no pod restarts",
        "create: StatefulSet/postgres",
    ]


def test_scaling_restarts_nothing_but_takes_a_switchover():
    assert changes([postgres()], [postgres(replicas=5)]) == [
        "0 to create, 1 to change, no pod restarts, one switchover",
        SWITCHOVER,
        "change: StatefulSet/postgres (from 3 to 5 pods)",
    ]


def test_another_pod_template_restarts_the_pods():
    summary, restart, _ = changes([postgres()], [postgres("b")])
    assert summary.endswith("1 to change, pods restart")
    assert restart.startswith("restart: the pods of StatefulSet/postgres, one at a time")


def test_what_can_hurt_comes_first_and_each_kind_has_its_line():
    new = [
        {"kind": kind, "metadata": {"name": name}}
        for kind, name in map(str.split, ("Role a", "Service b", "Role c"))
    ]
    assert changes([postgres(replicas=5)], [*new, postgres("b")])[1:] == [
        "warning: StatefulSet/postgres goes from 5 to 3 pods",
        SWITCHOVER,
        "restart: the pods of StatefulSet/postgres, one at a time, with a switchover",
        "change: StatefulSet/postgres (from 5 to 3 pods)",
        "create: Service/b",
        "create: Role/a, Role/c",
    ]


def agent_config(**values):
    return {"kind": "ConfigMap", "metadata": {"name": "ha"}, "data": {"ha.json": json.dumps(values)}}


def with_spec(kind, **spec):
    return {"kind": kind, "metadata": {"name": "a"}, "spec": spec}


@pytest.mark.parametrize(
    ("before", "after", "words"),
    [
        (agent_config(postgres_version=18), agent_config(), "from 18 to 17"),
        (agent_config(), agent_config(postgres_version=18), None),
        (agent_config(backup={"bucket": "a"}), agent_config(), "archiving stop"),
        (agent_config(backup={"bucket": "a"}), agent_config(backup={"bucket": "b"}), "another repository"),
        (agent_config(backup={"keep_d": 1}), agent_config(backup={"keep_d": 2}), None),
        (agent_config(backup={"keep_d": 30}), agent_config(backup={"keep_d": 14}), "over 14 days ago"),
        (agent_config(), agent_config(backup={"bucket": "a"}), None),
        (with_spec("Service", type="ClusterIP"), with_spec("Service", type="NodePort"), "to NodePort"),
        (with_spec("Service", type="ClusterIP"), with_spec("Service", type="ClusterIP", ports=[1]), None),
        (with_spec("NetworkPolicy", ingress=[1]), with_spec("NetworkPolicy"), "other connections"),
    ],
)
def test_warnings(before, after, words):
    found = compare([after], by_key([before]), by_key([after])).warnings
    assert [words in one for one in found] == ([True] if words else [])


def test_a_deletion_alone_is_a_change():
    found = replace(compare([], {}, {}), deleted=["Service/todo"])
    assert str(found) == "0 to create, 0 to change, no pod restarts, 1 to delete"
    assert found.lines() == ["delete: Service/todo"]


@pytest.mark.parametrize(
    ("observed", "total", "updated", "ready", "expected"),
    [
        (2, 3, 3, 3, ""),
        (1, 3, 3, 3, "postgres (starting)"),
        (2, 3, 3, 2, "postgres (2 of 3 ready)"),
        (2, 3, 2, 3, "postgres (2 of 3 updated)"),
        (2, 4, 3, 3, "postgres (3 of 4 updated)"),
    ],
)
def test_a_rollout_ends_when_every_pod_is_new_and_ready(observed, total, updated, ready, expected):
    status = {
        "observedGeneration": observed,
        "replicas": total,
        "updatedReplicas": updated,
        "readyReplicas": ready,
    }
    assert unfinished([postgres(status=status)]) == expected


@pytest.mark.parametrize(
    ("condition", "expected"), [("Complete", ""), ("Failed", "j (failed)"), ("", "j (running)")]
)
def test_a_job_must_be_complete(condition, expected):
    job = {
        "kind": "Job",
        "metadata": {"name": "j"},
        "status": {"conditions": [{"type": condition, "status": "True"}]},
    }
    assert unfinished([job]) == expected
