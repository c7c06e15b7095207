"""What `kube-flask uninstall` deletes of the generated manifests, in which order, and what it leaves alone."""

import copy
import json
from pathlib import Path
from unittest.mock import Mock

import pytest
import yaml

from kube_flask.__main__ import main
from kube_flask.base.kubectl import Kubectl
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.commands.deploy.objects import by_key
from kube_flask.commands.uninstall import command
from kube_flask.commands.uninstall.plan import plan
from kube_flask.installation import choice
from kube_flask.installation.command_line import Invocation
from kube_flask.installation.installation import Installation, select

OURS = Installation(("kubectl",), "kube-flask", "test")
GUARD = "kube-flask-keeps-data"


def labelled(kind, name, namespace="kube-flask", part_of="kube-flask", component="postgres"):
    labels = {"app.kubernetes.io/part-of": part_of, "app.kubernetes.io/name": component}
    return {
        "apiVersion": "v1",
        "kind": kind,
        "metadata": {"name": name, "namespace": namespace, "labels": labels},
    }


DATA = [labelled("PersistentVolumeClaim", "data-postgres-0"), labelled("Secret", "kube-flask")]


@pytest.fixture(scope="module")
def manifests():
    files = sorted((Path(__file__).parents[4] / "dist").glob("*.yaml"))
    documents = [one for file in files for one in yaml.load_all(file.read_text(), yaml.CSafeLoader) if one]
    return [one for one in documents if one["kind"] != "Namespace"]


def test_every_generated_object_goes_except_the_guard(manifests):
    found = plan(OURS, [*manifests, *DATA])
    assert by_key([*found.without_data, *found.guard]).keys() == by_key(manifests).keys()
    assert [one["metadata"]["name"] for one in found.guard] == [GUARD] * 3
    assert [*found.volumes, *found.secrets] == DATA
    kinds = [one["kind"] for one in found.others]
    assert "Role" not in kinds[kinds.index("ValidatingAdmissionPolicy") :]
    assert found.others[-1]["metadata"]["name"] == "ha"


def test_the_policies_of_a_removed_setting_go(manifests):
    policies = [one for one in manifests if one["metadata"]["name"] == "kube-flask-storage"]
    removed = json.loads(
        json.dumps(policies).replace("kube-flask-storage", "kube-flask-postgres-volume-growth")
    )
    assert len(removed) == 2
    assert by_key(removed).keys() <= by_key(plan(OURS, [*manifests, *removed]).others).keys()


def test_nothing_of_another_installation_or_of_the_user_goes(manifests):
    # The names of this namespace's cluster-wide objects begin like ours, and their labels are the same.
    others = copy.deepcopy([one for one in manifests if "namespace" not in one["metadata"]])
    for one in others:
        one["metadata"]["name"] = one["metadata"]["name"].replace("kube-flask", "kube-flask-staging")
        if "matchResources" in one.get("spec", {}):
            one["spec"]["matchResources"]["namespaceSelector"]["matchLabels"] = {
                "kubernetes.io/metadata.name": "kube-flask-staging"
            }
    others += [
        labelled("PersistentVolumeClaim", "data-shop-postgres-0", part_of="shop-kube-flask"),
        labelled("Role", "kube-flask-staging.db-web", component="secret-copies"),
        labelled("Service", "exposed-by-the-user"),
    ]
    assert plan(OURS, [*manifests, *others]) == plan(OURS, manifests)


def test_the_role_for_a_secrets_copy_goes_in_any_namespace():
    role = labelled("Role", "kube-flask.db-web", "web", component="secret-copies")
    assert plan(OURS, [role]).others == [role]


def test_the_only_pod_that_goes_by_itself_is_that_of_helm_test():
    of_test = labelled("Pod", "helm-test")
    of_test["metadata"]["annotations"] = {"helm.sh/hook": "test"}
    assert plan(OURS, [of_test, labelled("Pod", "postgres-0")]).without_data == [of_test]


def test_the_config_map_that_marks_a_secret_shares_its_fate():
    marker = labelled("ConfigMap", "kube-flask-tls")
    marker["metadata"]["ownerReferences"] = [{"kind": "Secret"}]
    assert (plan(OURS, [marker]).secrets, plan(OURS, [marker]).others) == ([marker], [])


