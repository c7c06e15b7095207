"""The status commands name a deleted object, and the next apply or `ha secrets` brings it back."""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial

import pytest

from e2e.clients.declared import Declared, declared
from e2e.clients.page import sections
from e2e.conftest import BUILD
from e2e.support.documented import ROOT
from e2e.support.kubectl import Kubectl
from e2e.support.platform import kube_flask_command, primary, status, wait_healthy
from e2e.support.waiting import eventually
from kube_flask.base.manifests import folder
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.kind.apply import APPLY

pytestmark = pytest.mark.status

GUARDED = ("kube-flask", "kube-flask-backup")
"""The Secrets that the Job never generates a second time."""
SECRETS = (*GUARDED, "db-shop")
APPLY_DIST = "kubectl apply --server-side -f dist"
JOB, INSTANCES, POOLERS = (
    f"--selector=app.kubernetes.io/name={name}" for name in ("create-secret", "postgres", "pgpool")
)
KUBELET_S = 100
"""The kubelet updates a pod's volumes within 90 s, and usually at once if the pod is annotated."""


def kube_flask_status(settings: Settings) -> subprocess.CompletedProcess[str]:
    command = kube_flask_command(settings, "status")
    return subprocess.run(command, cwd=settings.root, capture_output=True, text=True, check=False)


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
    try:
        kubectl("delete", *deleted, "--cascade=orphan")
        done, why = kube_flask_status(settings), status(kubectl, primary(target).name)["why"]
    finally:
        kubectl(*APPLY[settings.preset], f"--filename={folder(settings)}")
    missing = done.stdout.partition("problem: missing: ")[2].partition("\n")[0]
    assert (done.returncode, set(missing.split(", "))) == (1, {one.replace("/", " ") for one in deleted}), (
        done
    )
    assert any("the Service pgpool-ro is missing" in text for text in why)
    assert any("the StatefulSet postgres is missing" in text for text in why)
    eventually(
        lambda: kube_flask_status(settings), lambda done: done.returncode == 0, within=DEADLINES.healthy
    )


@pytest.fixture
def shop(target: KindTarget, kubectl: Kubectl, settings: Settings) -> Iterator[Declared]:
    """Declare a database. Afterwards, put back any Secret that a failed test has left deleted."""
    commands = [f"{sys.executable} -m kube_flask synth --settings my.yaml", APPLY_DIST]
    with declared(target, kubectl, settings, {"databases": {"shop": {}}}, commands) as found:
        saved = kubectl.get("secret", *SECRETS)
        yield found
        for secret in saved:
            name, file = secret["metadata"]["name"], BUILD / "declared" / "secret.json"
            if not kubectl("get", "secret", name, "--ignore-not-found", "--output=name"):
                metadata = {"name": name, "labels": secret["metadata"].get("labels", {})}
                file.write_text(json.dumps(secret | {"metadata": metadata}))
                kubectl("create", f"--filename={file}")
                file.unlink()


def exported_roles(kubectl: Kubectl, pooler: str) -> list[str]:
    return list(json.loads(kubectl("exec", pooler, "--", "ha", "secrets", "export"))["logins"])


def wait_for_volumes(kubectl: Kubectl, condition: str) -> None:
    """Wait until a shell condition holds in every instance's pod."""
    for pod in kubectl("get", "pods", INSTANCES, "--output=name").split():

        def check(pod: str = pod) -> str:
            kubectl("annotate", pod, "--overwrite", f"e2e/volumes={time.time()}")
            return kubectl("exec", pod, "--container=postgres", "--", "sh", "-c", f"{condition} && echo yes")

        eventually(check, bool, within=KUBELET_S)


@pytest.mark.full
@pytest.mark.only_on("kind")
def test_deleted_secrets_are_named_not_generated_again_and_restored_as_the_manual_says(
    shop: Declared, target: KindTarget, settings: Settings, kubectl: Kubectl
) -> None:
    def values() -> list[dict[str, str]]:
        return [one["data"] for one in kubectl.get("secret", *SECRETS)]

    leader, before = primary(target).name, values()
    wait_for_volumes(kubectl, "grep -q db-shop /etc/kube-flask/config/objects.json")
    # The record on the claims is the Job's last step.
    eventually(
        lambda: json.dumps(kubectl.get("pvc", "data-postgres-0")), lambda seen: SECRETS[1] in seen, within=30
    )
    # A pooler reads a new role's Secret within seconds, and cannot restore it before.
    for pod in kubectl("get", "pods", POOLERS, "--output=name").split():
        eventually(partial(exported_roles, kubectl, pod), lambda roles: "shop" in roles, within=30)
    kubectl("delete", "secret", *SECRETS)

    why, done = " ".join(status(kubectl, leader)["why"]), kube_flask_status(settings)
    missing = done.stdout.partition("problem: missing: ")[2].partition("\n")[0]
    assert [name for name in SECRETS if f"the Secret {name} is missing" not in why] == []
    assert (done.returncode, set(missing.split(", "))) == (1, {f"Secret {name}" for name in SECRETS}), done

    restore = sections(ROOT / "docs" / "how-to" / "operations.md")["Restore a deleted Secret"][0]
    shop.run_blocks([f"set -o pipefail\n{restore.text}"])

    kubectl("delete", "secret", *GUARDED)
    kubectl("delete", "job", JOB, "--cascade=foreground")
    shop.run_blocks([APPLY_DIST])
    eventually(
        lambda: kubectl("logs", JOB, "--tail=-1"),
        lambda log: all(f"/{name} is missing, and is not generated again" in log for name in GUARDED),
        within=DEADLINES.command,
    )
    assert kubectl("get", "secret", *GUARDED, "--ignore-not-found", "--output=name") == ""

    wait_for_volumes(kubectl, "test ! -e /etc/kube-flask/backup/password")
    shop.run_blocks([f"set -o pipefail\n{restore.text}"])
    # A failed comparison must not print the passwords.
    is_same = values() == before
    assert is_same

    standby = next(name for name in ("postgres-2", "postgres-1") if name != leader)
    kubectl("delete", "pod", standby)
    wait_for_volumes(kubectl, "test -e /etc/kube-flask/backup/password")
    wait_healthy(target)
    assert shop.query("shop", "SELECT current_user") == [("shop",)]
    eventually(lambda: kubectl.get("jobs", JOB)[0]["status"].get("succeeded"), bool, within=DEADLINES.healthy)
