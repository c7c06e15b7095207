"""What `deploy` refuses or notes about a cluster, for the committed manifests."""

from copy import deepcopy
from dataclasses import replace
from pathlib import Path

import pytest

from kube_flask.base.manifests import documents
from kube_flask.commands.deploy.objects import Key, by_key
from kube_flask.commands.deploy.preflight import (
    DEFAULT_CLASS,
    Facts,
    _review,
    applicable,
    eligible_nodes,
    empty_settings,
    problems,
)
from kube_flask.synth.settings import Pods, Settings
from kube_flask.synth.settings.load import load

WANTED = documents(Path(__file__).parents[4] / "dist")
POSTGRES = Key("StatefulSet", "postgres", "kube-flask")


def node(labels=None, **taint):
    return {"metadata": {"labels": labels or {}}, "spec": {"taints": [taint]} if taint else {}}


def storage_class(name, default="false"):
    return {"metadata": {"name": name, "annotations": {DEFAULT_CLASS: default}}}


def resized(size, **claim):
    claims = [{"spec": {"resources": {"requests": {"storage": size}}, **claim}}]
    live = by_key(WANTED)
    return live | {POSTGRES: {**live[POSTGRES], "spec": {"volumeClaimTemplates": claims}}}


def instances(number, ready=0):
    live = by_key(deepcopy(WANTED))
    live[POSTGRES]["metadata"]["labels"]["kube-flask/nodes"] = str(number)
    live[POSTGRES]["status"] = {"readyReplicas": ready}
    return live


def foreign(kind):
    return by_key([{"kind": kind, "metadata": {"name": "postgres", "namespace": "kube-flask"}, "spec": {}}])


GOOD = Facts("v1.34.3-eks-1", [node()] * 3, [storage_class("a", "true")], [], frozenset(), {}, [])
NO_CREATE = frozenset({("create", "Namespace", "")})


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"version": "v1.33.0"},
        {"version": "v1.37.9+k3s1"},
        {"classes": [], "volumes": [{"spec": {}}]},
        {"classes": [], "live": by_key(WANTED)},
        {"denied": NO_CREATE, "live": by_key(WANTED)},
        {"live": resized("10240Mi")},
    ],
)
def test_a_suitable_cluster_has_no_problem(changes):
    assert problems(replace(GOOD, **changes), Settings(), WANTED, "kubectl") == []


@pytest.mark.parametrize(
    ("changes", "words", "is_note"),
    [
        ({"version": "v1.32.9"}, "supports 1.33 to 1.38", False),
        ({"version": "v1.39.0"}, "supports 1.33 to 1.38", True),
        ({"nodes": [node()] * 2}, "needs 3 of the nodes and can use 2", True),
        ({"nodes": None, "classes": None}, "permission: nodes and StorageClasses", True),
        ({"classes": [storage_class("fast")]}, "storage.class_name to one of: fast", False),
        ({"classes": [], "volumes": None}, "no default StorageClass", True),
        ({"denied": NO_CREATE}, "cluster_scoped: false", False),
        ({"denied": {("patch", "Role", "kube-flask")}}, "admin in the namespace kube-flask", False),
        ({"live": resized("5Gi")}, "kube-flask grow 10Gi", False),
        ({"live": resized("20Gi")}, "set storage.size to 20Gi", False),
        ({"live": resized("10Gi", storageClassName="fast")}, "storage.class_name back to fast", False),
        ({"live": foreign("Service")}, "Service/postgres in kube-flask", False),
        ({"live": foreign("StatefulSet")}, "StatefulSet/postgres in kube-flask", False),
        ({"absent": [Key("Namespace", "web")]}, "kubectl create namespace web", False),
    ],
)
def test_each_problem_is_reported_once(changes, words, is_note):
    [found] = problems(replace(GOOD, **changes), Settings(), WANTED, "kubectl")
    assert words in f"{found.what} {found.remedy} {found.command}"
    assert found.is_note is is_note


@pytest.mark.parametrize(
    ("had", "ready", "wants", "is_refused"),
    [
        (3, 3, 1, True),
        (3, 2, 1, True),
        (5, 5, 1, True),
        (3, 1, 1, False),
        (3, 0, 1, False),
        (1, 1, 1, False),
        (1, 1, 3, False),
        (5, 5, 3, False),
    ],
)
def test_a_serving_cluster_cannot_shrink_to_one_instance(had, ready, wants, is_refused):
    facts = replace(GOOD, live=instances(had, ready))
    found = problems(facts, Settings(), list(instances(wants).values()), "k")
    assert [f"postgres.nodes back to {had}" in one.remedy for one in found] == [True] * is_refused


def copy_role(namespace):
    return {"kind": "Role", "metadata": {"name": "kube-flask.db-shop", "namespace": namespace}}


