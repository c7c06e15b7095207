"""Run all checkers on a history, and decide whether the run is valid.

A history is the log of all events of one run. Each checker tests one guarantee against it.
"""

from __future__ import annotations

import gc
import math
from collections.abc import Callable, Iterable, Iterator

from kube_flask.chaos.checkers import (
    acknowledged,
    authority,
    budget,
    disruption,
    gaps,
    pairs,
    recovery,
    status,
)
from kube_flask.chaos.checkers.history_index import HistoryIndex, injections, kind_of, last_mark
from kube_flask.chaos.checkers.verdict import CHECKERS, OF_PAIRS, Finding, Verdict
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import PATIENT, Event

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
    disruption.removal,
    disruption.ended_session,
    disruption.bulk_load,
    budget.budget,
    budget.eviction,
    gaps.health,
    status.false_healthy,
)
MEASURING: tuple[Callable[[HistoryIndex], tuple[list[Finding], dict[str, float]]], ...] = (
    authority.deposed_answer,
    lambda history: gaps.gaps(history, "write_gap"),
    lambda history: gaps.gaps(history, "read_gap"),
    gaps.waits,
    pairs.pairs,
    recovery.recovery,
    gaps.phases,
    gaps.redundancy,
)


def judge(events: Iterable[Event]) -> Verdict:
    """Return the verdict for one history's events.

    To save memory, pass `chaos.history.stream(path)` instead of a list: only what the checkers need is kept.
    """
    # The garbage collector would scan all events repeatedly, although none of them is in a cycle.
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
    findings.sort(key=lambda found: (*CHECKERS, *OF_PAIRS).index(found.checker))
    why = tuple(invalid_because(history, figures))
    return Verdict(history.run, not why, why, tuple(findings), figures)


def invalid_because(history: HistoryIndex, figures: dict[str, float]) -> list[str]:
    """Return the reasons why the run proves nothing. An empty list means that it is valid."""
    looked = [*_unknown_run(history), *_unread(history), *_unserved(history), *_unseen(history)]
    return [*looked, *status.unsampled(history), *_disturbed(history, figures)]


def _unknown_run(history: HistoryIndex) -> Iterator[str]:
    if not history.runs:
        yield "The history has no run event: the chaos suite did not write it, or its beginning is missing."
    elif len(history.runs) > 1:
        yield f"The history has {len(history.runs)} runs: judge each run's file separately."
    elif not history.run.members:
        yield "The run lists no instances, so the stored rows are unknown."
    if history.twice:
        yield f"{history.twice[0]} was written by two operations, so it is unknown which one is stored."


def _unread(history: HistoryIndex) -> Iterator[str]:
    """Yield a reason unless every instance's rows were read after all writes and faults had ended.

    An instance that never recovered cannot be read. That is a finding of the checker `health`, and not an invalid run.
    """
    if gaps.health(history) and history.healths[-1].at >= last_mark(history.faults) + DEADLINES.healthy:
        return
    quiet = max([last_mark(history.faults), *(op.completed for op in history.operations)])
    for of in sorted({kind_of(op.workload) for op in history.operations}):
        for member in history.run.members:
            rows = history.rows.get((member, of))
            if rows is None or not rows.complete:
                yield f"The table {of} on {member} was not read back completely."
            elif rows.at < quiet:
                yield f"The table {of} on {member} was read back while clients still wrote or a fault was present."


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
        yield "No client wrote anything."
    if "read_gap" in history.run.bounds and not readers:
        yield "The experiment bounds read_gap, but no client read anything."
    if "ended_sessions" in history.run.bounds and not any(name.endswith(PATIENT) for name in writers):
        yield f"The experiment bounds ended_sessions, but no {PATIENT} workload ran."
    for name in history.run.bounds:
        gap, _, workload = name.partition(".")
        if (
            workload
            and gap in ("write_gap", "read_gap")
            and workload not in (writers if gap == "write_gap" else readers)
        ):
            yield f"The experiment bounds {gap} of {workload}, but that workload did not run."


def _unseen(history: HistoryIndex) -> Iterator[str]:
    if len(history.run.members) > 1 and not any(s.role == "primary" for s in history.samples):
        yield "No instance was seen as primary, so the newest history is unknown: the observers did not run."
    if history.run.expected_pods and not history.budgets:
        yield "The disruption budget was never sampled."
    if not history.healths or history.healths[-1].at < last_mark(history.faults):
        yield "The platform's health was not checked after the last fault."


def _disturbed(history: HistoryIndex, figures: dict[str, float]) -> Iterator[str]:
    late = figures.get("lateness_p99", 0.0)
    if not late <= gaps.LATE_S:
        yield (
            f"The generator was late: 1 of 100 attempts began {late:.3f} s or more after its time, "
            f"{gaps.LATE_S:g} s are allowed. The machine was too busy to measure."
        )
    for sample in history.machines:
        if sample.restored:
            yield (
                f"The virtual machine was moved or restored from a snapshot at {history.clock(sample.at)}: "
                "clients and servers were frozen together."
            )
