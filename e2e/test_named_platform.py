"""A deployment with the setting `name` starts beside the test platform, fails over, and is removed alone."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.support.deletions import remove_finalizers, try_delete
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl
from e2e.support.other_deployment import GUARDS, OtherDeployment
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.deploy, pytest.mark.only_on("kind")]

NAME = "reader"
"""Also the suffix by which the agents recognize a read replica."""
ITS, OURS = (f"--selector=app.kubernetes.io/part-of={one}" for one in (f"{NAME}-kube-flask", "kube-flask"))
INSTANCES = [f"{NAME}-postgres-{ordinal}" for ordinal in range(3)]
HAS_DATABASE = "SELECT count(*) FROM pg_database WHERE datname = 'beside'"


@pytest.fixture
def other(settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[OtherDeployment]:
    """Yield the deployment, and remove it as docs/how-to/delivery.md says."""
    identity = kubectl.get("namespace", settings.namespace)["metadata"]["annotations"]["kube-flask/platform"]
    deployment = OtherDeployment(settings, kubectl, tmp_path, settings.namespace, NAME)
    yield deployment
    kubectl("annotate", "namespace", settings.namespace, f"kube-flask/platform={identity}", "--overwrite")
    remove_finalizers(kubectl, ITS)
    kubectl("delete", deployment.files, ITS, "--ignore-not-found", "--wait=false")
    kubectl("delete", "pods", ITS, "--grace-period=1", "--wait=false")
    kubectl("delete", "pvc,secrets", ITS, "--wait=false")

    def left() -> list[str]:
        names = kubectl("get", f"all,pvc,secrets,configmaps,{GUARDS}", "--output=name").split()
        return [name for name in names if f"/{NAME}-" in name or f".{NAME}-" in name]

    eventually(left, lambda names: not names, within=DEADLINES.healthy)
    assert "was not deleted" in try_delete(kubectl, "namespace", settings.namespace, "--dry-run=server")


def test_a_named_deployment_runs_and_fails_over_beside_the_platform(
    other: OtherDeployment, kubectl: Kubectl
) -> None:
    def ours() -> set[str]:
        pods = (pod["metadata"] for pod in kubectl.get("pods", f"{OURS},{NOT_JOB_PODS.partition('=')[2]}"))
        # The old pods of an earlier rollout may still be terminating.
        return {pod["uid"] for pod in pods if "deletionTimestamp" not in pod}

    def primaries(pods: list[str]) -> list[str]:
        return [pod for pod in pods if not other.sql(pod, "SELECT to_json(pg_is_in_recovery())")]

    before = ours()
    other.apply("databases.beside=")
    eventually(other.status, lambda done: done.returncode == 0, within=DEADLINES.healthy)
    [primary] = primaries(INSTANCES)
    eventually(lambda: other.sql(primary, HAS_DATABASE), bool, within=DEADLINES.healthy)
    assert other.sql("postgres-0", HAS_DATABASE) == 0

    other("delete", "pod", primary, "--grace-period=0", "--force")
    standbys = [pod for pod in INSTANCES if pod != primary]
    eventually(lambda: primaries(standbys), bool, within=DEADLINES.healthy)
    eventually(other.status, lambda done: done.returncode == 0, within=DEADLINES.healthy)
    assert ours() == before
