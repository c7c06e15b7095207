"""HTTP clients that write during a fault, and the check that all their requests succeeded."""

from __future__ import annotations

from itertools import pairwise

from e2e.conftest import Measured
from kube_flask.chaos.events import Operation
from kube_flask.chaos.experiment import SHARE_TESTED, Experiment, load
from kube_flask.chaos.history import stream
from kube_flask.chaos.run import Recording
from kube_flask.chaos.targets.clients import POSTS

__all__ = ["assert_all_served", "with_http_writers"]

WRITE_RATES = {"todos": 2.0, "todos-form": 2.0}
"""Requests per second: enough to detect a short outage."""


def with_http_writers(name: str) -> Experiment:
    """Load an experiment with the HTTP writers as its main clients."""
    experiment = load(name).slowed(SHARE_TESTED)
    return experiment.model_copy(update={"workloads": experiment.workloads | WRITE_RATES})


def assert_all_served(live: Recording, measured: Measured) -> None:
    """Assert that every HTTP write succeeded, and record the write downtime and the longest latency."""
    events = (event for event in stream(live.path) if isinstance(event, Operation))
    writes = [event for event in events if event.workload in POSTS]
    done = sorted(each.completed for each in writes)
    measured("requests", len(writes))
    measured("pause", round(max(after - before for before, after in pairwise(done)), 2))
    measured("longest", round(max(each.completed - each.intended for each in writes), 2))
    failed = [each for each in writes if each.outcome != "ok"]
    assert not failed, f"{len(failed)} of {len(writes)} requests failed; the first: {failed[0]}"
