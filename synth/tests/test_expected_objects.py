"""The status commands name every object of the manifests that is deleted or has no ready pod."""

import json
import re

import pytest

from ha.commands.missing_objects import READABLE
from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.installation import inventory
from kube_flask.installation.installation import Installation, select
from kube_flask.synth.settings.load import load
from synth.tests.platform import Platform, synthesized

EVERYTHING = [
    *(
        "name=shop",
        "backup.kind=volume",
        "postgres.readers=1",
        "network.policies=all",
        "databases.blog=",
        "roles.blog.namespaces=web",
        "network.monitoring=prometheus",
    ),
    *(f"monitoring.{name}=true" for name in ("exporter", "alerts", "dashboard", "pod_monitor")),
]
LITTLE = ["cluster_scoped=false", "todo.enabled=false", "postgres.readers=0", "tls.secret=own"]
OWN_SECRETS = [
    *("secret=mine", "tls.secret=certificate", "images.pull_secret=pull"),
    *(
        "backup.kind=gcs",
        "backup.bucket=acme",
        "backup.passphrase_secret=passphrase",
        "backup.credentials=keys",
    ),
]
WORKLOADS = ("StatefulSet", "Deployment")


@pytest.fixture(
    scope="module",
    params=[
        None,
        *(pytest.param(sets, marks=pytest.mark.full) for sets in (EVERYTHING, LITTLE, OWN_SECRETS)),
    ],
)
def applied(request, release, tmp_path_factory):
    if request.param is None:
        return release
    return Platform.written(load(sets=request.param), tmp_path_factory.mktemp("objects") / "out")


def title(doc):
    return f"{doc['kind']} {doc['metadata']['name']}"


def pod_of(workload, phase):
    name, is_deployment = workload["metadata"]["name"], workload["kind"] == "Deployment"
    owner = (
        {"kind": "ReplicaSet", "name": f"{name}-5d4f"}
        if is_deployment
        else {"kind": "StatefulSet", "name": name}
    )
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": workload["spec"]["template"]["metadata"] | {"name": name, "ownerReferences": [owner]},
        "status": {"phase": phase, "conditions": [{"type": "Ready", "status": "True"}]},
    }


def secrets_of(platform):
    """Return the Secrets that the pods use and the Jobs create. This does not share synth's way of finding them."""
    text = json.dumps(platform.docs, sort_keys=True)
    used = re.findall(
        r'"(?:secret|secretKeyRef|secretRef|imagePullSecrets)": .*?"(?:name|secretName)": "(.+?)"', text
    )
    script = platform.one("ConfigMap", platform.settings.named("create-secret"))["data"]
    return {*used, *json.loads(script["logins.json"]), *re.findall(r'"--(?:secret|copy)=(.+?)"', text)}


def status(platform, *, deleted=None, down=None, errors=None, phase="Running"):
    """Return the problems of a cluster with these manifests. `errors` has kubectl's error for a resource."""
    secrets = [{"kind": "Secret", "metadata": {"name": name}} for name in secrets_of(platform)]
    docs = [doc for doc in (*platform.docs, *secrets) if doc != deleted]
    running = [doc for doc in docs if doc["kind"] in WORKLOADS and doc["spec"].get("replicas", 1)]

    class Cluster(Kubectl):
        def run(self, verb, resource, *words, **_):
            kind = resource.partition(".")[0]
            if kind in (errors or {}):
                raise KubectlError(words, "failed", 1, stderr=errors[kind])
            if "--no-headers" in words:
                return "\n".join(
                    f"{doc['metadata']['name']} Opaque" for doc in docs if doc["kind"] == "Secret"
                )
            if "," in resource:
                by_kind = {each.partition(".")[0]: each for each in resource.split(",")}
                for refused in by_kind.keys() & (errors or {}).keys():
                    raise KubectlError(words, "failed", 1, stderr=errors[refused])
                ours = [doc for doc in docs if doc["kind"].lower() in by_kind]
                return "\n".join(f"{by_kind[doc['kind'].lower()]}/{doc['metadata']['name']}" for doc in ours)
            found = [doc for doc in docs if doc["kind"].lower() == kind and doc["metadata"]["name"] in words]
            return "\n".join(f"{resource}/{doc['metadata']['name']}" for doc in found)

    ours = Installation((), platform.settings.namespace, "", platform.settings.name)
    config = next((doc for doc in docs if title(doc) == f"ConfigMap {ours.named('ha')}"), None)
    live = [doc for doc in docs if doc["kind"] in ("Service", *WORKLOADS)]
    live += [pod_of(doc, phase) for doc in running if doc is not down]
    return inventory.check(ours, Cluster(), config, live)


def test_a_complete_installation_has_no_problem(applied):
    assert status(applied) == []


def test_every_deleted_object_is_named(applied):
    # The Roles for copies have one name in several namespaces. `ha status` reports a copy that it cannot write.
    for doc in (one for one in applied.docs if "secret-copies" not in one["metadata"]["labels"].values()):
        first = status(applied, deleted=doc)[0]
        assert first.what.partition(",")[0] == f"missing: {title(doc)}"
        assert first.is_note is (doc["kind"] == "Job")


