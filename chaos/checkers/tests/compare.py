"""Run each production checker and its reference implementation in a comparable form."""

from collections.abc import Callable, Sized
from typing import Any

from chaos.checkers.tests import reference as slow
from chaos.checkers.tests import reference_time as slow_time
from chaos.checkers.tests.reference import Events
from kube_flask.chaos.checkers import acknowledged, authority, budget, disruption, gaps, recovery, status
from kube_flask.chaos.checkers.history_index import HistoryIndex
from kube_flask.chaos.checkers.verdict import Finding
from kube_flask.chaos.events import Operation, Read

Answer = tuple[int, dict[str, float]]
"""The number of violations, and the measured figures."""

FAST: dict[str, Callable[[Any], Any]] = {
    "lost": lambda history: acknowledged.lost(history),
    "duplicated": lambda history: acknowledged.duplicated(history),
    "unexpected": lambda history: acknowledged.unexpected(history),
    "shown-then-lost": lambda history: acknowledged.shown_then_lost(history),
    "outside-newest-history": lambda history: authority.outside_newest_history(history),
    "stale-read": lambda history: acknowledged.stale_read(history),
    "non-monotonic-read": lambda history: acknowledged.non_monotonic_read(history),
    "deposed-answer": lambda history: authority.deposed_answer(history),
    "promotion": lambda history: authority.promotion(history),
    "failover": lambda history: disruption.failover(history),
    "removal": lambda history: disruption.removal(history),
    "ended-session": lambda history: disruption.ended_session(history),
    "bulk-load": lambda history: disruption.bulk_load(history),
    "write-gap": lambda history: gaps.gaps(history, "write_gap"),
    "read-gap": lambda history: gaps.gaps(history, "read_gap"),
    "recovery": lambda history: recovery.recovery(history),
    "redundancy": lambda history: gaps.redundancy(history),
    "budget": lambda history: budget.budget(history),
    "eviction": lambda history: budget.eviction(history),
    "convergence": lambda history: acknowledged.convergence(history),
    "health": lambda history: gaps.health(history),
    "false-healthy": lambda history: status.false_healthy(history),
}
SLOW: dict[str, Callable[[Events], Any]] = {
    "lost": slow.lost,
    "duplicated": slow.duplicated,
    "unexpected": slow.unexpected,
    "shown-then-lost": slow.shown_then_lost,
    "outside-newest-history": slow_time.outside_newest_history,
    "stale-read": slow.stale_read,
    "non-monotonic-read": slow.non_monotonic_read,
    "deposed-answer": slow_time.deposed_answer,
    "promotion": slow_time.promotion,
    "failover": slow_time.failover,
    "removal": slow_time.removal,
    "ended-session": slow_time.ended_session,
    "bulk-load": slow_time.bulk_load,
    "write-gap": lambda events: slow_time.gaps(events, Operation, "write_gap"),
    "read-gap": lambda events: slow_time.gaps(events, Read, "read_gap"),
    "recovery": slow_time.recovery,
    "redundancy": slow.redundancy,
    "budget": slow.budget,
    "eviction": slow.eviction,
    "convergence": slow.convergence,
    "health": slow.health,
    "false-healthy": slow_time.false_healthy,
}


def fast(checker: str, events: Events) -> Answer:
    """Run a production checker, and assert that its findings carry its name."""
    found, figures = _parts(FAST[checker](HistoryIndex(events)))
    findings: list[Finding] = list(found)  # type: ignore[call-overload]
    assert {one.checker for one in findings} <= {checker}
    assert len(findings) <= 1
    return sum(one.count for one in findings), figures


def obvious(checker: str, events: Events) -> Answer:
    """Run the reference implementation."""
    found, figures = _parts(SLOW[checker](events))
    return len(found), figures


def _parts(answer: Any) -> tuple[Sized, dict[str, float]]:
    return answer if isinstance(answer, tuple) else (answer, {})
