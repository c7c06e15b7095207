"""Disruption that the fault did not require: failovers, removed pods, ended sessions, and a failed bulk load.

The epoch is a counter that the cluster raises for each new primary. `bounds` are the limits that the experiment sets.
"""

from __future__ import annotations

import math

from kube_flask.chaos.checkers.history_index import HistoryIndex
from kube_flask.chaos.checkers.verdict import Finding, finding
from kube_flask.chaos.events import BULK, SESSION_ENDED, Operation, Sample


def failover(history: HistoryIndex) -> list[Finding]:
    """Find elections and new epochs after the `bounds["failovers"]` failovers that the fault requires.

    A required failover may take several elections, and is over when its primary is seen in the new epoch. Any other
    election counts even if it is lost, because its candidate and its voters stop replicating for it.
    """
    allowed, changes = history.run.bounds.get("failovers", math.inf), _new_epochs(history)
    if len(changes) < allowed:
        return []
    required = math.ceil(allowed)
    since = changes[required - 1].at if required else -math.inf
    found = [(new.at, f"{new.member} is primary in epoch {new.epoch}") for new in changes[required:]]
    found += [(line.at, f"{line.source}: {line.text}") for line in history.elections if line.at > since]
    examples = [f"{what} at {history.clock(at)}" for at, what in sorted(found)]
    return finding("failover", "there were elections or failovers that the fault did not require", examples)


def _new_epochs(history: HistoryIndex) -> list[Sample]:
    """Return the first sample of a primary in each epoch above the one in which the run began."""
    firsts: list[Sample] = []
    highest = -math.inf
    for sample in history.samples:
        if sample.role == "primary" and sample.epoch is not None and sample.epoch > highest:
            highest = sample.epoch
            firsts.append(sample)
    return firsts[1:]


def removal(history: HistoryIndex) -> list[Finding]:
    """Find the pods that were taken out of their Services, if that happened more often than `bounds["removals"]`."""
    if len(history.removals) <= history.run.bounds.get("removals", math.inf):
        return []
    lines = [f"{line.source} at {history.clock(line.at)}: {line.text}" for line in history.removals]
    return finding("removal", "pods left their Services without need", lines)


def ended_session(history: HistoryIndex) -> list[Finding]:
    """Find the sessions that the platform closed, if there are more than `bounds["ended_sessions"]`."""
    ended = [op for op in history.operations if op.error.startswith(SESSION_ENDED)]
    if len(ended) <= history.run.bounds.get("ended_sessions", math.inf):
        return []

    def describe(op: Operation) -> str:
        return f"{op.session} at {history.clock(op.completed)}: {op.error.removeprefix(SESSION_ENDED)}"

    return finding("ended-session", "the platform closed client sessions without need", ended, describe)


def bulk_load(history: HistoryIndex) -> list[Finding]:
    """Find the statements of a bulk load that failed."""
    failed = [op for op in history.operations if op.workload.startswith(BULK) and op.outcome != "ok"]

    def describe(op: Operation) -> str:
        return f"{op.workload.removeprefix(BULK)} at {history.clock(op.completed)}: {op.error}"

    return finding("bulk-load", "a statement of the bulk load failed", failed, describe)
