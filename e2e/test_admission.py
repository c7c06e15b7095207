"""Policies admit the default pods, and `deploy`, `status` and `helm test` name a pod that is refused."""

import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from e2e.support import helm
from e2e.support.helm import Release
from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import OtherDeployment, uninstall
from e2e.support.pod_policy import BASELINE, create, enforced, refusal
from e2e.support.waiting import eventually
from kube_flask.base.kubectl import Kubectl as PlainKubectl
from kube_flask.base.manifests import documents
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.commands.deploy import admission, objects
from kube_flask.commands.deploy.tests.test_trusted_ca import LEAF, STRANGER
from kube_flask.installation import service_proxy

pytestmark = [pytest.mark.full, pytest.mark.deploy, pytest.mark.only_on("kind")]

EVERY_WORKLOAD = "todo.enabled=true", "backup.kind=volume", "postgres.readers=1", "monitoring.exporter=true"
TEAM = {"the label team is required": "'team' in object.metadata.?labels.orValue({})"}
OWNED = {"bare pods are refused": "has(object.metadata.ownerReferences)"}


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Override the health check: these tests use only namespaces of their own."""


@pytest.fixture
def shop(request: pytest.FixtureRequest, settings: Settings, tmp_path: Path) -> Iterator[OtherDeployment]:
    """Yield a deployment that is not installed, in a namespace that exists."""
    namespace = f"admission-{request.node.name.split('_')[1]}"
    own = replace(settings, namespace=namespace)
    made = OtherDeployment(own, Kubectl(own), tmp_path, namespace)
    made("create", "namespace", namespace)
    try:
        eventually(lambda: made("get", "serviceaccount/default"), bool, within=30)
        yield made
    finally:
        uninstall(made.kubectl, namespace)


def said(done: subprocess.CompletedProcess[str], code: int) -> str:
    assert done.returncode == code, done.stdout + done.stderr
    return " ".join((done.stdout + done.stderr).split())


def with_context(**context: object) -> dict[str, object]:
    return {"containers": [{"name": "main", "image": "none", "securityContext": context}]}


VIOLATIONS = {
    "disallow-capabilities": with_context(capabilities={"add": ["NET_ADMIN"]}),
    "disallow-host-namespaces": {"hostIPC": True},
    "disallow-host-path": {"volumes": [{"name": "a", "hostPath": {"path": "/tmp"}}]},
    "disallow-host-ports": {
        "containers": [{"name": "a", "image": "none", "ports": [{"containerPort": 1, "hostPort": 1}]}]
    },
    "disallow-privileged-containers": with_context(privileged=True),
    "disallow-proc-mount": with_context(procMount="Unmasked") | {"hostUsers": False},
    "disallow-selinux": with_context(seLinuxOptions={"type": "spc_t"}),
    "restrict-apparmor-profiles": {
        "annotations": {"container.apparmor.security.beta.kubernetes.io/main": "unconfined"}
    },
    "restrict-seccomp": with_context(seccompProfile={"type": "Unconfined"}),
    "restrict-sysctls": {
        "securityContext": {"sysctls": [{"name": "net.ipv4.tcp_keepalive_time", "value": "60"}]}
    },
}
"""A pod that breaks each rule. The API server itself refuses a host process outside the host's network."""


def test_restricted_profile_and_kyvernos_baseline_admit_every_pod(shop: OtherDeployment) -> None:
    shop.synth(*EVERY_WORKLOAD)
    here = {"namespace": shop.namespace}
    default = [{**one, "metadata": one["metadata"] | here} for one in documents(shop.settings.root / "dist")]
    with enforced(shop.kubectl, shop.namespace, BASELINE | OWNED):
        for rule, fields in VIOLATIONS.items():
            assert f"request: {rule}" in refusal(shop.kubectl, "bad", **fields)
        shop("label", "namespace", shop.namespace, "pod-security.kubernetes.io/enforce=restricted")
        eventually(lambda: refusal(shop.kubectl, "plain"), lambda why: "PodSecurity" in why, within=30)
        for manifests in (default, documents(shop.folder / shop.out)):
            applied = set(map(objects.key, manifests))
            assert admission.check(PlainKubectl(shop.kubectl.program), manifests, applied) == []


