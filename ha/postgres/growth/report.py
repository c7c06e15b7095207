"""Report volume growth in the agents' status, in `ha status` and in the metrics."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, TypedDict

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ha.net.http import PREFIX
from ha.postgres.growth.claims import Claim, quantity
from ha.postgres.growth.decide import Decision, Policy, State

__all__ = ["Report", "describe", "families", "line", "obstacles", "reports_of", "warnings"]

STUCK_WAITS = 2
"""A resize is reported after this many times the policy's `wait_s`."""
REFUSAL_LENGTH = 300


class Report(TypedDict):
    """The key `growth` of an agent's status."""

    claim: str
    setting: str
    bytes: int
    max_bytes: int
    resizing: bool
    at_max_size: str
    """Why the volume would grow, if it has reached the ceiling."""
    obstacle: str
    """A message on anything else that prevents growth."""


def describe(
    policy: Policy, claim: Claim, decision: Decision, refusal: str, resizing_s: float = 0.0
) -> Report:
    """Return the report on a claim. refusal: the API server's answer to the last request, if it has refused that."""
    obstacle = ""
    if refusal:
        obstacle = f"cannot grow, although {policy.setting} is set: {refusal[:REFUSAL_LENGTH]}"
    elif decision.state is State.RESIZING and resizing_s >= STUCK_WAITS * policy.wait_s:
        reported = f" ({', '.join(claim.resize)})" if claim.resize else ""
        obstacle = (
            f"still waits for its resize to {quantity(claim.requested)}{reported}: "
            f"run `kubectl describe pvc {claim.name}`"
        )
    elif decision.state is State.NOT_LIMITED:
        obstacle = f"does not grow, because its file system is larger than the claim: remove {policy.setting}"
    elif claim.requested > policy.max_bytes:
        obstacle = (
            f"has {quantity(claim.requested)}, but a replacement would get at most {quantity(policy.max_bytes)}: "
            f"raise {policy.setting}"
        )
    return Report(
        claim=claim.name,
        setting=policy.setting,
        bytes=claim.capacity,
        max_bytes=policy.max_bytes,
        resizing=decision.state is State.RESIZING or (decision.state is State.GROW and not refusal),
        at_max_size=decision.why if decision.state is State.AT_MAX_SIZE else "",
        obstacle=obstacle and f"the volume {claim.name} {obstacle}",
    )


def reports_of(nodes: Iterable[Mapping[str, Any]]) -> list[Report]:
    """Return the reports in the agents' statuses. The primary passes on that of the backup volume."""
    holders = [one for node in nodes for one in (node, (node.get("backup") or {}).get("space") or {})]
    return [one["growth"] for one in holders if one.get("growth")]


def line(reports: Iterable[Report]) -> str | None:
    """Return the line about growth below the table of `ha status`."""
    groups: dict[tuple[str, int], list[Report]] = {}
    for one in reports:
        groups.setdefault((one["setting"], one["max_bytes"]), []).append(one)
    parts = [
        ", ".join(map(quantity, sorted({one["bytes"] for one in group})))
        + f" of at most {quantity(ceiling)} ({setting})"
        + "".join(f", {one['claim']} is being resized" for one in group if one["resizing"])
        for (setting, ceiling), group in sorted(groups.items(), reverse=True)
    ]
    return f"volume growth: {'; '.join(parts)}" if parts else None


def obstacles(reports: Iterable[Report]) -> list[str]:
    """Return the messages on volumes that cannot grow for another reason than the ceiling."""
    return [one["obstacle"] for one in reports if one["obstacle"]]


def warnings(reports: list[Report]) -> list[str]:
    """Return the warnings of `ha status`."""
    return obstacles(reports) + [
        f"the volume {one['claim']} cannot grow beyond {quantity(one['max_bytes'])}, although {one['at_max_size']}: "
        f"raise {one['setting']}, or free space"
        for one in reports
        if one["at_max_size"]
    ]


def families(reports: Iterable[Report]) -> Iterator[Metric]:
    """Yield the metrics of the volumes that may grow."""
    ceiling = GaugeMetricFamily(
        f"{PREFIX}volume_max_size_bytes", "The size up to which the volume grows.", labels=["claim"]
    )
    reached = GaugeMetricFamily(
        f"{PREFIX}volume_at_max_size",
        "1 while the volume must grow, and has its maximum size.",
        labels=["claim"],
    )
    for one in reports:
        ceiling.add_metric([one["claim"]], one["max_bytes"])
        reached.add_metric([one["claim"]], bool(one["at_max_size"]))
    yield from (one for one in (ceiling, reached) if one.samples)
