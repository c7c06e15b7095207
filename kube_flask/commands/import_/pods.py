"""Translate the instances and the poolers: their number, resources, scheduling and metadata."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from kube_flask.commands.import_.draft import Draft, may_be_secret
from kube_flask.commands.import_.values import at, child, items, mapping, text

__all__ = ["metadata", "translate_pods"]

PARTS = {"postgresql": ("postgres", "StatefulSet/postgres"), "pgpool": ("pgpool", "Deployment/pgpool")}
"""The chart's components, each with its group of settings and its key in `patches`."""
RESOURCES = {
    "requests.cpu": "cpu",
    "requests.memory": "memory",
    "limits.cpu": "cpu_limit",
    "limits.memory": "memory_limit",
}
PRESETS = {
    "medium": ("500m", "1Gi", "1536Mi"),
    "large": ("1", "2Gi", "3Gi"),
    "xlarge": ("1", "3Gi", "6Gi"),
    "2xlarge": ("1", "3Gi", "12Gi"),
}
"""The chart's presets that are large enough: the CPU request, the memory request and the memory limit."""
HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
REQUIRED, PREFERRED = (f"{one}DuringSchedulingIgnoredDuringExecution" for one in ("required", "preferred"))


def translate_pods(draft: Draft) -> None:
    """Translate the values of both components."""
    _replicas(draft)
    _anti_affinity(draft)
    for part, (group, _) in PARTS.items():
        _resources(draft, part, group)
        _scheduling(draft, part)
        for name, setting in (
            ("podLabels", "labels"),
            ("commonLabels", "labels"),
            ("podAnnotations", "annotations"),
        ):
            metadata(draft, name if name == "commonLabels" else f"{part}.{name}", f"{group}.pods.{setting}")
    metadata(draft, "commonLabels", "patches.*.metadata.labels")
    metadata(draft, "commonAnnotations", "patches.*.metadata.annotations")


def metadata(draft: Draft, source: str, setting: str) -> None:
    """Copy the entries of a map of labels or annotations."""
    values = draft.release.first(source)[1]
    if isinstance(values, str):
        draft.remark(source, "unsupported", "it is a template, not a map")
    for name, value in mapping(values).items():
        key = child(source, name)
        if str(name).startswith(("helm.sh/", "argocd.argoproj.io/", "prometheus.io/", "checksum/")):
            draft.remark(key, "unnecessary", "it tells a tool how to treat the chart's own objects")
        elif str(name).startswith("vault.hashicorp.com/"):
            draft.remark(key, "unsupported", "passwords come from Secrets; see docs/how-to/passwords.md")
        elif "{{" in text(value):
            draft.remark(key, "unsupported", "it is a template; write its result into the settings")
        elif may_be_secret(str(name), text(value)):
            draft.remark(key, "unsupported", f"it may hold a password; if not, add it to {setting}")
        else:
            draft.set(child(setting, name), text(value), key)


def _replicas(draft: Draft) -> None:
    key, count = draft.number("postgresql.replicaCount")
    nodes = 1 if count == 1 else 5 if (count or 0) >= 5 else 3
    if count is not None:
        draft.set("postgres.nodes", nodes, key, why="" if count == nodes else "a quorum needs 1, 3 or 5")
    key, count = draft.number("pgpool.replicaCount")
    if count is not None:
        poolers = min(max(count, 1 if nodes == 1 else 2), 10)
        why = "one must be able to fail" if poolers > count else "the maximum" if poolers < count else ""
        draft.set("pgpool.replicas", poolers, key, why=why)
    # Only a proposal, because the values give neither the cluster's version nor its number of nodes.
    if nodes > 1:
        draft.notes.append(
            "A driver without timeouts hangs when the node of its pooler pod fails. On 3 to 6 nodes, "
            "`pgpool.node_local` prevents that, with one of `pgpool.replicas` for each node. It needs Kubernetes 1.34 "
            "and a Service proxy that honours PreferSameNode, such as kube-proxy; see docs/how-to/node-failure.md."
        )


