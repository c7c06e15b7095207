"""Present the checksum scan's results as metrics."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client import Metric
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

from ha.net.http import PREFIX
from ha.postgres.monitoring.status import NodeStatus

__all__ = ["corruption_families"]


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
