"""Tries deletions that the admission policies may refuse."""

from collections.abc import Sequence

from e2e.support.kubectl import Kubectl, Refused

CONTROLLER = "--as=system:serviceaccount:kube-system:statefulset-controller"
"""Impersonates the controller that deletes pods during a rollout."""


def deletion_errors(kubectl: Kubectl, members: Sequence[str]) -> list[str]:
    """Dry-run the controller's deletion of each pod. Return the error for each, or "" if it is allowed."""
    errors = []
    for instance in members:
        try:
            kubectl("delete", "pod", instance, "--dry-run=server", CONTROLLER)
            errors.append("")
        except Refused as error:
            errors.append(error.stderr or "no reason")
    return errors


def remove_finalizers(kubectl: Kubectl, selector: str) -> None:
    """Allow deleting the webhook configurations that guard a namespace. `selector` is kubectl's option."""
    if names := kubectl("get", "validatingwebhookconfigurations", selector, "--output=name").split():
        kubectl("patch", *names, "--patch=metadata: {finalizers: null}")


def try_delete(kubectl: Kubectl, *what: str) -> str:
    """Delete objects and return the API server's error, or "" on success."""
    try:
        kubectl("delete", *what, "--wait=false")
    except Refused as refused:
        return refused.stderr or "no reason"
    return ""
