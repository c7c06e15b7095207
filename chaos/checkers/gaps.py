"""Measure write and read downtime, latencies, the phases of a failover, and the time to full redundancy.

A workload is one stream of client operations. To heal a fault is to undo it. The epoch is a counter that the cluster
raises for each new primary.
"""

from __future__ import annotations

import json
import math
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import accumulate, chain, pairwise
from typing import Literal

from kube_flask.chaos.checkers.history_index import (
    PHASES,
    HistoryIndex,
    injections,
    last_mark,
    presences,
    present_in,
)
from kube_flask.chaos.checkers.verdict import Finding, finding
from kube_flask.chaos.events import Decision, FaultMark, Operation, Read

LATE_S = 0.05
"""The most by which the load generator may start operations late, at the 99th percentile.

A late start distorts the measured downtime by the same amount. This limit is a tenth of the shortest downtime target
(0.5 s). On an idle machine the generator is less than 0.01 s late.
"""
HARMLESS = ("archive-stopped",)
"""The faults that must cause no downtime, and so excuse none when they overlap with another."""
WAIT_S = 0.4
"""A shorter interval between two acknowledgements is ordinary latency, and does not add to the sum of the waits."""
Gap = Literal["write_gap", "read_gap"]


def quantile(values: Iterable[float], share: float) -> float:
    """Return the nearest-rank quantile: the smallest value that `share` of all do not exceed. Raises ValueError."""
    ordered = sorted(values)
    if not ordered:
        raise ValueError("there are no values, so there is no quantile")
    return ordered[max(1, math.ceil(share * len(ordered))) - 1]


def instrument(history: HistoryIndex) -> dict[str, float]:
    """Return how late the load generator was, and how busy the machine was."""
    figures = {}
    if history.operations or history.reads:
        late = (attempt.sent - attempt.intended for attempt in chain(history.operations, history.reads))
        figures["lateness_p99"] = quantile(late, 0.99)
    if history.run.pace:
        figures["pace"] = history.run.pace
    if history.machines:
        figures["steal_max"] = max(sample.steal for sample in history.machines)
        figures["busy_mean"] = sum(sample.busy for sample in history.machines) / len(history.machines)
    return figures


def latencies(history: HistoryIndex) -> dict[str, float]:
    """Return how many attempts of each workload were acknowledged, and how long that took."""
    took: dict[str, list[float]] = defaultdict(list)
    for attempt in chain(history.operations, history.reads):
        of_it = took[attempt.workload]
        if attempt.outcome == "ok":
            of_it.append(attempt.latency)
    figures = {}
    for workload, seconds in sorted(took.items()):
        figures[f"acknowledged.{workload}"] = float(len(seconds))
        if seconds:
            figures[f"latency_p50.{workload}"] = quantile(seconds, 0.5)
            figures[f"latency_p99.{workload}"] = quantile(seconds, 0.99)
    return figures


@dataclass(frozen=True)
class Silence:
    """An interval without any acknowledgement. `end` is infinite if none ever followed."""

    begin: float
    end: float

    @property
    def length(self) -> float:
        """The length in seconds."""
        return self.end - self.begin


@dataclass(frozen=True)
class Waited:
    """The downtime of one workload."""

    silences: tuple[Silence, ...]
    longest: Silence
    rto: float
    """The longest interval's seconds, counted from a fault's injection if that lies within it."""


def by_workload(attempts: Iterable[Operation | Read]) -> dict[str, list[Operation | Read]]:
    """Group the attempts by workload, leaving out the workloads for which downtime has no meaning.

    Those have an `@` in their name: `...@instance` succeeds only while that instance is primary, and `load@...`,
    `...@retry` and `...@check` have no schedule.
    """
    found: dict[str, list[Operation | Read]] = defaultdict(list)
    for attempt in attempts:
        if "@" not in attempt.workload:
            found[attempt.workload].append(attempt)
    return dict(sorted(found.items()))


