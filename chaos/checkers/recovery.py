"""Measure recovery time: how long after a fault an ordinary application still fails or waits.

Write downtime ends with the first write that succeeds. Recovery time ends with the last client that has a problem.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from itertools import chain

from kube_flask.chaos.checkers.history_index import HistoryIndex, injections
from kube_flask.chaos.checkers.verdict import Finding, finding
from kube_flask.chaos.events import Operation, Read

SLOW_S = 2.0
"""An operation that takes longer counts like one that failed."""
PREFIX = "recovery."
CLIENTS = {
    "application": "connections",
    "application-read": "connections",
    "application-session": "sessions",
    "todos-application": "http",
}
"""The kind of client of each workload of chaos/clients/application.py."""


def recovery_times(attempts: Iterable[Operation | Read], fault_at: float) -> dict[str, float]:
    """Return the seconds from the fault until each kind of client works again; infinite if it never does.

    New connections and HTTP requests work again after the last bad one has started: every later one succeeds in time.
    An open session is blocked until its bad operation has ended.
    """
    last_bad: dict[str, float] = {}
    last_good: dict[str, float] = {}
    for one in attempts:
        if kind := CLIENTS.get(one.workload):
            last_bad.setdefault(kind, fault_at)
            if one.outcome == "ok" and one.latency <= SLOW_S:
                last_good[kind] = max(last_good.get(kind, -math.inf), one.sent)
            else:
                last_bad[kind] = max(last_bad[kind], one.completed if kind == "sessions" else one.sent)
    return {
        kind: at - fault_at if last_good.get(kind, -math.inf) > at else math.inf
        for kind, at in sorted(last_bad.items())
    }


def recovery(history: HistoryIndex) -> tuple[list[Finding], dict[str, float]]:
    """Find the clients that recovered later than their bound, counted from the run's last fault."""
    if not (injects := injections(history.faults)):
        return [], {}
    times = recovery_times(chain(history.operations, history.reads), max(injects))
    violations = [
        f"{kind}: {took:.3f} s, at most {bound:g} s are allowed"
        for kind, took in times.items()
        if took > (bound := history.run.bounds.get(PREFIX + kind, math.inf))
    ]
    figures = {PREFIX + kind: took for kind, took in times.items()}
    if removed := [line.at - max(injects) for line in history.removals if line.at > max(injects)]:
        figures["until.removed"] = max(removed)
    return finding("recovery", "the application recovered later than promised", violations), figures
