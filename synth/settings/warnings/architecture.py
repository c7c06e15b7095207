"""Warn if the pods are sent to nodes with another CPU architecture than the images have."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from kube_flask.synth.settings import Pods, Settings
from kube_flask.synth.settings.patches import entries, pod_patch, value_at

__all__ = ["architecture_notes"]

ARM_MACHINES = re.compile(r"(a1|[a-z]+[0-9]+g[a-z]*)\..+|(t2a|c4a|n4a)(-.+)?|Standard_[A-Z][0-9]+p.*")
"""The Arm machine types of AWS, Google Cloud and Azure."""
REQUIRED = ("affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution")


def architecture_notes(settings: Settings) -> Iterator[str]:
    """Yield at most one line for each architecture that the pods ask for."""
    built = settings.images.platform.removeprefix("linux/") or "amd64"
    wanted = {_architecture(label, value): where for where, label, value in reversed([*_labels(settings)])}
    for architecture, where in wanted.items():
        if architecture not in ("", built):
            yield (
                f"{where} is for {architecture} nodes, but the images are built for {built}, so the pods would fail "
                f"with `exec format error`; set images.platform to linux/{architecture}, and build them again"
            )


def _architecture(label: str, value: str) -> str:
    """Return the architecture of the nodes with this label, or an empty string if it does not tell."""
    if label.endswith("kubernetes.io/arch"):
        return value if value in ("amd64", "arm64") else ""
    is_arm = label.endswith(("/instance-type", "/machine-family")) and ARM_MACHINES.fullmatch(value)
    return "arm64" if is_arm else ""


def _labels(settings: Settings) -> Iterator[tuple[str, str, str]]:
    """Yield the setting, name and value of each node label that pods select, and of each taint that they tolerate."""
    for part in ("postgres", "readers", "pgpool", "todo"):
        pods: Pods = getattr(settings, part).pods
        yield from ((f"{part}.pods.node_selector", *one) for one in pods.node_selector.items())
        yield from ((f"{part}.pods.tolerations", one.key, one.value) for one in pods.tolerations)
    for key, patch in settings.patches.items():
        yield from ((f"patches.{key}", str(label), str(value)) for label, value in _patched(pod_patch(patch)))


def _patched(pod: Mapping[str, Any]) -> Iterator[tuple[object, object]]:
    if isinstance(selector := pod.get("nodeSelector"), Mapping):
        yield from selector.items()
    for term in entries(value_at(pod, *REQUIRED), "nodeSelectorTerms"):
        for one in entries(term, "matchExpressions"):
            if one.get("operator") == "In" and isinstance(one.get("values"), list):
                yield from ((one.get("key"), value) for value in one["values"])
