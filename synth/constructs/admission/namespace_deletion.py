"""Deleting the manifests leaves the data: the API server refuses to delete the Namespace, with all volumes in it.

`kubectl delete -f` begins with the Namespace, as an apply has to, and a Namespace takes everything along. The policy is
among those manifests, too: whoever deletes them a second time is no longer stopped.
"""

from __future__ import annotations

from cdk8s import Chart

from synth.constructs.admission.policy import add_policy, rule
from synth.settings import Settings

__all__ = ["add_keeper", "kept"]

WISH, DELETE = "kube-flask/volumes", "delete"
"""Annotation of a Namespace that may be deleted."""
WISHED = (
    f"has(oldObject.metadata.annotations) && '{WISH}' in oldObject.metadata.annotations && "
    f"oldObject.metadata.annotations['{WISH}'] == '{DELETE}'"
)
SENTENCE = (
    "'it stays, as it holds all data and passwords. This policy is deleted with the manifests, so that a second "
    "kubectl delete -f WOULD DELETE THE DATA. If you mean that: "
    f"kubectl annotate namespace ' + request.name + ' {WISH}={DELETE} && kubectl delete namespace ' + request.name"
)
PRUNING = {
    "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
    "kustomize.toolkit.fluxcd.io/prune": "disabled",
}
"""Argo CD and Flux may delete the policy first."""


def _is_copy(settings: Settings) -> bool:
    """What was restored beside its source is thrown away as easily as it was made."""
    return bool(settings.backup.namespace)


def kept(settings: Settings) -> dict[str, str]:
    """Annotations of the Namespace."""
    return {} if _is_copy(settings) else PRUNING


def add_keeper(chart: Chart, settings: Settings) -> None:
    """Add the policy."""
    if not _is_copy(settings):
        rules = [rule("", ["namespaces"], "DELETE")]
        add_policy(chart, settings, "keeps-data", rules=rules, right=WISHED, sentence=SENTENCE)
