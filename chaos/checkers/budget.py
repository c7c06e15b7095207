"""The PodDisruptionBudget: it counts the right pods, is never undercut on purpose, and evictions obey it."""

from __future__ import annotations

from collections.abc import Sequence

from chaos.checkers.history_index import HistoryIndex, Presence, presences, present_in
from chaos.checkers.verdict import Finding, finding
from chaos.events import Budget

VOLUNTARY = frozenset({"node-drained"})
"""Faults that ask the budget before they take a pod. All others may undercut it: that is what a fault is."""
GROWTH = frozenset({"members-added", "member-pending"})
"""Faults during which there are more pods."""
BLIND = "api-server-stopped"
"""While the API server is away its controllers are too, and they return up to half a minute later. Until then a
budget's status is what it was (Kubernetes: the eviction API only reads it), and no manifest can change that."""
SETTLED_S = 1.0
"""A budget's status follows its pods after a moment (its controller's), so an eviction within so many seconds
of a look at which all pods were ready may rightly be allowed."""


def budget(history: HistoryIndex) -> list[Finding]:
    """Find samples with another number of pods than promised, and those below the promise without a fault."""
    violations = []
    broken = [f for f in presences(history.faults, history.healths) if f.name not in VOLUNTARY]
    grown = [fault for fault in broken if fault.name in GROWTH]
    expected = history.run.expected_pods
    for look in history.budgets:
        is_excused = present_in(grown, look.at, look.at) or _is_empty(look, broken, history.run.members)
        if expected and look.expected != expected and not is_excused:
            violations.append(
                f"{look.name} counts {look.expected} pods at {history.clock(look.at)}, {expected} were promised"
            )
        if look.current < look.desired and not present_in(broken, look.at, look.at):
            violations.append(
                f"{look.name} has {look.current} of {look.desired} pods at {history.clock(look.at)}"
            )
    return finding("budget", "the disruption budget did not hold", violations)


def _is_empty(look: Budget, broken: Sequence[Presence], members: Sequence[str]) -> bool:
    """Return whether the budget counts nothing and allows nothing while faults have hit every member.

    Kubernetes finds the StatefulSet, and so the number to expect, by the pods that exist: for a moment there are none.
    """
    if (look.expected, look.current, look.allowed) != (0, 0, 0):
        return False
    hit = {name for fault in present_in(broken, look.at, look.at) for name in fault.on.split(",")}
    return bool(hit) and hit >= set(members)


def eviction(history: HistoryIndex) -> list[Finding]:
    """Find evictions of members that were allowed although a pod of their budget was missing.

    A drain evicts others too, which have no such budget. Not those next to a look at which none was missing: the pod
    may have come back before the eviction was decided. Nor any while the budget is not updated.
    """
    blind = [f for f in presences(history.faults, history.healths) if f.name == BLIND]
    expected = history.run.expected_pods
    asked_for = [asked for asked in history.evictions if asked.pod in history.run.members]
    whole = [asked.at for asked in asked_for if asked.ready >= expected]
    violations = []
    for number, asked in enumerate(asked_for):
        beside = asked_for[max(0, number - 1) : number + 2]
        if asked.status != 201 or any(look.ready >= expected for look in beside):
            continue
        if any(abs(at - asked.at) <= SETTLED_S for at in whole) or present_in(blind, asked.at, asked.at):
            continue
        violations.append(
            f"{asked.pod} might be evicted at {history.clock(asked.at)} with {asked.ready} of {expected} pods ready"
        )
    return finding("eviction", "evictions were allowed that break the quorum", violations)
