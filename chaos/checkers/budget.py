"""Check that the PodDisruptionBudget counts the right pods, and that no voluntary disruption violates it."""

from __future__ import annotations

from collections.abc import Sequence

from kube_flask.chaos.checkers.history_index import HistoryIndex, Presence, presences, present_in
from kube_flask.chaos.checkers.verdict import Finding, finding
from kube_flask.chaos.events import Budget

VOLUNTARY = frozenset({"node-drained"})
"""Faults that use the eviction API and must respect the budget. All other faults may violate it."""
GROWTH = frozenset({"members-added", "member-pending"})
"""Faults that scale the cluster up, so that the budget may expect more pods than usual."""
BLIND = "api-server-stopped"
"""The fault during which a budget's status is not updated.

The controllers are down together with the API server, and return up to half a minute after it. Until then the eviction
API decides on a stale status, which no manifest can prevent.
"""
SETTLED_S = 1.0
"""A budget's status lags behind its pods. An eviction is excused if all pods were ready within this many seconds."""


def budget(history: HistoryIndex) -> list[Finding]:
    """Find samples in which the budget expects the wrong number of pods, or is violated without a fault."""
    violations = []
    broken = [f for f in presences(history.faults, history.healths) if f.name not in VOLUNTARY]
    grown = [fault for fault in broken if fault.name in GROWTH]
    expected = history.run.expected_pods
    for sample in history.budgets:
        is_excused = present_in(grown, sample.at, sample.at) or _is_empty(sample, broken, history.run.members)
        if expected and sample.expected != expected and not is_excused:
            violations.append(
                f"{sample.name} counts {sample.expected} pods at {history.clock(sample.at)}, {expected} were promised"
            )
        if sample.current < sample.desired and not present_in(broken, sample.at, sample.at):
            violations.append(
                f"{sample.name} has {sample.current} of {sample.desired} pods at {history.clock(sample.at)}"
            )
    return finding("budget", "the disruption budget did not hold", violations)


def _is_empty(sample: Budget, broken: Sequence[Presence], members: Sequence[str]) -> bool:
    """Return whether the budget is empty because faults have removed every instance's pod.

    Kubernetes finds the StatefulSet, and so the expected number, through the existing pods, and briefly there are none.
    """
    if (sample.expected, sample.current, sample.allowed) != (0, 0, 0):
        return False
    hit = {name for fault in present_in(broken, sample.at, sample.at) for name in fault.on.split(",")}
    return bool(hit) and hit >= set(members)


def eviction(history: HistoryIndex) -> list[Finding]:
    """Find evictions of instances that were allowed although another instance's pod was not ready.

    An eviction is excused if all pods were ready at the previous or the next eviction request, because the missing pod
    may have been ready when the API server decided. Evictions are also excused while the budget's status is not
    updated.
    """
    blind = [f for f in presences(history.faults, history.healths) if f.name == BLIND]
    expected = history.run.expected_pods
    asked_for = [asked for asked in history.evictions if asked.pod in history.run.members]
    whole = [asked.at for asked in asked_for if asked.ready >= expected]
    violations = []
    for number, asked in enumerate(asked_for):
        beside = asked_for[max(0, number - 1) : number + 2]
        if asked.status != 201 or any(sample.ready >= expected for sample in beside):
            continue
        if any(abs(at - asked.at) <= SETTLED_S for at in whole) or present_in(blind, asked.at, asked.at):
            continue
        violations.append(
            f"{asked.pod} might be evicted at {history.clock(asked.at)} with {asked.ready} of {expected} pods ready"
        )
    return finding("eviction", "evictions were allowed that break the quorum", violations)
