"""Log and count the sessions that an agent terminates. docs/reference/interventions.md describes each reason."""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from enum import StrEnum, auto

from prometheus_client import Metric
from prometheus_client.core import CounterMetricFamily

__all__ = ["Reason", "counts", "record", "termination_families"]

log = logging.getLogger("ha.terminations")


class Reason(StrEnum):
    """The values of the metric's label `reason`."""

    MEMORY = auto()
    TEMP_FILES = auto()
    DEAD_CLIENT = auto()
    BLOCKS_REPLAY = auto()
    OLD_TRANSACTION = auto()
    FETCHED_WAL = auto()
    SHUTDOWN = auto()
    STALE_SLOT = auto()
    SILENT_STANDBY = auto()
    FORMER_PRIMARY = auto()
    LOST_INSTANCE = auto()
    LOCKED_OUT = auto()


_lock = threading.Lock()
_counts = dict.fromkeys(Reason, 0)


def record(reason: Reason, session: str, why: str) -> None:
    """Log and count one terminated session. Any thread may call this."""
    with _lock:
        _counts[reason] += 1
    log.warning("terminating %s (reason=%s): %s", session, reason, why)


def counts() -> dict[Reason, int]:
    """Return the number of terminations since this agent started."""
    with _lock:
        return dict(_counts)


def termination_families() -> Iterator[Metric]:
    """Yield the metric. Every reason starts at 0, so that Prometheus sees the first termination as an increase."""
    family = CounterMetricFamily(
        "kube_flask_terminations", "Sessions that this agent terminated.", labels=["reason"]
    )
    for reason, count in counts().items():
        family.add_metric([reason.value], count)
    yield family
