"""The settings that every component has for its pods: resources, scheduling and metadata."""

from __future__ import annotations

import re
from dataclasses import field
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field

from kube_flask.synth.settings.quantity import cpu_cores, memory_bytes
from kube_flask.synth.settings.value_types import (
    LABEL,
    Annotation,
    Cpu,
    CpuLimit,
    IntRange,
    LabelName,
    Memory,
    Text,
    group,
    name,
    require,
)

__all__ = ["Pods", "Resources", "Toleration"]

TOLERATION_KEYS = ("key", "operator", "value", "effect", "tolerationSeconds")
LABEL_VALUE = re.compile(r"[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?")
LabelValue = Annotated[
    str, Text(LABEL_VALUE, "a label value: at most 63 letters, digits, '.', '_', '-'", optional=True)
]


@group
class Resources:
    """The resource requests and limits of one pod."""

    cpu: Cpu
    """CPU request of each pod, such as `250m` or `2`."""
    memory: Memory
    """Memory request of each pod, such as `512Mi` or `10Gi`."""
    memory_limit: Memory
    """Memory limit of each pod; it must cover all connections being in use at once.
    If not set, it is raised to at least `memory`.
    """
    cpu_limit: CpuLimit = ""
    """CPU limit of each pod. Empty means no limit, which is safer: a throttled process misses its deadlines and
    looks as if it had failed.
    """

    def __post_init__(self) -> None:
        enough = memory_bytes(self.memory_limit) >= memory_bytes(self.memory)
        require(enough, "memory_limit", f"is {self.memory_limit}, less than memory ({self.memory}); raise it")
        enough = not self.cpu_limit or cpu_cores(self.cpu_limit) >= cpu_cores(self.cpu)
        require(enough, "cpu_limit", f"is {self.cpu_limit}, less than cpu ({self.cpu}); raise it")


@group
class Toleration:
    """A Kubernetes toleration."""

    key: Annotated[str, Text(LABEL, "a taint's key", optional=True)] = ""
    """The taint's key. An empty key with the operator Exists matches every taint."""
    operator: Literal["Equal", "Exists", "Lt", "Gt"] = "Equal"
    """Equal matches the taint's value; Exists matches any value. Lt and Gt compare numbers, if the cluster has the
    feature TaintTolerationComparisonOperators.
    """
    value: LabelValue = ""
    """The taint's value, unless the operator is Exists."""
    effect: Literal["", "NoSchedule", "PreferNoSchedule", "NoExecute"] = ""
    """The taint's effect. Empty matches all effects."""
    seconds: Annotated[int | None, IntRange(-(2**63), 2**63 - 1), Field(alias="tolerationSeconds")] = None
    """How long a pod stays on a node that has a matching NoExecute taint. If not set, it stays for ever."""

    def __post_init__(self) -> None:
        require(
            bool(self.key) or self.operator == "Exists", "key", "is missing; set it, or use operator: Exists"
        )
        require(not self.value or self.operator != "Exists", "value", "requires operator Equal; remove it")
        is_comparable = self.value.isdigit() or self.operator not in ("Lt", "Gt")
        require(
            is_comparable, "value", f"is {self.value!r}; operator {self.operator} requires a whole number"
        )
        why = "requires effect NoExecute; set that, or remove this"
        require(self.seconds is None or self.effect == "NoExecute", "tolerationSeconds", why)


def _without_empty_fields(toleration: Any) -> Any:
    """Drop a toleration's fields that are null or empty, which Kubernetes treats as not set."""
    if not isinstance(toleration, dict):
        return toleration
    for key in toleration:
        require(
            key in TOLERATION_KEYS,
            str(key),
            f"is not a field of a toleration; write {', '.join(TOLERATION_KEYS)}",
        )
    return {key: value for key, value in toleration.items() if value not in (None, "")}


@group
class Pods:
    """The scheduling constraints and extra metadata of one component's pods."""

    node_selector: dict[LabelName, LabelValue] = field(default_factory=dict)
    """The pods run only on nodes with these labels."""
    tolerations: tuple[Annotated[Toleration, BeforeValidator(_without_empty_fields)], ...] = ()
    """Tolerations as in Kubernetes: `[{key: database, operator: Exists}]`."""
    priority_class: Annotated[str, name("a PriorityClass", optional=True)] = ""
    """Name of an existing PriorityClass for the pods."""
    labels: dict[LabelName, LabelValue] = field(default_factory=dict)
    """Extra labels for the pods."""
    annotations: dict[LabelName, Annotation] = field(default_factory=dict)
    """Extra annotations for the pods."""

    def __post_init__(self) -> None:
        for one in self.labels:
            reserved = one.startswith(("app.kubernetes.io/", "kube-flask/")) or one == "pod-template-hash"
            require(not reserved, f"labels.{one}", "is a label reserved by kube-flask; choose another name")