def silences(attempts: Sequence[Operation | Read], faults: Sequence[FaultMark]) -> list[Silence]:
    """Return the intervals between consecutive acknowledgements of one workload that end after the first fault.

    The last interval lasts until the last attempt has ended. It is infinite if nothing was acknowledged after the last
    fault, or none of the attempts that were sent after the last heal. A workload without any acknowledgement has no
    intervals, and makes the run invalid. If the newest attempt succeeded, the wait for older ones after it is not
    downtime, because the client had stopped.
    """
    acks = sorted(a.completed for a in attempts if a.outcome == "ok")
    if not acks:
        return []
    newest = max(attempts, key=lambda a: (a.sent, a.completed, a.outcome))
    stop = newest.completed if newest.outcome == "ok" else max(a.completed for a in attempts)
    injects = injections(faults)
    first = min(injects, default=-math.inf)
    found = [Silence(a, b) for a, b in pairwise(acks) if first < b <= stop]
    last, healed = max(injects, default=-math.inf), last_mark(faults)
    after_heal = {a.outcome for a in attempts if a.sent > healed}
    never_again = acks[-1] <= last or (after_heal and "ok" not in after_heal)
    end = math.inf if never_again else stop
    if end > max(acks[-1], first):
        found.append(Silence(acks[-1], end))
    return found


def waited(attempts: Sequence[Operation | Read], faults: Sequence[FaultMark]) -> Waited | None:
    """Return the downtime of one workload, or None if it has no interval to measure."""
    if not (found := silences(attempts, faults)):
        return None
    longest = max(found, key=lambda silence: silence.length)
    hit = min((at for at in injections(faults) if longest.begin <= at < longest.end), default=longest.begin)
    return Waited(tuple(found), longest, longest.end - hit)


def bound_of(bounds: dict[str, float], gap: str, workload: str) -> float:
    """Return a workload's own bound in seconds, or else the one for all workloads, or else infinity."""
    return bounds.get(f"{gap}.{workload}", bounds.get(gap, math.inf))


def gaps(history: HistoryIndex, gap: Gap) -> tuple[list[Finding], dict[str, float]]:
    """Find downtime that exceeds its bound, and return the longest downtime of every workload.

    Downtime during which two faults overlapped is measured but not bounded, unless it never ends.
    """
    attempts: Sequence[Operation | Read] = history.operations if gap == "write_gap" else history.reads
    figures, violations = {}, []
    present = [one for one in presences(history.faults, history.healths) if one.name not in HARMLESS]
    for workload, of_it in by_workload(attempts).items():
        if not (downtime := waited(of_it, history.faults)):
            continue
        figures[f"{gap}.{workload}"] = downtime.longest.length
        if history.faults:
            figures[f"rto.{workload}"] = downtime.rto
        bound = bound_of(history.run.bounds, gap, workload)
        for silence in downtime.silences:
            if math.isinf(silence.length):
                violations.append(
                    f"{workload}: nothing was acknowledged any more after {history.clock(silence.begin)}"
                )
            elif silence.length > bound and len(present_in(present, silence.begin, silence.end)) < 2:
                begin = history.clock(silence.begin)
                violations.append(
                    f"{workload}: {silence.length:.3f} s from {begin} on, at most {bound:g} s are allowed"
                )
    checker, who = ("write-gap", "writers") if gap == "write_gap" else ("read-gap", "readers")
    return finding(checker, f"{who} waited longer than promised", violations), figures


def waits(history: HistoryIndex) -> tuple[list[Finding], dict[str, float]]:
    """Return the sum of each workload's waits, which shows repeated stalls that the longest one hides.

    A wait is an interval without an acknowledgement that exceeds WAIT_S, and twice the workload's own interval.
    """
    figures = {}
    for name, attempts in (("write_wait", history.operations), ("read_wait", history.reads)):
        for workload, of_it in by_workload(attempts).items():
            if (waited_s := _waited_s(of_it, history)) is not None:
                figures[f"{name}.{workload}"] = waited_s
    return [], figures


def _waited_s(attempts: Sequence[Operation | Read], history: HistoryIndex) -> float | None:
    """Return one workload's sum. Its intervals are freed on return, because a large history has a million of them."""
    if not (found := silences(attempts, history.faults)):
        return None
    span_s = max(one.intended for one in attempts) - min(one.intended for one in attempts)
    usual_s = max(WAIT_S, 2 * span_s / max(1, len(attempts) - 1))
    return math.fsum(one.length for one in found if one.length > usual_s)


