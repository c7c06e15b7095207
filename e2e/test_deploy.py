"""`kubectl apply` and `kube-flask deploy` change only what differs, and all that they create becomes ready."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.support.command_line import kube_flask_deploy
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl, Refused
from e2e.support.platform import wait_healthy
from kube_flask.base.manifests import folder
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.kind.apply import APPLY

DIST = Path(__file__).parent.parent / "dist"
MERGED = {
    *("containers", "initContainers", "volumes", "volumeMounts", "env", "ports"),
    *("topologySpreadConstraints", "imagePullSecrets", "webhooks"),
}
"""Lists that Kubernetes merges item by item (x-kubernetes-list-type: map). Other lists are atomic."""

pytestmark = pytest.mark.no_faults


def test_the_api_server_accepts_dist(settings: Settings, kubectl: Kubectl) -> None:
    lines = kubectl(*APPLY[settings.preset], "--dry-run=server", f"--filename={DIST}").splitlines()
    assert {line.rsplit(" ", 1)[-1] for line in lines} == {"run)"}
    kinds = {line.split("/")[0].split(".")[0] for line in lines}
    assert kinds >= {"namespace", "statefulset", "deployment", "service", "poddisruptionbudget", "job"}


@pytest.mark.parametrize("name", ["configmap/ha", "statefulset/postgres"])
def test_the_installed_policies_deny_shrinking_to_one_instance(
    target: KindTarget, kubectl: Kubectl, name: str
) -> None:
    with pytest.raises(Refused, match="cannot shrink to one instance"):
        kubectl("label", name, "kube-flask/nodes=1", "--overwrite", "--dry-run=server")


def versions(kubectl: Kubectl, applied_from: Path) -> dict[str, tuple[Any, ...]]:
    """Return the identity and version of every applied object, every pod and the Secret."""
    applied = kubectl.get(f"--filename={applied_from}")
    return {
        _name(item): _version(item["kind"], item["metadata"])
        for item in [*applied, *kubectl.get("pods", NOT_JOB_PODS), kubectl.get("secret", "kube-flask")]
    }


def _version(kind: str, meta: dict[str, Any]) -> tuple[Any, ...]:
    # Prefer the generation, which changes only with the spec. The resource version also changes with the status.
    version = "" if kind in ("Pod", "Namespace") else meta.get("generation", meta["resourceVersion"])
    return (meta["uid"], version, meta.get("labels"), meta.get("annotations"))


def differences(ours: Any, live: Any, path: str = "") -> Iterator[str]:
    """Yield the differences between a manifest and its live object, which a GitOps tool would report as drift."""
    if isinstance(ours, dict) and isinstance(live, dict):
        for key, value in ours.items():
            yield from differences(value, live.get(key), f"{path}.{key}")
    elif isinstance(ours, list) and path.rpartition(".")[2] in MERGED and len(ours) == len(live):
        for mine, its in zip(ours, live, strict=True):
            yield from differences(mine, its, path)
    elif ours != live:
        yield f"{path}: {ours} is {live}"


def test_live_objects_match_the_manifests(target: KindTarget, settings: Settings, kubectl: Kubectl) -> None:
    files = sorted(folder(settings).glob("*.yaml"))
    ours = {_name(doc): doc for file in files for doc in yaml.safe_load_all(file.read_text())}
    live = {_name(item): item for item in kubectl.get(f"--filename={folder(settings)}")}
    assert ours.keys() == live.keys()
    assert [f"{name}{one}" for name in ours for one in differences(ours[name], live[name])] == []


def _name(item: dict[str, Any]) -> str:
    return f"{item['kind']}/{item['metadata']['name']}"


def test_applying_again_changes_nothing_and_keeps_the_secret(
    target: KindTarget, settings: Settings, kubectl: Kubectl
) -> None:
    before = versions(kubectl, folder(settings))
    for _ in range(2):
        kubectl(*APPLY[settings.preset], f"--filename={folder(settings)}")
    wait_healthy(target)
    assert versions(kubectl, folder(settings)) == before


@pytest.mark.only_on("kind")
def test_kube_flask_deploy_creates_a_missing_object_and_changes_nothing_else(
    settings: Settings, kubectl: Kubectl, tmp_path: Path
) -> None:
    missing, apply = "PodDisruptionBudget/todo", (*APPLY[settings.preset], f"--filename={folder(settings)}")
    # After another test's `kubectl patch`, the first apply takes the fields back, which changes the object's version.
    kubectl(*apply)
    before = versions(kubectl, folder(settings))
    kubectl("delete", missing)
    try:
        done = kube_flask_deploy(settings, tmp_path)
        assert done.returncode == 0, done.stdout + done.stderr
        after = versions(kubectl, tmp_path / "dist")
    finally:
        kubectl(*apply)
    assert {name for name in before | after if before.get(name) != after.get(name)} == {missing}
    for expected in (f"create: {missing}", "1 to create, 0 to change, no pod restarts", "Connect to pgpool"):
        assert expected in done.stdout


@pytest.mark.parametrize(
    ("workload", "name"), [("statefulset", "postgres"), ("deployment", "pgpool"), ("deployment", "todo")]
)
def test_all_desired_replicas_are_ready(target: KindTarget, workload: str, name: str) -> None:
    counts = target.access.kube.counts(workload, name)
    ready = [pod for pod in target.access.kube.pods(name) if pod.ready and not pod.ending]
    assert len(ready) == counts["wanted"] == counts["ready"]


def test_the_jobs_have_succeeded(kubectl: Kubectl) -> None:
    applied = [job for job in kubectl.get("jobs") if "'kind': 'CronJob'" not in str(job["metadata"])]
    succeeded = {job["metadata"]["name"]: job["status"].get("succeeded") for job in applied}
    assert len(succeeded) >= 3
    assert set(succeeded.values()) == {1}


@pytest.mark.only_on("kind")
def test_no_two_instances_share_a_node(target: KindTarget) -> None:
    nodes = [pod.node for pod in target.access.kube.pods("postgres")]
    assert len(set(nodes)) == len(target.facts().members)
