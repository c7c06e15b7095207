"""Copies the Secrets that a clone needs into its namespace. A Secret that the user has put there stays as it is."""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from kube_flask.base.kubectl import Kubectl
from kube_flask.base.shell import StepFailed
from kube_flask.installation.installation import Installation

__all__ = ["copy_of", "copy_secrets"]

COPIED_FROM = "kube-flask/cloned-from"
"""The annotation of a copy, with the source's namespace. Only such a Secret is ever overwritten."""


def copy_of(secret: Mapping[str, Any], clone: Installation) -> dict[str, Any]:
    """Return a Secret's copy. It has none of the labels and owners by which other controllers would manage it.

    The clone's label makes `uninstall --delete-data` delete it, which ends that namespace's access to the backups.
    """
    metadata = secret["metadata"]
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {
            "name": metadata["name"],
            "namespace": clone.namespace,
            "labels": clone.labels,
            "annotations": {COPIED_FROM: metadata["namespace"]},
        },
        "type": secret["type"],
        "data": secret.get("data", {}),
    }


def copy_secrets(source: Kubectl, target: Kubectl, clone: Installation, names: Sequence[str]) -> str:
    """Create or update the copies, and say which are the user's. Raises KubectlError and StepFailed."""
    outcomes = []
    for name in names:
        present = target.get("secret", name, "--ignore-not-found")
        if present and COPIED_FROM not in present["metadata"].get("annotations", {}):
            outcomes.append(f"kept your {name}")
            continue
        if not (secret := source.get("secret", name, "--ignore-not-found")):
            raise StepFailed(
                f"the Secret {name} is missing in {source.namespace}",
                f"kube-flask status --namespace {source.namespace}",
            )
        # `kubectl apply` would repeat the values in an annotation.
        verb = "replace" if present else "create"
        target.run(verb, "--filename=-", stdin=json.dumps(copy_of(secret, clone)))
        outcomes.append(f"copied {name}")
    return ", ".join(outcomes)
