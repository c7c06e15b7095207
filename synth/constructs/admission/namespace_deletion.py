"""The admission policy that denies deleting the Namespace, so that `kubectl delete -f` keeps the volumes.

The Namespace comes first in the manifests, as an apply requires, and deleting it would delete everything in it. The
policy is itself in the manifests, so a second `kubectl delete -f` is no longer denied.
"""

from __future__ import annotations

from cdk8s import Chart

from synth.constructs.admission.policy import add_policy, rule
from synth.settings import Settings

__all__ = ["add_namespace_deletion_policy", "prune_protection_annotations"]

ANNOTATION, DELETE = "kube-flask/volumes", "delete"
"""The annotation, and its value, that allow deleting the Namespace."""
DELETION_ALLOWED = (
    f"has(oldObject.metadata.annotations) && '{ANNOTATION}' in oldObject.metadata.annotations && "
    f"oldObject.metadata.annotations['{ANNOTATION}'] == '{DELETE}'"
)
MESSAGE = (
    "'the namespace was not deleted because it holds all data and passwords. This policy is deleted with the "
    "manifests, so a second kubectl delete -f WOULD DELETE THE DATA. To delete the data on purpose: "
    f"kubectl annotate namespace ' + request.name + ' {ANNOTATION}={DELETE} && "
    "kubectl delete namespace ' + request.name"
)
NO_PRUNING = {
    "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
    "kustomize.toolkit.fluxcd.io/prune": "disabled",
}
"""Annotations that keep Argo CD and Flux from pruning the Namespace, since they may delete the policy first."""


def _is_copy(settings: Settings) -> bool:
    """Return whether this deployment is a disposable copy, restored from another deployment's backup volume."""
    return bool(settings.backup.namespace)


def prune_protection_annotations(settings: Settings) -> dict[str, str]:
    """Return the annotations that protect the Namespace from pruning, unless the deployment is a restored copy."""
    return {} if _is_copy(settings) else NO_PRUNING


def add_namespace_deletion_policy(chart: Chart, settings: Settings) -> None:
    """Add the policy, unless the deployment is a restored copy."""
    if not _is_copy(settings):
        rules = [rule("", ["namespaces"], "DELETE")]
        add_policy(chart, settings, "keeps-data", rules=rules, expression=DELETION_ALLOWED, message=MESSAGE)
