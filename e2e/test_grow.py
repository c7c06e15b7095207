"""Volumes are expanded while clients write. No pod restarts, and manifests with the new size apply cleanly."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.conftest import Recorded
from e2e.support.command_line import GROWN_S, grow
from e2e.support.kubectl import Kubectl
from e2e.support.resizer import POSTGRES, claims, expanding, resize
from e2e.support.waiting import eventually
from kube_flask.base.manifests import folder
from kube_flask.base.settings import Settings
from kube_flask.base.volumes import number
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.installation.installation import SAVED_STATEFUL_SET
from kube_flask.kind.apply import APPLY

pytestmark = pytest.mark.storage


def pods(kubectl: Kubectl) -> dict[str, tuple[str, int]]:
    """Return the UID and restart count of each PostgreSQL pod."""
    return {
        pod["metadata"]["name"]: (
            pod["metadata"]["uid"],
            pod["status"]["containerStatuses"][0]["restartCount"],
        )
        for pod in kubectl.get("pods", POSTGRES)
    }


@pytest.fixture
def larger(settings: Settings, kubectl: Kubectl) -> Iterator[str]:
    """Yield a size larger than any current volume. Afterwards, recreate the StatefulSet with the original size."""
    largest = max(number(claim.asked) for claim in claims(kubectl))
    yield f"{int(largest / 2**30) + 1}Gi"
    kubectl("delete", "statefulset", "postgres", "--cascade=orphan", "--ignore-not-found")
    kubectl("delete", "configmap", SAVED_STATEFUL_SET, "--ignore-not-found")
    kubectl(*APPLY[settings.preset], f"--filename={folder(settings)}")


def test_a_storage_class_without_expansion_is_reported_and_nothing_changes(
    target: KindTarget, settings: Settings, kubectl: Kubectl
) -> None:
    before = claims(kubectl), kubectl.get("statefulset", "postgres")["metadata"]["uid"]
    with grow(settings, "1000Gi") as running:
        output, _ = running.communicate(timeout=GROWN_S)
    assert running.returncode == 1
    where, error = output.splitlines()
    assert where.startswith(f"grow: namespace {settings.namespace} ")
    assert "does not expand volumes" in error
    assert (claims(kubectl), kubectl.get("statefulset", "postgres")["metadata"]["uid"]) == before


@pytest.mark.full
def test_volumes_grow_while_clients_write(
    target: KindTarget, settings: Settings, kubectl: Kubectl, recorded: Recorded, larger: str, tmp_path: Path
) -> None:
    before = pods(kubectl)
    # The history check `budget`, which watches the PodDisruptionBudget, is expected to fail. While the StatefulSet is
    # deleted, the budget counts no pods and allows no evictions (disruption.go in Kubernetes).
    with recorded("quiet", "budget"), expanding(kubectl, claims(kubectl)[0].storage_class):
        with grow(settings, larger) as running:

            def ended() -> int | None:
                resize(kubectl)
                return running.poll()

            try:
                eventually(ended, lambda code: code is not None, within=GROWN_S)
            finally:
                running.kill()
                output = running.stdout.read() if running.stdout else ""
        assert running.returncode == 0, output
        assert f"storage: {{size: {larger}}}" in output

    assert all(claim.has(larger) for claim in claims(kubectl))
    assert pods(kubectl) == before
    owners = {pod["metadata"]["ownerReferences"][0]["uid"] for pod in kubectl.get("pods", POSTGRES)}
    assert owners == {kubectl.get("statefulset", "postgres")["metadata"]["uid"]}

    # Manifests with the new size and one unrelated change must apply without a conflict.
    text = (folder(settings) / "0002-postgres.k8s.yaml").read_text()
    usual = kubectl.get("statefulset", "postgres")["spec"]["minReadySeconds"]
    changed = text.replace("storage: 10Gi", f"storage: {larger}")
    changed = changed.replace(f"minReadySeconds: {usual}", f"minReadySeconds: {usual + 1}")
    assert changed.count(larger) == text.count("storage: 10Gi") > 0
    (tmp_path / "postgres.yaml").write_text(changed)
    kubectl("apply", "--server-side", "--dry-run=server", f"--filename={tmp_path / 'postgres.yaml'}")