def test_kept_volumes_count_as_an_installation_so_that_no_other_is_the_only_one():
    items = [
        labelled("PersistentVolumeClaim", "data-postgres-0", "staging"),
        labelled("StatefulSet", "postgres"),
    ]
    assert select(items[:1], "here", None) == ("staging", "")
    with pytest.raises(StepFailed, match="choose an installation"):
        select(items, "here", None)


@pytest.fixture
def uninstall(manifests, monkeypatch, tmp_path):
    """Run the command on a list of objects. Return its exit code, its changes, and the deleted kinds and names."""

    def run(*options, answers=(), live=None, left=""):
        changes, deleted = [], []

        def kubectl(self, *words, stdin="", timeout_s=None):
            if words[0] == "get" and "--output=name" in words:
                return f"serviceaccount/default {left}"
            if words[:2] == ("get", "namespace"):
                return json.dumps({"metadata": {"labels": {"app.kubernetes.io/managed-by": "kube-flask"}}})
            if words[0] == "get":
                kinds = words[1].split(",")
                return json.dumps(
                    {"items": [one for one in (*(live or manifests), *DATA) if one["kind"] in kinds]}
                )
            changes.append(" ".join(words))
            if words[0] == "delete" and stdin:
                deleted.extend((one["kind"], one["metadata"]["name"]) for one in json.loads(stdin)["items"])
            return ""

        monkeypatch.setattr(Kubectl, "run", kubectl)
        monkeypatch.setattr(
            choice, "invocation", Mock(return_value=Invocation(OURS, Shell(tmp_path / "log")))
        )
        ask = Mock(side_effect=[*answers, ""])
        monkeypatch.setattr("kube_flask.base.prompt.ask", ask)
        monkeypatch.setattr(command, "ask", ask)
        return main(["uninstall", *options]), changes, deleted

    return run


@pytest.mark.parametrize(
    ("options", "answers"),
    [((), ()), ((), ["yes"]), (["--delete-data"], ["kube-flask"]), (["--delete-data"], ["kube-flask"] * 2)],
)
def test_nothing_changes_without_every_confirmation(uninstall, options, answers):
    assert uninstall(*options, answers=answers) == (1, [], [])


def test_the_data_and_its_guard_stay_by_default(uninstall):
    code, changes, deleted = uninstall(answers=["kube-flask"])
    assert (code, changes[0]) == (0, "annotate namespace kube-flask kube-flask/volumes-")
    assert not [one for one in deleted if one[0] in ("PersistentVolumeClaim", "Secret") or one[1] == GUARD]
    assert not [one for one in changes if one.startswith(("patch", "delete namespace"))]
    assert deleted.index(("StatefulSet", "postgres")) < deleted.index(("StatefulSet", "backup"))


def test_a_guard_that_was_patched_or_deleted_is_restored_first(uninstall, manifests):
    patched = [{**one, "metadata": {**one["metadata"], "finalizers": []}} for one in manifests]
    assert '"finalizers": ["kube-flask/keeps-data"]' in uninstall("--yes", live=patched)[1][1]
    without = [one for one in manifests if one["metadata"]["name"] != GUARD]
    assert uninstall("--yes", live=without)[1][1].startswith("apply --server-side")


@pytest.mark.parametrize("left", ["", "deployment.apps/shop"])
def test_the_namespace_goes_with_the_data_only_if_it_is_empty(uninstall, left):
    code, changes, deleted = uninstall("--delete-data", answers=["kube-flask", "delete data"], left=left)
    assert (code, deleted[-1]) == (0, ("PersistentVolumeClaim", "data-postgres-0"))
    assert ("ValidatingWebhookConfiguration", GUARD) in deleted
    assert ("delete namespace kube-flask" in changes) == (not left)


def test_a_helm_release_is_refused(uninstall, manifests):
    released = copy.deepcopy(manifests)
    for one in released:
        one["metadata"].setdefault("annotations", {})["meta.helm.sh/release-name"] = "db"
    assert uninstall("--yes", live=released) == (1, [], [])
