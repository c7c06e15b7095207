"""An imitation of a StorageClass that expands volumes, because kind's local-path provisioner does not."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from e2e.support.kubectl import Kubectl
from kube_flask.base.volumes import Claim, claim_of
from kube_flask.chaos.kube import COMPONENT

POSTGRES = f"--selector={COMPONENT}=postgres"


def claims(kubectl: Kubectl) -> list[Claim]:
    return [claim_of(item) for item in kubectl.get("persistentvolumeclaims", POSTGRES)]


def patch(kubectl: Kubectl, kind: str, name: str, change: dict[str, Any], *options: str) -> None:
    kubectl("patch", kind, name, "--type=merge", f"--patch={json.dumps(change)}", *options)


def resize(kubectl: Kubectl) -> None:
    """Imitate a CSI external-resizer: update the PersistentVolume first, then the claim's status."""
    for item in kubectl.get("persistentvolumeclaims", POSTGRES):
        claim = claim_of(item)
        if not claim.has(claim.asked):
            capacity = {"capacity": {"storage": claim.asked}}
            patch(kubectl, "persistentvolume", item["spec"]["volumeName"], {"spec": capacity})
            patch(kubectl, "persistentvolumeclaim", claim.name, {"status": capacity}, "--subresource=status")


@contextmanager
def expanding(kubectl: Kubectl, storage_class: str) -> Iterator[None]:
    """Set allowVolumeExpansion on a storage class until the context exits."""
    patch(kubectl, "storageclass", storage_class, {"allowVolumeExpansion": True})
    try:
        yield
    finally:
        patch(kubectl, "storageclass", storage_class, {"allowVolumeExpansion": None})
