"""The status names the objects that the manifests no longer have, and no others."""

import json

import pytest

from kube_flask.base.kubectl import Kubectl
from kube_flask.installation.installation import Installation
from kube_flask.installation.unused_objects import check, notes

OURS = Installation(("kubectl", "--context=a"), "db", "a")
FILES = {
    "inventory.json": [{"kind": "Service", "name": "pgpool"}, {"kind": "Role", "name": "db.db-shop"}],
    "databases.json": {"roles": {"shop": {"secret": "db-shop", "namespaces": ["web"], "secret_name": "old"}}},
}
MOVING, WITH_TODO = {"ha.json": {"move": {}}}, {"objects.json": {"services_of_deployments": ["todo"]}}


def live(kind, name, component="pgpool", namespace="db"):
    annotations = {} if component == "secret-copies" else {"kube-flask/platform": "x"}
    labels = {"app.kubernetes.io/name": component, "app.kubernetes.io/managed-by": "kube-flask"}
    metadata = {"name": name, "namespace": namespace, "labels": labels, "annotations": annotations}
    return {"kind": kind, "metadata": metadata}


EXPOSED = live("Service", "mine")
del EXPOSED["metadata"]["annotations"]


@pytest.mark.parametrize(
    ("one", "more", "deleted"),
    [
        (live("Service", "pgpool"), {}, ""),
        (live("Service", "extra"), {}, "db delete service/extra"),
        (live("Service", "extra"), MOVING, ""),
        (EXPOSED, {}, ""),
        (live("Deployment", "todo", "todo"), {}, "db delete deployment/todo"),
        (live("Deployment", "todo", "todo"), WITH_TODO, ""),
        (live("NetworkPolicy", "a", "todo"), WITH_TODO, "db delete networkpolicy/a"),
        (live("Role", "db.db-shop", "secret-copies"), {}, ""),
        (live("Role", "db.db-shop", "secret-copies", "web"), {}, ""),
        (live("RoleBinding", "db.old", "secret-copies", "web"), {}, ""),
        (live("Role", "db.db-shop", "secret-copies", "api"), {}, "api delete role/db.db-shop"),
        (live("Role", "db.db-hr", "secret-copies", "web"), {}, "web delete role/db.db-hr"),
        (live("Role", "db2.db-hr", "secret-copies", "web"), {}, ""),
    ],
)
def test_only_our_unused_objects_are_named(one, more, deleted):
    found = notes(OURS, FILES | more, [one])
    assert [(note.command, note.is_note) for note in found] == [
        (f"kubectl --context=a -n {deleted}", True)
    ] * bool(deleted)


def test_the_forwarders_have_a_command_of_their_own():
    found = notes(OURS, FILES, [live("Deployment", "move-forwarder", "move-forwarder"), live("Service", "a")])
    assert ["pgpool.extra_service" in note.remedy for note in found] == [False, True]


@pytest.mark.parametrize(("files", "count"), [(FILES, 2), ({"ha.json": {}}, 0)])
def test_what_the_user_may_list_is_checked_if_there_is_an_inventory(files, count, tmp_path):
    data = {name: json.dumps(one) for name, one in files.items()}
    (tmp_path / "some").write_text(json.dumps({"items": [live("Role", "db.db-hr", "secret-copies", "web")]}))
    script = f"cat {tmp_path}/some; echo 'Error from server (Forbidden): rolebindings' >&2; exit 1"
    kubectl = Kubectl(program=("sh", "-c", script, "kubectl"))
    assert len(check(OURS, kubectl, {"data": data}, [live("Service", "extra")])) == count


def test_other_kinds_and_objects_of_other_tools_are_not_named():
    foreign = live("Service", "extra")
    foreign["metadata"]["labels"]["app.kubernetes.io/managed-by"] = "other"
    kubectl = Kubectl(program=("sh", "-c", """echo '{"items": []}'""", "kubectl"))
    config = {"data": {"inventory.json": "[]"}}
    assert check(OURS, kubectl, config, [foreign, live("Pod", "a"), live("Job", "a")]) == []