def redundancy(history: HistoryIndex) -> tuple[list[Finding], dict[str, float]]:
    """Measure the seconds from the last heal (or fault) until the platform was healthy and stayed so.

    The figure is infinite if it never was, which the checker `health` reports, and absent without a fault.
    """
    if not history.faults or not history.healths:
        return [], {}
    healthy_at = math.inf
    for health in reversed(history.healths):
        if health.troubles:
            break
        healthy_at = health.at
    took = max(0.0, healthy_at - last_mark(history.faults))
    bound = history.run.bounds.get("redundancy", math.inf)
    violations = [f"{took:.3f} s, at most {bound:g} s are allowed"] if bound < took < math.inf else []
    return finding("redundancy", "full redundancy came later than promised", violations), {"redundancy": took}


def health(history: HistoryIndex) -> list[Finding]:
    """Find the problems that remained at the last health check."""
    last = history.healths[-1:]
    return finding(
        "health",
        "the platform did not become healthy again",
        [trouble for sample in last for trouble in sample.troubles],
    )


# -- the steps of a failover -----------------------------------------------------------------------

AGENTS = ("noticed", "stood", "won", "promoted", "led", "confirmed")
"""The phases that the new primary's agent logs, in order.

- noticed: it first saw that the old primary had failed.
- stood, won: it started an election, and won it.
- promoted: PostgreSQL accepts writes.
- led: the new epoch is recorded.
- confirmed: enough standbys acknowledge its writes.
"""
WORKLOADS = ("direct", "pgpool")
STEPS = (*AGENTS, "pools", *WORKLOADS)
"""All steps of a failover: the agent's phases, and three that are observed from outside.

- pools: every reachable pgpool routes writes to the new primary (sampled five times a second).
- direct, pgpool: the new primary has acknowledged a write of that workload.
"""
LINE = re.compile(re.escape(PHASES) + r"\d+, seconds: (\{.*\})")


def steps_of(line: Decision) -> dict[str, float]:
    """Return when each phase ended, or nothing if there was no election, as when a primary restarts in place.

    The agent logs the line at the end of the last phase, with each phase's duration and the total.
    """
    match = LINE.fullmatch(line.text)
    took: dict[str, float] = json.loads(match[1]) if match else {}
    if not {"won", "promoted"} <= took.keys():
        return {}
    begin = line.at - took.pop("total")
    first = AGENTS[AGENTS.index(next(iter(took))) - 1]
    return dict(zip([first, *took], accumulate(took.values(), initial=begin), strict=True))


def phases(history: HistoryIndex) -> tuple[list[Finding], dict[str, float]]:
    """Return the seconds from the fault to each step, if there was exactly one fault and a promotion."""
    injects = injections(history.faults)
    if len(injects) != 1:
        return [], {}
    [begin] = injects
    elected = [line for line in history.phases if line.at > begin and steps_of(line)]
    if not elected:
        return [], {}
    reached = steps_of(elected[-1])
    promoted = reached["promoted"]
    if pools := _agreed(history, elected[-1].source, promoted):
        reached["pools"] = max(pools)
    for workload in WORKLOADS:
        acks = (op.completed for op in history.operations if op.workload == workload and op.outcome == "ok")
        if later := [at for at in acks if at >= promoted]:
            reached[workload] = min(later)
    return [], {f"until.{step}": max(0.0, at - begin) for step, at in reached.items()}


def _agreed(history: HistoryIndex, primary: str, promoted: float) -> Collection[float]:
    """Return when each pooler first routed to the new primary.

    A pooler that did so only after the fault was healed is left out, because the fault had hit that pooler too.
    """
    healed = min(
        (mark.at for mark in history.faults if mark.action == "heal" and mark.at > promoted), default=math.inf
    )
    first: dict[str, float] = {}
    for view in history.pools:
        if promoted <= view.at < healed and view.primary == primary:
            first.setdefault(view.pod, view.at)
    return first.values()
