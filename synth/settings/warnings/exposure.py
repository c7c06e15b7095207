"""Warnings about settings that expose the database to the internet."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.patches import ALL, merge, value_at

__all__ = ["exposure_notes"]

AWS = "service.beta.kubernetes.io/aws-load-balancer-"


def exposure_notes(settings: Settings) -> Iterator[str]:
    """Yield one line for each warning. The defaults and the presets have none."""
    yield from _load_balancer(settings)
    for key, patch in settings.patches.items():
        if value_at(patch, "spec", "externalIPs"):
            yield f"patches.{key}: externalIPs admits every client that reaches those addresses; use a firewall"


def _load_balancer(settings: Settings) -> Iterator[str]:
    pool = settings.pgpool
    if pool.service_type != "LoadBalancer":
        return
    spec = {"loadBalancerClass": pool.load_balancer_class}
    service = {"metadata": {"annotations": pool.service_annotations}, "spec": spec}
    for key in (ALL, "Service/pgpool-external"):
        patch = settings.patches.get(key, {})
        own = {name: value for name, value in _mapping(patch.get("spec")).items() if name in spec}
        service = merge(service, {"metadata": patch.get("metadata") or {}, "spec": own}, f"patches.{key}")
    annotations = _mapping(value_at(service, "metadata", "annotations"))
    has_controller = value_at(service, "spec", "loadBalancerClass") or f"{AWS}type" in annotations
    if f"{AWS}scheme" in annotations and annotations.get(f"{AWS}type") == "nlb":
        # The controller that is built into EKS handles this type, and ignores the scheme.
        has_controller = value_at(service, "spec", "loadBalancerClass")
    if not has_controller and any(one.startswith(AWS) for one in annotations):
        yield (
            "pgpool.load_balancer_class is missing, so EKS may ignore the annotations and create a public load "
            "balancer; write service.k8s.aws/nlb, or eks.amazonaws.com/nlb in Auto Mode"
        )


def _mapping(value: object) -> Mapping[str, object]:
    return value if isinstance(value, Mapping) else {}