def _resources(draft: Draft, part: str, group: str) -> None:
    key, preset = draft.take(f"{part}.resourcesPreset")
    if at(draft.release.values, f"{part}.resources"):
        draft.remark(key, "unnecessary", f"the chart uses {part}.resources instead")
    elif text(preset) in PRESETS:
        for setting, value in zip(("cpu", "memory", "memory_limit"), PRESETS[preset], strict=True):
            draft.set(f"{group}.resources.{setting}", value, key)
    else:
        draft.remark(
            key, "unnecessary", "the chart's small presets are for tests; kube-flask's defaults apply"
        )
    for name, setting in RESOURCES.items():
        # Kubernetes takes the limit for a request that is missing.
        key, value = draft.release.first(
            f"{part}.resources.{name}", f"{part}.resources.limits.{name.split('.')[1]}"
        )
        if text(value):
            draft.set(f"{group}.resources.{setting}", text(value), key)


def _anti_affinity(draft: Draft) -> None:
    """Translate the instances' anti-affinity, which here applies to the poolers too."""
    key, affinity = draft.release.first("postgresql.affinity")
    if mapping(affinity):
        key = f"{key}.podAntiAffinity"
        is_hard = HOST in (
            at(one, "topologyKey") for one in items(at(affinity, f"podAntiAffinity.{REQUIRED}"))
        )
        draft.remark(
            "postgresql.podAntiAffinityPreset", "unnecessary", "the chart uses postgresql.affinity instead"
        )
    else:
        key, preset = draft.take("postgresql.antiAffinity", "postgresql.podAntiAffinityPreset")
        is_hard = preset == "hard"
    why = "" if is_hard else "two instances may then share a node; with three nodes or more, choose hard"
    draft.set("anti_affinity", "hard" if is_hard else "soft", key, why=why)
    key, constraints = draft.take("postgresql.topologySpreadConstraints", "topologySpreadConstraints")
    zones = [one for one in _zone_terms(affinity, constraints) if at(one, "topologyKey") == ZONE]
    if any(at(one, "whenUnsatisfiable") != "ScheduleAnyway" for one in zones):
        draft.set("zones", "hard", key if constraints else "postgresql.affinity.podAntiAffinity")


def _zone_terms(affinity: Any, constraints: Any) -> Iterator[Any]:
    yield from items(at(affinity, f"podAntiAffinity.{REQUIRED}"))
    yield from items(constraints)


def _scheduling(draft: Draft, part: str) -> None:
    group, workload = PARTS[part]
    metadata(draft, f"{part}.nodeSelector", f"{group}.pods.node_selector")
    for name, setting in (("tolerations", "tolerations"), ("priorityClassName", "priority_class")):
        key, value = draft.take(f"{part}.{name}")
        if value:
            draft.set(f"{group}.pods.{setting}", value, key)
    key, affinity = draft.take(f"{part}.affinity.nodeAffinity", f"{part}.nodeAffinity")
    if not affinity and not at(draft.release.values, f"{part}.affinity"):
        key, preset = draft.take(f"{part}.nodeAffinityPreset")
        affinity = _node_affinity(preset)
    if draft.release.text(f"{part}.affinity"):
        draft.remark(f"{part}.affinity", "unsupported", "it is a template; write its result into `patches`")
    elif "{{" in str(affinity):
        draft.remark(key, "unsupported", "it is a template; write its result into `patches`")
    elif affinity:
        draft.set(f"patches.{workload}.spec.template.spec.affinity.nodeAffinity", affinity, key)


def _node_affinity(preset: Any) -> dict[str, Any]:
    values = [text(one) for one in items(at(preset, "values"))]
    term = {"matchExpressions": [{"key": text(at(preset, "key")), "operator": "In", "values": values}]}
    by_type: dict[str, dict[str, Any]] = {
        "hard": {REQUIRED: {"nodeSelectorTerms": [term]}},
        "soft": {PREFERRED: [{"weight": 1, "preference": term}]},
    }
    return by_type.get(text(at(preset, "type")), {})
