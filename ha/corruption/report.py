"""Present the checksum scan's results in `ha status` and as metrics."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from prometheus_client import Metric
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

from ha.net.http import PREFIX
from ha.postgres.monitoring.status import NodeStatus

__all__ = ["corruption_families", "corruption_problems", "corruption_warnings"]


def corruption_problems(nodes: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return one message for each instance that has confirmed damage."""
    return [
        f"instance {node['name']} has corrupt pages (checksum failures) in {', '.join(node['corrupt'])}"
        for node in nodes
        if node.get("corrupt")
    ]


def corruption_warnings(nodes: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return one message for each instance that is still locating a checksum failure."""
    return [
        f"instance {node['name']} had a checksum failure in {', '.join(node['suspect'])}, "
        "and is searching for the relation"
        for node in nodes
        if node.get("suspect")
    ]


def corruption_families(me: NodeStatus, failures: int) -> Iterator[Metric]:
    """Yield the scan's metrics. failures: the sum of PostgreSQL's own counters."""
    corrupt = GaugeMetricFamily(
        f"{PREFIX}corrupt", "1 for each relation that has a corrupt page.", labels=["relation"]
    )
    for name in me.corrupt:
        corrupt.add_metric([name], 1)
    yield corrupt
    yield CounterMetricFamily(
        f"{PREFIX}checksum_failures", "Checksum failures that PostgreSQL has counted.", value=failures
    )
    if me.verified_ago_s is not None:
        yield GaugeMetricFamily(
            f"{PREFIX}verified_age_seconds",
            "Time since the last complete checksum scan without damage began.",
            value=me.verified_ago_s,
        )
