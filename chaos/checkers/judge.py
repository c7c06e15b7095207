"""From a history to a verdict, from its events alone; a run that proves nothing is invalid."""

from __future__ import annotations

import gc
import math
from collections.abc import Callable, Iterable, Iterator

from chaos.checkers import acknowledged, authority, budget, disruption, gaps
from chaos.checkers.history_index import HistoryIndex, injections, kind_of, last_mark
from chaos.checkers.verdict import CHECKERS, Finding, Verdict
from chaos.deadlines import DEADLINES
from chaos.events import PATIENT, Event

__all__ = ["CHECKERS", "Finding", "Verdict", "invalid_because", "judge"]

PLAIN: tuple[Callable[[HistoryIndex], list[Finding]], ...] = (
    acknowledged.lost,
    acknowledged.duplicated,
    acknowledged.unexpected,
    acknowledged.shown_then_lost,
    acknowledged.stale_read,
    acknowledged.non_monotonic_read,
    acknowledged.convergence,
    authority.outside_newest_history,
    authority.promotion,
    disruption.failover,
    disruption.ended_session,
    disruption.bulk_load,
    budget.budget,
    budget.eviction,
    gaps.health,
)
MEASURING: tuple[Callable[[HistoryIndex], tuple[list[Finding], dict[str, float]]], ...] = (
    authority.deposed_answer,
    lambda history: gaps.gaps(history, "write_gap"),
    lambda history: gaps.gaps(history, "read_gap"),
    gaps.phases,
    gaps.redundancy,
)


def judge(events: Iterable[Event]) -> Verdict:
    """Return what the events of one history prove.

    Holds what it needs of the events and not the events: give it `chaos.history.stream(path)`.
    """
    # The garbage collector would look at all events again and again, of which none is in a cycle.
    collects = gc.isenabled()
    gc.disable()
    try:
        history = HistoryIndex(events)
        findings = [found for check in PLAIN for found in check(history)]
        figures = {
            **gaps.instrument(history),
            **gaps.latencies(history),
            "fresh_reads": float(len(acknowledged.fresh_reads(history))),
        }
        for measure in MEASURING:
            found, measured = measure(history)
            findings += found
            figures |= measured
    finally:
        if collects:
            gc.enable()
    findings.sort(key=lambda found: CHECKERS.index(found.checker))
    why = tuple(invalid_because(history, figures))
    return Verdict(history.run, not why, why, tuple(findings), figures)


def invalid_because(history: HistoryIndex, figures: dict[str, float]) -> list[str]:
    """Return one sentence for each reason why nothing can be said; an empty list means that it can."""
    looked = [*_unknown_run(history), *_unread(history), *_unserved(history), *_unseen(history)]
    return [*looked, *_disturbed(history, figures)]


def _unknown_run(history: HistoryIndex) -> Iterator[str]:
    if not history.runs:
        yield "No line tells which run it is: the history is not from the instrument, or its beginning is missing."
    elif len(history.runs) > 1:
        yield f"It holds {len(history.runs)} runs: judge the file of each run alone."
    elif not history.run.members:
        yield "Its run has no members, so nobody can be asked what is stored."
    if history.twice:
        yield f"{history.twice[0]} was written by two operations, so nobody knows which one is stored."


def _unread(history: HistoryIndex) -> Iterator[str]:
    """Rows must be known of all members, and from a moment at which nothing went on any more.

    Unless they had all their time and did not get well: who stays away cannot be asked, which `health` finds.
    """
    if gaps.health(history) and history.healths[-1].at >= last_mark(history.faults) + DEADLINES.healthy:
        return
    quiet = max([last_mark(history.faults), *(op.completed for op in history.operations)])
    for of in sorted({kind_of(op.workload) for op in history.operations}):
        for member in history.run.members:
            rows = history.rows.get((member, of))
            if rows is None or not rows.complete:
                yield f"What {member} holds of {of} was not read back to its end."
            elif rows.at < quiet:
                yield f"What {member} holds of {of} was read back while clients still wrote or something was broken."


def _unserved(history: HistoryIndex) -> Iterator[str]:
    inject = min(injections(history.faults), default=math.inf)
    writers, readers = gaps.by_workload(history.operations), gaps.by_workload(history.reads)
    for workload, attempts in [*writers.items(), *readers.items()]:
        first = min((a.completed for a in attempts if a.outcome == "ok"), default=None)
        if first is None:
            yield f"Nothing of {workload} was acknowledged at all."
        elif first > inject:
            yield f"Nothing of {workload} was acknowledged before the fault, so there is no gap to measure."
    if not writers:
        yield "Nobody wrote anything."
    if "read_gap" in history.run.bounds and not readers:
        yield "It bounds read_gap, and nobody read anything."
    if "ended_sessions" in history.run.bounds and not any(name.endswith(PATIENT) for name in writers):
        yield f"It bounds ended_sessions, and no {PATIENT} workload ran."
    for name in history.run.bounds:
        gap, _, workload = name.partition(".")
        if workload and workload not in (writers if gap == "write_gap" else readers):
            yield f"It bounds {gap} of {workload}, of which there is nothing."


def _unseen(history: HistoryIndex) -> Iterator[str]:
    if len(history.run.members) > 1 and not any(s.role == "primary" for s in history.samples):
        yield "Nobody was seen as primary, so the newest history is unknown: the observers did not run."
    if history.run.expected_pods and not history.budgets:
        yield "Nobody looked at the disruption budget."
    if not history.healths or history.healths[-1].at < last_mark(history.faults):
        yield "Nobody looked whether it got well again after the last fault."


def _disturbed(history: HistoryIndex, figures: dict[str, float]) -> Iterator[str]:
    late = figures.get("lateness_p99", 0.0)
    if not late <= gaps.LATE_S:
        yield (
            f"The generator was late: 1 of 100 attempts began {late:.3f} s or more after its time, "
            f"{gaps.LATE_S:g} s are allowed. The machine was too busy to measure."
        )
    for look in history.machines:
        if look.restored:
            yield (
                f"The virtual machine was moved or restored from a snapshot at {history.clock(look.at)}: "
                "clients and servers stood still together."
            )
