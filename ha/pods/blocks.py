"""Describe what the agents' pod annotations hold up, and what ends that, for `ha status` and the metrics.

An admission policy has no clock when it judges a deletion, so the two annotations that hold up a rollout cannot expire.
If their agent cannot clear them, an operator must, with the command that is named here and in the policies' refusals.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ha.net.http import PREFIX
from ha.pods.unreachable_pods import ServicePod

__all__ = ["SILENT_S", "WAITING_S", "Block", "Marks", "block_family", "find_blocks"]

SILENT_S = 15.0
"""How long the API server must have been silent before that is reported. It may just be restarting."""
WAITING_S = 60.0
"""How long another instance must have been down before the wait is reported. Every rollout has shorter waits."""


@dataclass(frozen=True)
class Marks:
    """What one agent knows about the annotations that it writes.

    Attributes:
        silent_s: for how long the API server has not answered; 0 if it answered the last request.
        possible: the annotations against a rollout that are, or may be, on the agent's own pod.
        refused: those that are on it, and that the API server does not let the agent change.
        down: the other voting instances that are down. down_s: for how long.
        removed: the pooler and demo application pods that are kept out of their Services.

    """

    silent_s: float = 0.0
    possible: tuple[str, ...] = ()
    refused: tuple[str, ...] = ()
    down: str = ""
    down_s: float = 0.0
    removed: tuple[ServicePod, ...] = ()


@dataclass(frozen=True)
class Block:
    """Something that is held up. kind: `api_server`, `rollout` or `unreachable`. target: the pod that it concerns."""

    kind: str
    target: str
    message: str


def find_blocks(me: str, namespace: str, marks: Marks) -> Iterator[Block]:
    """Yield the blocks that the agent in the pod `me` reports."""
    kubectl, is_silent = f"kubectl -n {namespace}", marks.silent_s >= SILENT_S
    if is_silent:
        yield Block(
            "api_server",
            me,
            f"{me} cannot reach the Kubernetes API server, so it cannot order a rollout, remove unreachable pods or "
            "read the roles' Secrets; failover still works: allow that traffic in your network policies",
        )
    if stuck := marks.possible if is_silent else marks.refused:
        command = f"{kubectl} annotate pod {me} {' '.join(f'{name}-' for name in stuck)}"
        why = "its agent cannot update the pod's annotations; if it does and all instances are up"
        yield Block("rollout", me, f"a rollout may stop at {me}, because {why}: {command}")
    elif marks.down and marks.down_s >= WAITING_S:
        yield Block("rollout", me, f"rollouts and drains wait until these instances are back: {marks.down}")
    # Without the API server the list of pods is out of date, and this agent renews no annotation.
    for pod in () if is_silent else marks.removed:
        yield Block(
            "unreachable",
            pod.name,
            f"{pod.name} is out of its Services, and a drain can evict no other pod of its kind, because most "
            f"instances cannot reach its port {pod.port}: check its node and your network policies, or replace it: "
            f"{kubectl} delete pod {pod.name}",
        )


def block_family(blocks: Sequence[Block]) -> Metric:
    """Return the metric of the blocks."""
    family = GaugeMetricFamily(
        f"{PREFIX}blocked", "1 for each thing that is held up.", labels=["kind", "target"]
    )
    for block in blocks:
        family.add_metric([block.kind, block.target], 1)
    return family
