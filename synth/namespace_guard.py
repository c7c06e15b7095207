"""The webhook that denies deleting a Namespace with data. Synth generates it, and `kube-flask uninstall` leaves it."""

from __future__ import annotations

from typing import Any

__all__ = ["ANNOTATION", "DELETE", "FINALIZER", "IS_ANNOTATED", "NAME", "refusal", "webhook"]

NAME = "keeps-data"
ANNOTATION, DELETE = "kube-flask/volumes", "delete"
"""The annotation, and its value, that allow deleting the Namespace."""
IS_ANNOTATED = f"oldObject.metadata.?annotations[?'{ANNOTATION}'].orValue('') == '{DELETE}'"
FINALIZER = "kube-flask/keeps-data"


def webhook(namespace: str) -> dict[str, Any]:
    """Return a webhook that needs no server.

    Its match condition is false for an annotated Namespace. For any other it fails to evaluate, on which the API
    server denies the request and quotes the condition, with the message in it.
    """
    condition = f"{IS_ANNOTATED} ? false : bool(request.name + ': {refusal(namespace)}')"
    deletion = {
        "apiGroups": [""],
        "apiVersions": ["v1"],
        "operations": ["DELETE"],
        "resources": ["namespaces"],
    }
    return {
        "admissionReviewVersions": ["v1"],
        "clientConfig": {
            "service": {"name": "kube-flask-never-called", "namespace": "kube-system", "port": 443}
        },
        "failurePolicy": "Fail",
        "matchConditions": [{"expression": condition, "name": "not-annotated"}],
        "name": f"{NAME}.kube-flask.invalid",
        # AKS and GKE rewrite a namespaceSelector, on which the next server-side apply would conflict.
        "objectSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
        "rules": [{**deletion, "scope": "*"}],
        "sideEffects": "None",
    }


def refusal(namespace: str) -> str:
    """Return the message of a denied deletion. It is part of a CEL string, and so has no quotes."""
    return (
        "the namespace was not deleted because it holds all data and passwords. "
        f"To delete one installation with its data: kube-flask uninstall --namespace {namespace} --delete-data. "
        "To delete everything in it: "
        f"kubectl annotate namespace {namespace} {ANNOTATION}={DELETE} && kubectl delete namespace {namespace}"
    )