@pytest.mark.parametrize(
    "sign", [{"absent": [Key("Namespace", "web")]}, {"denied": {("get", "Role", "web")}}]
)
@pytest.mark.parametrize("is_installed", [True, False])
def test_a_deleted_application_namespace_blocks_only_the_first_installation(sign, is_installed):
    wanted = [*WANTED, copy_role("web"), copy_role("other")]
    facts = replace(GOOD, live=by_key(WANTED) if is_installed else {}, **sign)
    [found] = problems(facts, Settings(), wanted, "k")
    assert found.is_note is is_installed
    left_out = by_key(wanted).keys() - by_key(applicable(facts, Settings(), wanted)).keys()
    assert [one.namespace for one in left_out] == ["web"] * is_installed


@pytest.mark.parametrize(
    ("kind", "name", "files", "is_refused"),
    [
        ("ConfigMap", "ha", ["my.yaml"], True),
        ("StatefulSet", "postgres", ["my.yaml"], True),
        ("ConfigMap", "ha", [], False),
        ("ConfigMap", "other", ["my.yaml"], False),
    ],
)
def test_only_an_existing_installation_refuses_an_empty_settings_file(kind, name, files, is_refused):
    facts = replace(GOOD, live={Key(kind, name, "kube-flask"): {}})
    assert [one.is_note for one in empty_settings(facts, Settings(), files)] == [False] * is_refused


@pytest.mark.parametrize(
    ("live", "first"), [({}, "k create namespace"), (by_key(WANTED), "k -n kube-flask create")]
)
def test_a_missing_pull_secret_gets_its_commands(live, first):
    settings = load(sets=["images.registry=corp.example/db", "images.pull_secret=login"])
    facts = replace(GOOD, live=live, absent=[Key("Secret", "login", "kube-flask")])
    [found] = problems(facts, settings, WANTED, "k")
    assert found.command.startswith(first)
    assert "secret docker-registry login --docker-server=corp.example " in found.command


@pytest.mark.parametrize(
    ("one", "pods", "is_eligible"),
    [
        (node(key="db", effect="NoSchedule"), {}, False),
        (node(key="db", effect="PreferNoSchedule"), {}, True),
        (node(key="db", effect="NoSchedule"), {"tolerations": [{"operator": "Exists"}]}, True),
        (
            node(key="db", value="a", effect="NoSchedule"),
            {"tolerations": [{"key": "db", "value": "a"}]},
            True,
        ),
        (
            node(key="db", value="a", effect="NoSchedule"),
            {"tolerations": [{"key": "db", "value": "b"}]},
            False,
        ),
        (node({"pool": "db"}), {"node_selector": {"pool": "db"}}, True),
        (node({"pool": "web"}), {"node_selector": {"pool": "db"}}, False),
    ],
)
def test_eligible_nodes(one, pods, is_eligible):
    assert bool(eligible_nodes([one], Pods(**pods))) is is_eligible


def test_rights_are_requested_by_the_resources_name():
    asked = [_review("get", one)["spec"]["resourceAttributes"] for one in WANTED]
    assert {(one["group"], one["resource"]) for one in asked} >= {
        ("", "namespaces"),
        ("apps", "statefulsets"),
        ("scheduling.k8s.io", "priorityclasses"),
        ("networking.k8s.io", "networkpolicies"),
        ("admissionregistration.k8s.io", "validatingadmissionpolicybindings"),
    }


@pytest.mark.parametrize(("key", "count"), [(POSTGRES, 1), (Key("Namespace", "kube-flask", ""), 0)])
def test_an_installation_of_helm_is_refused_but_not_its_namespace(key, count):
    live = by_key(deepcopy(WANTED))
    live[key]["metadata"]["annotations"]["meta.helm.sh/release-name"] = "db"
    found = problems(replace(GOOD, live=live), Settings(), WANTED, "kubectl")
    assert [one.what for one in found] == ["the Helm release db manages this installation"] * count


@pytest.mark.parametrize(
    ("sets", "is_noted"),
    [
        (["backup.kind=volume"], True),
        (["backup.kind=volume", "storage.class_name=kept"], True),
        (["backup.kind=volume", "storage.class_name=deleted"], False),
        (["backup.kind=volume", "backup.test_every_d=0"], False),
        (["backup.kind=none"], False),
    ],
)
def test_a_class_that_keeps_the_volumes_of_restore_tests_is_noted(sets, is_noted):
    classes = [storage_class("kept", "true") | {"reclaimPolicy": "Retain"}, storage_class("deleted")]
    found = problems(replace(GOOD, classes=classes), load(sets=sets), WANTED, "kubectl")
    assert [one.is_note and "leaves one of 10Gi behind" in one.what for one in found] == [True] * is_noted


def test_an_existing_stateful_set_without_volumes_is_no_problem():
    exporter = deepcopy(by_key(WANTED)[POSTGRES])
    exporter["metadata"]["name"] = "exporter"
    del exporter["spec"]["volumeClaimTemplates"]
    wanted = [*WANTED, exporter]
    assert problems(replace(GOOD, live=by_key(wanted)), Settings(), wanted, "kubectl") == []
