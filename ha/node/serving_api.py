"""The route and the metrics that say whether the primary serves a new client."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import asdict
from typing import Any

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ha.failover.instance import Instance
from ha.net.http import PREFIX, Answer
from ha.postgres.monitoring.serving import (
    ANSWER_S,
    SCRAPE_S,
    PrimaryCheck,
    Verdict,
    patiently,
    serving_family,
)

__all__ = ["ServingApi", "serving_families"]


class ServingApi:
    """Runs the primary's check for a request or a scrape. Other instances report nothing."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._check = patiently(
            PrimaryCheck(instance.settings, lambda: bool(instance.declared.now.pg_hba)).run
        )

    def _verdict(self, within_s: float) -> Verdict | None:
        return self._check.start()(time.monotonic() + within_s)

    def answer(self, _: Any) -> Answer:
        """Handle GET /serving."""
        verdict = self._verdict(ANSWER_S) if self._instance.control.primary else None
        return Answer(200, {"primary": asdict(verdict)} if verdict else {})

    def families(self) -> Iterator[Metric]:
        """Yield the metrics of one scrape."""
        if self._instance.control.primary:
            yield from serving_families(self._verdict(SCRAPE_S), self._instance.control.prober.commit_wait_s)


def serving_families(verdict: Verdict | None, commit_wait_s: float) -> Iterator[Metric]:
    """Yield a primary's metrics."""
    yield serving_family({"primary": verdict})
    yield GaugeMetricFamily(f"{PREFIX}commit_wait_seconds", "How long a commit waits.", value=commit_wait_s)
    if verdict and verdict.limit:
        yield GaugeMetricFamily(f"{PREFIX}connections", "Sessions on the primary.", value=verdict.used)
        yield GaugeMetricFamily(
            f"{PREFIX}connections_limit", "Sessions at which ordinary roles are refused.", value=verdict.limit
        )
