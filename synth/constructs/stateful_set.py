"""StatefulSets and their volume claim templates."""

from __future__ import annotations

from cdk8s import ApiObject, ApiObjectMetadata, JsonPatch
from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.values import quantity

__all__ = ["CLAIM_DEFAULTS", "add_stateful_set", "volume_claim_spec", "volume_claim_template"]

CLAIM_DEFAULTS = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "status": {"phase": "Pending"}}
"""Defaults that the API server adds to a volume claim template.
GitOps tools compare that list as a whole, and would report permanent drift without them.
"""


def volume_claim_template(name: str, size: str, class_name: str) -> k8s.KubePersistentVolumeClaimProps:
    """Return a volume claim template for a StatefulSet."""
    return k8s.KubePersistentVolumeClaimProps(
        metadata=k8s.ObjectMeta(name=name), spec=volume_claim_spec(size, class_name)
    )


def volume_claim_spec(size: str, class_name: str) -> k8s.PersistentVolumeClaimSpec:
    """Return the spec of a ReadWriteOnce filesystem volume."""
    return k8s.PersistentVolumeClaimSpec(
        access_modes=["ReadWriteOnce"],
        volume_mode="Filesystem",
        storage_class_name=class_name or None,
        resources=k8s.VolumeResourceRequirements(requests={"storage": quantity(size)}),
    )


def add_stateful_set(
    chart: Construct, name: str, metadata: k8s.ObjectMeta, spec: k8s.StatefulSetSpec
) -> None:
    """Add a StatefulSet whose first volume claim template spells out the API server's defaults."""
    made = k8s.KubeStatefulSet.manifest(metadata=metadata, spec=spec)
    made["spec"]["volumeClaimTemplates"][0] |= CLAIM_DEFAULTS
    # Use a plain ApiObject, because KubeStatefulSet would drop the added fields.
    plain = ApiObject(
        chart,
        name,
        api_version=made["apiVersion"],
        kind=made["kind"],
        metadata=ApiObjectMetadata(**made["metadata"]),
    )
    plain.add_json_patch(JsonPatch.add("/spec", made["spec"]))