def test_deploy_applies_nothing_and_names_the_setting_that_helps(shop: OtherDeployment) -> None:
    with enforced(shop.kubectl, shop.namespace, TEAM):
        text = said(shop.deploy("postgres.pods.labels.team=shop"), 1)
        for words in ("refuses new pods of Deployment/pgpool:", "team is required", "set pods.labels"):
            assert words in text
        assert shop("get", "statefulsets,deployments,jobs,services", "--output=name") == ""
        labels = "postgres.pods.labels.team=shop", "pgpool.pods.labels.team=shop"
        assert "refuse" not in said(shop.deploy(*labels, options=["--dry-run"]), 0)


def test_quota_for_limits_is_answered_with_the_cpu_limit(shop: OtherDeployment) -> None:
    shop("create", "quota", "limits", "--hard=limits.cpu=100")
    eventually(lambda: refusal(shop.kubectl, "plain"), lambda why: "must specify" in why, within=30)
    assert "set resources.cpu_limit" in said(shop.deploy(options=["--dry-run"]), 1)
    limits = (f"{group}.resources.cpu_limit=2" for group in ("postgres", "pgpool"))
    assert "refuse" not in said(shop.deploy(*limits, options=["--dry-run"]), 0)


def test_unchecked_pods_do_not_stop_a_deploy(shop: OtherDeployment) -> None:
    absent = replace(shop, namespace=f"{shop.namespace}-absent")
    assert "not checked, because the namespace does not exist" in said(
        absent.deploy(options=["--dry-run"]), 0
    )
    rules = [{"apiGroups": [""], "resources": ["serviceaccounts"], "verbs": ["get"]}]
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "read"}}
    create(shop.kubectl, role | {"rules": rules})
    shop("create", "rolebinding", "read", "--role=read", "--user=reader")
    shop.synth()
    [note] = admission.check(
        PlainKubectl([*shop.kubectl.program, "--as=reader"]), documents(shop.folder / shop.out), ()
    )
    assert (note.is_note, "you may not create pods" in note.what) == (True, True)


def test_a_proxy_that_runs_on_no_node_does_not_count(shop: OtherDeployment) -> None:
    labels = {"app": "replaced"}
    pod = {"nodeSelector": labels, "containers": [{"name": "main", "image": "none"}]}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    daemon = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "antrea-agent"}}
    create(shop.kubectl, daemon | {"spec": spec})
    assert service_proxy.find(PlainKubectl(shop.kubectl.program)).name.startswith("kube-proxy")


def test_an_unrelated_ca_is_refused(shop: OtherDeployment) -> None:
    keys = f"--from-literal=ca.crt={STRANGER}", f"--from-literal=tls.crt={LEAF}"
    shop("create", "secret", "generic", "shop-tls", *keys)
    assert "no CA in ca.crt" in said(shop.deploy("tls.secret=shop-tls", "tls.mode=prefer"), 1)
    assert shop("get", "statefulsets", "--output=name") == ""
    text = said(shop.deploy(options=["--dry-run"]), 0)
    # This note needs the cluster's kube-proxy to be recognized.
    assert "node_local: true" in text


def test_helm_test_and_the_status_name_refused_pods(shop: OtherDeployment) -> None:
    release = Release(helm.program(shop.settings), shop, ["databases.shop="])
    names = "object.metadata.?labels[?'app.kubernetes.io/name'].orValue('')"
    rules = {"not on this list": f"!({names} in ['pgpool', 'postgres', 'create-secret'])"}
    workloads = "Deployment/pgpool", "StatefulSet/postgres", "Job/create-secret"
    try:
        with enforced(shop.kubectl, shop.namespace, rules):
            release("install", "db", release.chart())
            status = eventually(
                shop.status, lambda done: done.stdout.count("not on this list") == 3, within=DEADLINES.healthy
            )
            tested = said(release.run("test", "db", "--logs"), 1)
        for one in workloads:
            assert f"refuses the pods of {one}" in tested
            assert f"problem: {one.partition('/')[2]}" in said(status, 1)
        # The events of the refusals remain for an hour. The upgrade spares the wait for the controllers' next attempts.
        changed = (f"{group}.pods.labels.team=shop" for group in ("postgres", "pgpool"))
        release("upgrade", "db", release.chart(*changed), "--wait")
        assert release("test", "db", "--logs").count("PostgreSQL ") == 2
        release.assert_healthy()
        assert "no longer in the settings" not in shop.status().stdout
    finally:
        release.run("uninstall", "db")
