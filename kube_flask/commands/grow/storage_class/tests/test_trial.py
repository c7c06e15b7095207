"""The trial's pods are placed like the instances, and its volumes do not stay behind."""

import json
from copy import deepcopy
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from kube_flask.base.kubectl import KubectlError
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.volumes import Template
from kube_flask.commands.grow.storage_class.trial import (
    PROVISIONED,
    PROVISIONER,
    Group,
    Trial,
    trial_stateful_set,
)
from kube_flask.installation.installation import Installation

MANIFESTS = Path(__file__).parents[5] / "dist" / "0002-postgres.k8s.yaml"


@pytest.fixture(scope="module")
def original():
    documents = yaml.load_all(MANIFESTS.read_text(), yaml.CSafeLoader)
    return next(one for one in documents if one["kind"] == "StatefulSet")


def test_trial_pods_avoid_each_other_and_no_selector_of_the_instances_matches_them(original):
    spec = trial_stateful_set(original, "volume-trial", Template("15Gi", "fast"), 3)["spec"]
    pod, labels = spec["template"]["spec"], spec["selector"]["matchLabels"]
    assert labels.items() <= spec["template"]["metadata"]["labels"].items()
    [term] = pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    for rule in (term, *pod["topologySpreadConstraints"]):
        assert rule["labelSelector"]["matchLabels"] == labels != original["spec"]["selector"]["matchLabels"]
    assert pod["securityContext"] == original["spec"]["template"]["spec"]["securityContext"]
    claim = spec["volumeClaimTemplates"][0]["spec"]
    assert (claim["storageClassName"], claim["resources"]["requests"]["storage"]) == ("fast", "15Gi")


def test_trial_pods_have_what_policies_and_meshes_read_but_join_no_service(original):
    marked = deepcopy(original)
    given = marked["spec"]["template"]
    given["metadata"]["labels"]["team"] = given["metadata"]["annotations"]["owner"] = "shop"
    given["spec"]["priorityClassName"] = "database"
    template = trial_stateful_set(marked, "volume-trial", Template("15Gi", "fast"), 3)["spec"]["template"]
    marks = template["metadata"]["labels"] | template["metadata"]["annotations"]
    wanted = {"team": "shop", "owner": "shop", "app.kubernetes.io/managed-by": "kube-flask"}
    wanted |= {"sidecar.istio.io/inject": "false", "linkerd.io/inject": "disabled"}
    assert wanted.items() <= marks.items()
    assert template["spec"]["priorityClassName"] == "database"
    assert template["spec"]["readinessGates"]


def test_the_voting_instances_claims_stay_while_the_read_replicas_are_tried(tmp_path, original):
    calls = []

    def run(verb, kind, *_, stdin="", **__):
        calls.append(f"{verb} {json.loads(stdin)['metadata']['name'] if stdin else kind}")

    def get(kind, _):
        pod = {"status": {"containerStatuses": [{"name": "trial", "ready": True}]}}
        return {"items": [pod] * 3 if kind == "pods" else []}

    kubectl = SimpleNamespace(run=run, get=get, try_run=lambda *_: None)
    group = Group(original, Template("15Gi", "static"), 3)
    Trial(Installation((), "db", "shop"), kubectl, Shell(tmp_path / "log")).run([group, group])
    assert calls[1:] == [
        *("create volume-trial", "delete statefulsets", "create volume-trial-2", "delete statefulsets"),
        "delete persistentvolumeclaims",
    ]


@pytest.mark.parametrize(
    ("refusal", "requests"),
    [
        ("denied by autogke-pod-limit-constraints: below the Autopilot minimum", ["50m", "500m"]),
        ("quota", ["50m"]),
    ],
)
def test_only_autopilots_refusal_raises_the_cpu_request(tmp_path, original, refusal, requests):
    sent = []

    def run(verb, *_, stdin="", **__):
        if verb == "create":
            [container] = json.loads(stdin)["spec"]["template"]["spec"]["containers"]
            sent.append(container["resources"]["requests"]["cpu"])
            raise KubectlError([verb], "refused", 1, stderr=refusal)

    kubectl = SimpleNamespace(run=run, get=lambda *_: {"items": []}, try_run=lambda *_: None)
    trial = Trial(Installation((), "db", "shop"), kubectl, Shell(tmp_path / "log"))
    with pytest.raises(KubectlError):
        trial.run([Group(original, Template("15Gi", "fast"), 3)])
    assert sent == requests


def volume(policy="Retain", annotations=(), claim="data-volume-trial-0", namespace="db"):
    spec = {"persistentVolumeReclaimPolicy": policy, "claimRef": {"name": claim, "namespace": namespace}}
    return {"metadata": {"name": "pv", "annotations": dict.fromkeys(annotations)}, "spec": spec}


def patches_of_removal(tmp_path, volumes, claims=()):
    calls = []
    kubectl = SimpleNamespace(
        namespace="db",
        run=lambda *words, **_: calls.append(words),
        get=lambda *_: {"items": claims},
        try_run=lambda *_: volumes and json.dumps({"items": volumes}),
    )
    Trial(Installation((), "db", "shop"), kubectl, Shell(tmp_path / "log")).remove()
    return [json.loads(one[-1].removeprefix("--patch="))["spec"] for one in calls if one[0] == "patch"]


@pytest.mark.parametrize(
    ("found", "patches"),
    [
        (volume(annotations=[PROVISIONED]), [{"persistentVolumeReclaimPolicy": "Delete"}]),
        (volume(), [{"claimRef": None}]),
        (volume("Delete"), []),
        (volume(claim="data-postgres-0"), []),
        (volume(claim="data-volume-trial-2-0"), [{"claimRef": None}]),
        (volume(claim="data-volume-trial-postgres-0"), []),
        (volume(namespace="other"), []),
    ],
)
def test_only_retained_trial_volumes_are_deleted_or_freed(tmp_path, found, patches):
    assert patches_of_removal(tmp_path, [found]) == patches


def test_static_volumes_that_cannot_be_freed_stop_the_move(tmp_path):
    static = {"metadata": {}, "spec": {"volumeName": "pv"}}
    with pytest.raises(StepFailed, match="lack the permission"):
        patches_of_removal(tmp_path, None, [static])
    assert not patches_of_removal(
        tmp_path, None, [static | {"metadata": {"annotations": {PROVISIONER: "a"}}}]
    )
