"""`deploy` deletes the objects that the settings no longer generate, and no others."""

import json

import pytest

from kube_flask.base.kubectl import Kubectl
from kube_flask.commands.deploy import objects
from kube_flask.commands.deploy.pruning import Plan, delete, plan
from kube_flask.synth.settings.load import load
from synth.tests.platform import synthesized

LABEL = "app.kubernetes.io/"
EVERYTHING = (
    *("todo.enabled=true", "postgres.readers=1", "storage.max_size=1Ti", "databases.shop="),
    *(f"monitoring.{one}=true" for one in ("exporter", "pod_monitor", "alerts", "dashboard")),
    *("roles.shop.namespaces=web", "roles.shop.secret_name=second", "pgpool.extra_service=extra"),
    "move.from=host=source user=postgres sslmode=prefer",
    *("move.secret=source", "move.databases={shop: shop}"),
    *("move.service_selector={app: source}", "move.keep_service=true"),
)
EXTRA = {"kube-flask/platform": "a/b", "kube-flask/extra-service": "db"}
NOTHING = "backup.kind=none", "network.policies=none", "tls.secret=own"


def live(kind, name, *, component="a", namespace="kube-flask", managers=("kubectl",), labels=None, **more):
    ours = {f"{LABEL}part-of": "kube-flask", f"{LABEL}managed-by": "kube-flask", f"{LABEL}name": component}
    metadata = {
        "name": name,
        "namespace": namespace,
        "labels": ours | (labels or {}),
        "annotations": {"kube-flask/platform": "a/b"},
        "managedFields": [{"manager": one} for one in managers],
    }
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": metadata | more, "spec": {}}


def todo(**more):
    return live("Service", "todo", **more)


def marked(annotation):
    return todo(annotations={"kube-flask/platform": "a/b", annotation: "a"})


def copy_role(name):
    return live("Role", name, component="secret-copies", namespace="web", annotations={})


@pytest.mark.parametrize(
    ("one", "is_listed", "sets", "is_deleted"),
    [
        (todo(), False, [], True),
        (todo(managers=["kubectl-client-side-apply", "cloud"]), False, [], True),
        (live("Service", "extra"), True, [], True),
        (copy_role("kube-flask.db-shop"), False, [], True),
        (live("ValidatingAdmissionPolicy", "kube-flask-backup-volume-growth", namespace=""), False, [], True),
        # The user's objects, and those that the agents and commands create.
        (live("Service", "extra"), False, [], False),
        (live("Service", "extra"), True, ["pgpool.extra_service=extra"], False),
        (todo(annotations={}), True, [], False),
        (todo(managers=["kubectl-expose"]), True, [], False),
        (todo(ownerReferences=[{"controller": True}]), True, [], False),
        (live("Job", "restore-test-0123456789"), False, [], False),
        (live("ConfigMap", "postgres-grow"), False, [], False),
        (live("Service", "db", annotations=EXTRA), False, [], True),
        (live("Service", "copy-of-db", annotations=EXTRA), False, [], False),
        (live("Service", "db", annotations=EXTRA), False, ["pgpool.extra_service=db"], False),
        # Those of other tools and installations.
        (marked("meta.helm.sh/release-name"), True, [], False),
        (marked("argocd.argoproj.io/tracking-id"), True, [], False),
        (todo(labels={"kustomize.toolkit.fluxcd.io/name": "a"}), True, [], False),
        (todo(managers=["kubectl", "argocd-controller"]), True, [], False),
        (todo(labels={f"{LABEL}part-of": "shop-kube-flask"}), True, [], False),
        (todo(namespace="other"), True, [], False),
        (copy_role("other.db-shop"), True, [], False),
        (live("ValidatingAdmissionPolicy", "other-backup-volume-growth", namespace=""), False, [], False),
        # What an administrator applies.
        (live("Role", "primary-last"), True, ["cluster_scoped=false"], False),
        (
            live("PriorityClass", "restore-test.kube-flask", namespace=""),
            True,
            ["cluster_scoped=false"],
            False,
        ),
        # The data and its guards.
        (live("PersistentVolumeClaim", "store-backup-0"), True, [], False),
        (live("Secret", "kube-flask-backup"), True, [], False),
        (live("Namespace", "kube-flask", namespace=""), True, [], False),
        (live("ValidatingAdmissionPolicy", "kube-flask-keeps-data", namespace=""), True, [], False),
        (live("ValidatingWebhookConfiguration", "kube-flask-keeps-data", namespace=""), True, [], False),
    ],
)
def test_only_our_own_objects_are_deleted(one, is_listed, sets, is_deleted):
    inventory = [{"kind": one["kind"], "name": one["metadata"]["name"]}] * is_listed
    settings = load(sets=sets)
    assert plan(settings, [], inventory, [one]).every == [one] * is_deleted
    assert plan(settings, [one], inventory, [one]).every == []


def test_what_old_pods_use_outlasts_the_rollout():
    headless = live("Service", "backup") | {"spec": {"clusterIP": "None"}}
    policy, role = live("NetworkPolicy", "kube-flask-move-forwarder"), copy_role("kube-flask.db-shop")
    found = [role, policy, headless, todo()]
    assert plan(load(), [], [], found) == Plan([todo(), policy], [headless, role])
    assert plan(load(), [live("NetworkPolicy", "a")], [], found) == Plan([todo()], [headless, policy, role])


@pytest.mark.parametrize(("sets", "count"), [([], 1), (["pgpool.extra_service=extra"], 0)])
def test_the_forwarders_clients_need_the_extra_service(sets, count):
    assert len(Plan([], [live("Deployment", "move-forwarder")]).warnings(load(sets=sets))) == count


def test_a_stateful_set_does_not_take_its_claims_along():
    spec = {
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
        "selector": {"matchLabels": {"a": "b"}},
    }
    lines = []
    delete(Kubectl(("true",), log=lines.append), [live("StatefulSet", "postgres-reader") | {"spec": spec}])
    assert [line.partition(" delete ")[2] for line in lines] == [
        "statefulset/postgres-reader --cascade=orphan --ignore-not-found",
        "pods --selector=a=b --ignore-not-found",
    ]


@pytest.mark.full
@pytest.mark.parametrize("name", ["", "shop"])
def test_every_optional_object_is_known_without_the_inventory(name):
    """A deploy whose rollout fails has already replaced the inventory."""
    before, after = (synthesized(f"name={name}", *sets) for sets in (EVERYTHING, NOTHING))
    applied = json.loads(json.dumps(before.docs))
    for one in applied:
        one["metadata"]["managedFields"] = [{"manager": "kubectl"}]
    deleted = objects.by_key(plan(after.settings, after.docs, [], applied).every)
    lost = objects.by_key(applied).keys() - objects.by_key(after.docs).keys()
    assert list(map(str, lost ^ deleted.keys())) == []
