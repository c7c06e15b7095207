"""The status commands name a deleted object, and the next apply brings it back."""

import subprocess
import sys

import pytest

from chaos.deadlines import DEADLINES
from chaos.targets.kind import KindTarget
from cluster.deploy import APPLY
from cluster.manifests import folder
from cluster.settings import Settings
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, status
from e2e.support.waiting import eventually


@pytest.mark.full
@pytest.mark.parametrize(
    ("secret", "others"),
    [("kube-flask-tls", ["Service/pgpool-ro", "ConfigMap/ha"]), ("kube-flask-tls-copy", [])],
)
def test_deleted_objects_are_named_and_come_back(
    target: KindTarget, settings: Settings, kubectl: Kubectl, secret: str, others: list[str]
) -> None:
    instance, before = primary(target).name, kubectl.get("secret", secret)["data"]
    deleted = [f"Secret/{secret}", *others]

    def named() -> list[str]:
        warnings = status(kubectl, instance)["warnings"]
        return [one for one in deleted if any(f"the {one.replace('/', ' ')} " in text for text in warnings)]

    def finished_jobs() -> int:
        jobs = [
            one
            for one in kubectl.get(f"--filename={folder(settings)}", "--ignore-not-found")
            if one["kind"] == "Job"
        ]
        return sum(job["status"].get("succeeded", 0) for job in jobs)

    jobs = finished_jobs()
    try:
        kubectl("delete", *deleted)
        eventually(named, lambda seen: seen == deleted, within=DEADLINES.service)
        eventually(finished_jobs, lambda seen: seen == jobs - 1, within=DEADLINES.service)
    finally:
        kubectl(*APPLY[settings.preset], f"--filename={folder(settings)}")
    eventually(finished_jobs, lambda seen: seen == jobs, within=DEADLINES.healthy)
    assert named() == []
    assert kubectl.get("secret", secret)["data"] == before


@pytest.mark.full
@pytest.mark.only_on("kind")
def test_kube_flask_status_names_deleted_objects_of_any_kind(
    target: KindTarget, settings: Settings, kubectl: Kubectl
) -> None:
    deleted = [
        *("StatefulSet/postgres", "PodDisruptionBudget/pgpool", "CronJob/certificates", "Service/pgpool-ro"),
        *("RoleBinding/create-secret", f"ValidatingAdmissionPolicyBinding/{settings.namespace}-primary-last"),
    ]
    cluster = (f"--kubeconfig={settings.kubeconfig}", f"--context={settings.context}")
    command = [sys.executable, "-m", "cluster", "status", *cluster, f"--namespace={settings.namespace}"]

    def run() -> subprocess.CompletedProcess[str]:
        return subprocess.run(command, cwd=settings.root, capture_output=True, text=True, check=False)

    try:
        kubectl("delete", *deleted, "--cascade=orphan")
        done, why = run(), status(kubectl, primary(target).name)["why"]
    finally:
        kubectl(*APPLY[settings.preset], f"--filename={folder(settings)}")
    missing = done.stdout.partition("problem: missing: ")[2].partition("\n")[0]
    assert (done.returncode, set(missing.split(", "))) == (1, {one.replace("/", " ") for one in deleted}), (
        done
    )
    assert any("the Service pgpool-ro is missing" in text for text in why)
    assert any("the StatefulSet postgres is missing" in text for text in why)
    eventually(run, lambda done: done.returncode == 0, within=DEADLINES.healthy)
