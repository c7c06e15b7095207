"""Check the time that clients lose, and their errors, for each pair of a condition and an event (chaos/pairs/).

A pair is recorded as a fault named CONDITION+EVENT, which is healed when the event is over. The pairs divide the whole
history among them, so that no wait is left out: the first also answers for the start of the condition, and the last for
its end and the recovery.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from statistics import fmean

from kube_flask.chaos.checkers.gaps import WAIT_S, by_workload, silences
from kube_flask.chaos.checkers.history_index import HistoryIndex, presences
from kube_flask.chaos.checkers.verdict import CLIENT_ERROR, CLIENT_WAIT, Finding, finding
from kube_flask.chaos.events import LOGIN_FAILED, Operation, Read
from kube_flask.chaos.pairs.plan import AND, SWITCHOVER

LOST_S, LOST_IN_SWITCHOVER_S = 1.0, 4.0
CLOSED_BY_SWITCHOVER = "pgpool"
"""Name prefix of the workloads at port 5432, whose sessions a switchover must close. Those of PgBouncer survive it."""


@dataclass(frozen=True)
class Window:
    """The part of a history that belongs to one pair."""

    pair: str
    begin: float
    end: float

    def has(self, moment: float) -> bool:
        """Return whether the moment belongs to this pair."""
        return self.begin <= moment < self.end


def allowed_s(pair: str) -> float:
    """Return how many seconds a client may lose in a pair."""
    return LOST_IN_SWITCHOVER_S if pair.endswith(SWITCHOVER) else LOST_S


def windows(history: HistoryIndex) -> list[Window]:
    """Return the pairs of a history in order. Each ends when its event is over, and the next begins then."""
    pairs = [one for one in presences(history.faults, ()) if AND in one.name]
    edges = [-math.inf, *(one.healed for one in pairs[:-1]), math.inf]
    return [Window(one.name, edges[number], edges[number + 1]) for number, one in enumerate(pairs)]


def _is_error(attempt: Operation | Read, pair: str) -> bool:
    may_be_closed = pair.endswith(SWITCHOVER) and attempt.workload.startswith(CLOSED_BY_SWITCHOVER)
    return attempt.outcome != "ok" and (attempt.error.startswith(LOGIN_FAILED) or not may_be_closed)


def pairs(history: HistoryIndex) -> tuple[list[Finding], dict[str, float]]:
    """Find the clients that lost too much time or got an error. Return each pair's waits, errors and CPU load."""
    slow, failed, figures = [], [], {}
    for window in windows(history):
        pair, errors = window.pair, []
        for workload, attempts in by_workload(history.operations).items():
            found = silences(attempts, history.faults)
            waits = [one for one in found if one.length > WAIT_S and window.has(one.begin)]
            lost_s = figures[f"pair_wait.{pair}.{workload}"] = math.fsum(one.length for one in waits)
            if lost_s > allowed_s(pair):
                listed = ", ".join(f"{one.length:.1f} s from {history.clock(one.begin)}" for one in waits)
                slow.append(f"{pair}: {workload} lost {lost_s:.2f} s of {allowed_s(pair):g} s: {listed}")
            errors += [one for one in attempts if window.has(one.sent) and _is_error(one, pair)]
        failed += [f"{pair}: {one.workload} at {history.clock(one.sent)}: {one.error}" for one in errors]
        figures[f"pair_errors.{pair}"] = float(len(errors))
        if busy := [sample.busy for sample in history.machines if window.has(sample.at)]:
            figures[f"pair_busy.{pair}"] = fmean(busy)
    return [
        *finding(CLIENT_WAIT, "clients of a healthy primary lost too much time", slow),
        *finding(CLIENT_ERROR, "logins or writes to a healthy primary failed", failed),
    ], figures
