"""A second platform is accepted in another namespace and refused in the same one. Deleting manifests keeps data.

A platform is one installation of kube-flask.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.clients.declared import namespace
from e2e.support.command_line import manifests
from e2e.support.deletions import remove_finalizers, try_delete
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget

OTHER = "kube-flask-second"
DRY_RUN = ("apply", "--server-side", "--force-conflicts", "--dry-run=server")

pytestmark = pytest.mark.no_faults


@pytest.fixture
def elsewhere(kubectl: Kubectl) -> Iterator[str]:
    """Create a second namespace, because a server-side dry run needs it to exist."""
    with namespace(kubectl, OTHER):
        yield OTHER


def test_a_second_platform_is_accepted_in_another_namespace(
    target: KindTarget, settings: Settings, kubectl: Kubectl, elsewhere: str, tmp_path: Path
) -> None:
    folder = manifests(settings, tmp_path, f"namespace={elsewhere}")
    # Override the default namespace, which must match the one in each object.
    lines = kubectl(*DRY_RUN, f"--namespace={elsewhere}", f"--filename={folder}").splitlines()
    assert len(lines) > 20


@pytest.mark.parametrize("change", ["cluster=other", "secret=other"])
def test_the_same_namespace_refuses_every_object_of_a_second_platform(
    target: KindTarget, settings: Settings, kubectl: Kubectl, tmp_path: Path, change: str
) -> None:
    folder = manifests(settings, tmp_path, change)
    with pytest.raises(Refused) as refused:
        kubectl(*DRY_RUN, f"--filename={folder}")
    assert "the namespace already has a kube-flask deployment" in refused.value.stderr
    taken = {line.split(" ")[0] for line in refused.value.output.splitlines()}
    assert {line.partition("/")[0].split(".")[0] for line in taken} <= {
        "priorityclass",
        "validatingadmissionpolicy",
        "validatingadmissionpolicybinding",
        "validatingwebhookconfiguration",
    }


CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""


def test_deleting_the_manifests_keeps_the_data_unless_the_namespace_is_annotated(
    settings: Settings, kubectl: Kubectl, elsewhere: str, tmp_path: Path
) -> None:
    guards = manifests(settings, tmp_path, f"namespace={elsewhere}") / "0000-namespace.k8s.yaml"
    (tmp_path / "claim.yaml").write_text(CLAIM)
    there = f"--namespace={elsewhere}"
    kubectl("apply", "--server-side", there, f"--filename={guards}")
    kubectl("apply", "--server-side", there, f"--filename={tmp_path / 'claim.yaml'}")
    try:
        dry_run = ("namespace", elsewhere, "--dry-run=server")
        # The API server loads a webhook at once and policies once per second, so wait for the policy's own error.
        output = eventually(
            lambda: try_delete(kubectl, *dry_run),
            lambda error: "ValidatingAdmissionPolicy" in error,
            within=10,
        )
        annotate = f"annotate namespace {elsewhere} kube-flask/volumes=delete"
        assert f"kubectl {annotate} && kubectl delete namespace {elsewhere}" in output
        delete = there, f"--filename={guards}", "--ignore-not-found"
        assert "the namespace was not deleted because it holds all data" in try_delete(kubectl, *delete)
        eventually(
            lambda: try_delete(kubectl, *dry_run),
            lambda error: "ValidatingAdmissionPolicy" not in error,
            within=10,
        )
        for _ in range(3):
            assert "the namespace was not deleted because it holds all data" in try_delete(kubectl, *delete)
        assert kubectl.get("namespace", elsewhere)["status"]["phase"] == "Active"
        assert not kubectl.get("persistentvolumeclaim", "data", there)["metadata"].get("deletionTimestamp")
        kubectl("apply", "--server-side", there, f"--filename={guards}")
        eventually(lambda: try_delete(kubectl, *dry_run), bool, within=10)
        kubectl(*annotate.split())
        assert try_delete(kubectl, *dry_run) == ""
    finally:
        kubectl("annotate", "namespace", elsewhere, "kube-flask/volumes=delete", "--overwrite")
        remove_finalizers(kubectl, f"--selector=app.kubernetes.io/instance={elsewhere}")
        kubectl("delete", there, "--ignore-not-found", "--wait=false", f"--filename={guards}")