def test_every_deleted_secret_is_named_with_a_remedy(applied):
    assert applied.settings.secret in secrets_of(applied)
    for name in secrets_of(applied):
        [problem] = status(applied, deleted={"kind": "Secret", "metadata": {"name": name}})
        assert (problem.what, problem.is_note) == (f"missing: Secret {name}", False)
        is_generated = name == applied.settings.secret or bool(re.search(r"db-|-backup$|^passphrase$", name))
        assert ("kube-flask restore --secrets" in problem.command) is is_generated


def test_a_secret_is_restored_from_pods_only_if_one_has_started(applied):
    secret = {"kind": "Secret", "metadata": {"name": applied.settings.secret}}
    poolers = applied.one("Deployment", applied.settings.named("pgpool"))
    assert "kube-flask restore --secrets" in status(applied, deleted=secret, down=poolers)[0].command
    first = status(applied, deleted=secret, phase="Pending")[0]
    assert (first.what, first.command) == (f"missing: {title(secret)}", "")


def test_ha_status_can_check_every_secret_but_may_read_neither_the_ca_nor_the_pull_secret(applied):
    named = applied.settings.named
    expected = json.loads(applied.one("ConfigMap", named("ha"))["data"]["objects.json"])
    checked = {name for kind in READABLE for name in expected["secrets"].get(kind, ())}
    assert checked == secrets_of(applied) - {*expected["marked_secrets"], "pull"}
    rules = applied.one("Role", named("postgres"))["rules"]
    assert checked == {
        name for one in rules if one["resources"] == ["secrets"] for name in one["resourceNames"]
    }


def test_every_workload_and_service_without_a_ready_pod_is_named(applied):
    running = [doc for doc in applied.docs if doc["kind"] in WORKLOADS and doc["spec"].get("replicas", 1)]
    for doc in running:
        labels = doc["spec"]["template"]["metadata"]["labels"].items()
        services = [one for one in applied.of_kind("Service") if one["spec"]["selector"].items() <= labels]
        [problem] = status(applied, down=doc)
        assert set(problem.what.removeprefix("no ready pod: ").split(", ")) == set(
            map(title, [doc, *services])
        )
        assert not problem.is_note


def test_only_a_refusal_by_rbac_is_no_problem(release):
    [note] = status(release, errors={"namespace": "Error from server (Forbidden): namespaces"})
    assert (note.what, note.is_note) == ("not checked, for lack of permission: Namespace", True)
    [problem] = status(
        release, errors={"cronjob": 'error: the server doesn\'t have a resource type "cronjob"'}
    )
    assert problem.what == "missing: CronJob certificates, CronJob restore-test"
    with pytest.raises(KubectlError):
        status(release, errors={"role": "Unable to connect to the server"})


def test_an_installation_is_found_without_its_stateful_set(applied):
    settings = applied.settings
    assert select(applied.of_kind("ConfigMap"), "here", None) == (settings.namespace, settings.name)


def test_ha_status_expects_and_may_read_every_service_and_config_map(applied):
    named = applied.settings.named
    expected = json.loads(applied.one("ConfigMap", named("ha"))["data"]["objects.json"])
    rules = applied.one("Role", named("postgres"))["rules"]
    for kind, names in (
        ("Service", expected["services"] + expected["services_of_deployments"]),
        ("ConfigMap", expected["config_maps"]),
        ("StatefulSet", expected["stateful_sets"]),
        ("Deployment", expected["deployments"]),
    ):
        present = {doc["metadata"]["name"] for doc in applied.of_kind(kind)}
        assert set(names) <= present if kind in WORKLOADS else set(names) == present
        resources = [f"{kind.lower()}s"]
        assert set(names) <= {
            name for one in rules if one["resources"] == resources for name in one["resourceNames"]
        }


def test_each_certificate_secret_has_a_job_that_the_issuer_may_change(release):
    jobs = [pod for pod in release.pods if pod.name == "certificates"]
    owners = [word for job in jobs for word in job.container["command"] if word.startswith("--owner=")]
    assert owners == ["--owner=kube-flask-tls", "--owner=kube-flask-tls-copy"]
    role = release.one("Role", "certificates")
    [rule] = [one for one in role["rules"] if one["resources"] == ["jobs"]]
    assert rule["resourceNames"] == [job.owner["metadata"]["name"] for job in jobs]
    assert release.docs.index(role) < release.docs.index(jobs[0].owner)


@pytest.mark.full
def test_a_twin_role_is_healthy_before_its_first_rotation():
    platform = synthesized("databases.shop=", "roles.shop_2.twin_of=shop")
    expected = json.loads(platform.one("ConfigMap", "ha")["data"]["objects.json"])["secrets"]
    assert "db-shop-current" in json.dumps(platform.one("Role", "postgres")["rules"])
    assert expected["role"] == ["db-shop", "db-shop-2"]
    assert "other" not in expected
