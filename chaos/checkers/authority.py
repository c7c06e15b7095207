"""Check for split brain: only the newest primary answers, and a deposed one stops in time.

A primary is deposed once another instance has become primary in a higher term. A term is the pair of epoch and
PostgreSQL timeline. The epoch is a counter that the cluster raises for each new primary. A recorder is a script that
samples an instance, and tries to write to it, from inside its container.
"""

from __future__ import annotations

import math
from itertools import pairwise

from kube_flask.chaos.checkers.history_index import HistoryIndex, presences, present_in
from kube_flask.chaos.checkers.primaries import Primaries, Term
from kube_flask.chaos.checkers.verdict import Finding, finding
from kube_flask.chaos.events import Operation, Read

FREEZES = "node-paused"
STOOD_STILL_S = 2.0
"""A longer gap between two samples means that the node was frozen. It exceeds the recorder's query timeout."""


def frozen_intervals(history: HistoryIndex) -> dict[str, list[tuple[float, float]]]:
    """Return, for each instance, the intervals in which its node was frozen and could not act or answer.

    They show as gaps in the samples of the recorder on that node, which keeps sampling when only the database hangs.
    The time of the heal event would be too late, because a thawed node acts before the heal command returns.
    """
    freezes = [each for each in presences(history.faults, history.healths) if each.name == FREEZES]
    found = {}
    for member in history.run.members:
        own = [s.at for s in history.samples if s.member == member and s.where == "node"]
        found[member] = [
            (slept, woke)
            for slept, woke in pairwise(own)
            if woke - slept > STOOD_STILL_S and present_in(freezes, slept, woke)
        ]
    return found


def outside_newest_history(history: HistoryIndex) -> list[Finding]:
    """Find acknowledged writes that are missing on the newest primary that acknowledged any.

    A late acknowledgement by an old primary is harmless if the newest primary has that write.
    """
    newest = Primaries(history).newest()
    if newest is None:
        return []
    outside = [
        history.by_value[value]
        for of, values in history.acknowledged.items()
        if (rows := history.rows.get((newest.member, of))) and rows.complete
        for value in values - rows.values
    ]

    def describe(op: Operation) -> str:
        late = op.completed - newest.at
        when = f"{abs(late):.3f} s {'after' if late >= 0 else 'before'} the first of {newest.member}"
        return f"{op.value} ({op.workload}) acknowledged by {op.server or 'an unknown server'}, {when}"

    outside.sort(key=lambda op: op.completed)
    what = (
        f"acknowledged writes are not in the history of {newest.member}, the newest primary that acknowledged"
    )
    return finding("outside-newest-history", what, outside, describe)


def deposed_answer(history: HistoryIndex) -> tuple[list[Finding], dict[str, float]]:
    """Find answers that an instance gave as primary after another one had become primary in a higher term.

    Such answers are allowed for `bounds["deposed"]` seconds after the last fault before that promotion, or after the
    promotion if there was no fault. Time during which the instance's node was frozen does not count. The measurement
    `deposed_s` is the longest time that a deposed primary kept answering. It is absent without a promotion.
    """
    primaries, frozen = Primaries(history), frozen_intervals(history)
    bound, longest, violations = history.run.bounds.get("deposed", math.inf), 0.0, []
    for member, asked, answered, what in _answers(history, primaries):
        since = primaries.deposed_since(member, asked)
        if since is None:
            continue
        still = sum(max(0.0, min(woke, answered) - max(slept, since)) for slept, woke in frozen[member])
        took = answered - since - still
        longest = max(longest, took)
        if took > bound:
            violations.append(
                f"{member} {what} at {history.clock(answered)}, {took:.3f} s after it was deposed"
            )
    found = finding("deposed-answer", f"a deposed primary answered for more than {bound:g} s", violations)
    return found, {"deposed_s": longest} if primaries.promotions or longest else {}


def _answers(history: HistoryIndex, primaries: Primaries) -> list[tuple[str, float, float, str]]:
    """Return the answers of instances that were not the newest primary when the request was sent."""
    found = [
        (s.member, s.at, s.at, f"called itself primary of {_format_term(primaries.term(s))}")
        for s in history.samples
        if s.role == "primary" and primaries.is_below(s)
    ]
    attempts: list[Operation | Read] = [*history.operations, *history.reads]
    for attempt in attempts:
        if attempt.outcome == "ok" and attempt.server and primaries.is_from_deposed(attempt):
            what = "acknowledged" if isinstance(attempt, Operation) else "answered a read of"
            found.append((attempt.server, attempt.sent, attempt.completed, f"{what} {attempt.value}"))
    return sorted(found, key=lambda answer: answer[2])


def _format_term(term: Term) -> str:
    epoch, timeline = term
    return f"epoch {epoch}, timeline {timeline}" if epoch else f"timeline {timeline}"


def promotion(history: HistoryIndex) -> list[Finding]:
    """Find promotions and self-fencing of primaries, if there were more than `bounds["promotions"]`.

    A primary that fenced itself may resume in its old term, so only its agent's log line reveals that.
    """
    found = [(new.at, f"{new.member} was promoted") for new in Primaries(history).promotions]
    found += [(line.at, f"{line.source}: {line.text}") for line in history.ends]
    if len(found) <= history.run.bounds.get("promotions", math.inf):
        return []
    violations = [f"{what} at {history.clock(at)}" for at, what in sorted(found)]
    return finding("promotion", "the primary was replaced or fenced without need", violations)
