"""The step of `kube-flask up` that applies the manifests to the kind cluster."""

from collections.abc import Iterable, Mapping
from typing import Any

from kube_flask.base import manifests
from kube_flask.base.kubectl import Kubectl
from kube_flask.base.settings import Preset, Settings
from kube_flask.base.shell import Shell, StepFailed, as_step_failure
from kube_flask.base.volumes import number, size_change_error, size_of

TODO_KINDS = ("deployment", "service", "poddisruptionbudget")
SIZE_JSONPATH = "{.spec.volumeClaimTemplates[0].spec.resources.requests.storage}"
APPLY: Mapping[Preset, tuple[str, ...]] = {
    # The chaos suite modifies these objects when it deploys a deliberately broken variant. This apply must override
    # those changes.
    "kind": ("apply", "--server-side", "--force-conflicts"),
    # This preset uses client-side apply, which users may also run on a cluster of their own.
    "single-node": ("apply",),
}


def apply(shell: Shell, settings: Settings) -> str:
    """Apply the manifests. Idempotent.

    Raises:
        StepFailed: the API server rejected an object, or the volume size would change.

    """
    documents = manifests.documents(manifests.folder(settings))
    kubectl = shell.kubectl(settings.namespaced_kubectl)
    prefix = manifests.prefix(manifests.folder(settings))
    size, wanted = _live_size(kubectl, f"{prefix}postgres"), manifests.postgres_size(documents)
    if message := size_change_error(size, wanted):
        larger = f"kube-flask grow {wanted}, or " if number(wanted) > number(size) else ""
        raise StepFailed(message, f"{larger}set storage.size to {size}")
    _allow_backup_size(kubectl, f"{prefix}backup", documents)
    folder = manifests.folder(settings)
    with as_step_failure(
        "kubectl apply failed", f"if an immutable field changed: {settings.recreate_commands}"
    ):
        # No --namespace: the manifests name their own.
        applied = shell.kubectl(settings.kubectl).run(
            *APPLY[settings.preset], "--filename", str(folder), timeout_s=120
        )
    removed = "" if manifests.has_todo(folder) else _remove_todo(kubectl, prefix)
    return f"{len(applied.splitlines())} objects{removed}"


def _live_size(kubectl: Kubectl, name: str) -> str:
    """Return the size in a StatefulSet's claim template, or "" if there is no such StatefulSet."""
    with as_step_failure(f"cannot read the StatefulSet {name}"):
        options = "--ignore-not-found", f"--output=jsonpath={SIZE_JSONPATH}"
        return kubectl.run("get", "statefulset", name, *options).strip()


def _allow_backup_size(kubectl: Kubectl, name: str, documents: Iterable[Mapping[str, Any]]) -> None:
    """Delete the backup StatefulSet, but not its pod or claim, if its immutable size would change.

    The claim needs no resize, because kind's volumes do not enforce their size.
    """
    for one in documents:
        is_backup = (one["kind"], one["metadata"]["name"]) == ("StatefulSet", name)
        if is_backup and size_change_error(_live_size(kubectl, name), size_of(one)):
            with as_step_failure(f"cannot replace the StatefulSet {name}"):
                kubectl.run("delete", "statefulset", name, "--cascade=orphan")


def _remove_todo(kubectl: Kubectl, prefix: str) -> str:
    """Delete the disabled todo application, but not its data.

    `kubectl apply` deletes nothing, so the application would keep running without a role to log in as.
    """
    with as_step_failure("cannot delete the todo application"):
        deleted = kubectl.run(
            "delete", "--ignore-not-found", *(f"{kind}/{prefix}todo" for kind in TODO_KINDS)
        )
    return ", removed the todo application" if deleted.strip() else ""
