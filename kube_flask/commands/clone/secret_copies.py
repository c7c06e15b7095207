"""Copies the Secrets that a clone needs into its namespace. A Secret that the user has put there stays as it is."""

import base64
import hashlib
import hmac
import json
from collections.abc import Mapping, Sequence
from typing import Any

from kube_flask.base.kubectl import Kubectl
from kube_flask.base.shell import StepFailed
from kube_flask.installation.installation import Installation

__all__ = ["copy_of", "copy_secrets", "with_clone_passphrase"]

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


def with_clone_passphrase(secret: Mapping[str, Any]) -> dict[str, Any]:
    """Return a backup volume's Secret with only the derived passphrase, which the volume's server accepts for reading.

    ha/backup/s3/read_only_access.py derives the same value in that server. Raises StepFailed.
    """
    if not (passphrase := base64.b64decode(secret.get("data", {}).get("password", "")).rstrip(b"\r\n")):
        name, namespace = secret["metadata"]["name"], secret["metadata"]["namespace"]
        raise StepFailed(
            f"the Secret {name} in {namespace} has no key password",
            f"kube-flask status --namespace {namespace}",
        )
    derived = hmac.new(passphrase, b"the passphrase of a clone", hashlib.sha256).hexdigest()
    return {**secret, "data": {"password": base64.b64encode(derived.encode()).decode()}}


def copy_secrets(
    source: Kubectl, target: Kubectl, clone: Installation, names: Sequence[str], volume_secret: str
) -> str:
    """Create or update the copies, and say which are the user's. Raises KubectlError and StepFailed.

    volume_secret: the name of the Secret with a backup volume's passphrase; empty for a bucket.
    """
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
        if name == volume_secret:
            secret = with_clone_passphrase(secret)
        # `kubectl apply` would repeat the values in an annotation.
        verb = "replace" if present else "create"
        target.run(verb, "--filename=-", stdin=json.dumps(copy_of(secret, clone)))
        outcomes.append(f"derived a read-only {name}" if name == volume_secret else f"copied {name}")
    return ", ".join(outcomes)
