"""Work out from the samples which instance was primary when, and in which term.

A term is the pair of epoch and PostgreSQL timeline. The epoch is a counter that the cluster raises for each new
primary. A primary is deposed once another instance has become primary in a higher term.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from operator import attrgetter

from kube_flask.chaos.checkers.history_index import HistoryIndex
from kube_flask.chaos.events import Operation, Read, Sample

Term = tuple[int, int]
"""Epoch and timeline. The epoch is written shortly after a promotion, so until then the timeline orders the terms."""


AT = attrgetter("at")
LOSSY = "link-lossy"


@dataclass(frozen=True)
class Primary:
    """An instance that was first seen as primary at `at`, in a term above all earlier ones."""

    term: Term
    member: str
    at: float


def last_until[Seen: (Sample, Primary)](seen: Sequence[Seen], moment: float) -> Seen | None:
    """Return the last entry up to a time. `seen` must be sorted by time."""
    number = bisect_right(seen, moment, key=AT)
    return seen[number - 1] if number else None


def first_from[Seen: (Sample, Primary)](seen: Sequence[Seen], moment: float) -> Seen | None:
    """Return the first entry from a time on. `seen` must be sorted by time."""
    number = bisect_left(seen, moment, key=AT)
    return seen[number] if number < len(seen) else None


def _first_epochs(primaries: Sequence[Sample]) -> dict[tuple[str, int], int]:
    """Return the first epoch that each instance reported on each of its timelines."""
    return {(s.member, s.timeline): s.epoch for s in reversed(primaries) if s.epoch is not None}


class Primaries:
    """The primaries of a history, in the order of time."""

    def __init__(self, history: HistoryIndex) -> None:
        self._history = history
        primaries = [s for s in history.samples if s.role == "primary" and s.member in history.run.members]
        self._first_epochs = _first_epochs(primaries)
        # Use epochs only if every primary has reported one. Timelines can always be compared.
        self._epochs = all((s.member, s.timeline) in self._first_epochs for s in primaries)
        self.all: list[Primary] = []
        for sample in primaries:
            if not self.all or self.term(sample) > self.all[-1].term:
                self.all.append(Primary(self.term(sample), sample.member, sample.at))
        self._of = {m: [s for s in history.samples if s.member == m] for m in history.run.members}
        self._answers = {m: [s for s in seen if s.role != "silent"] for m, seen in self._of.items()}
        self._claims = {(self.term(s), s.member): s.at for s in reversed(primaries)}
        self._acknowledged: dict[str, list[Operation]] = defaultdict(list)
        for op in history.operations:
            if op.outcome == "ok" and op.server:
                self._acknowledged[op.server].append(op)

    @property
    def promotions(self) -> list[Primary]:
        """All primaries except the one at the start of the run."""
        return self.all[1:]

    def term(self, sample: Sample) -> Term:
        """Return the term that a primary claims. After a restart, it reports no epoch until its agent has set one."""
        first = self._first_epochs.get((sample.member, sample.timeline), 0)
        epoch = first if sample.epoch is None else sample.epoch
        return (epoch if self._epochs else 0, sample.timeline)

    def at(self, moment: float) -> Primary | None:
        """Return the primary of the highest term that had been seen by then."""
        return last_until(self.all, moment)

    def is_below(self, primary: Sample) -> bool:
        """Return whether another instance had already been seen as primary in the same or a higher term."""
        newest = self.at(primary.at)
        if newest is None or primary.member not in self._history.run.members:
            return False
        return newest.member != primary.member and self.term(primary) <= newest.term

    def is_from_deposed(self, attempt: Operation | Read) -> bool:
        """Return whether an instance answered a request as primary although another one had already replaced it.

        Only requests sent after the other instance was seen as primary count. Two cases between samples are excused. If
        the instance is next seen as primary in a higher term, it had already been promoted again. If it is seen as a
        standby just after it answered a read, it answered as that standby.
        """
        newest = self.at(attempt.sent)
        if newest is None or newest.member == attempt.server or attempt.server not in self._of:
            return False
        answers = self._answers[attempt.server]
        answer = first_from(answers, attempt.completed)
        if answer and answer.role == "primary" and self.term(answer) > newest.term:
            return False
        if isinstance(attempt, Operation):
            return True
        was = last_until(answers, attempt.sent)
        then = first_from(self._of[attempt.server], attempt.completed)
        return bool(was and was.role == "primary" and not (then and then.role == "standby"))

    def deposed_since(self, member: str, moment: float) -> float | None:
        """Return the time from which a deposed primary's deadline to stop answering counts, or None if not deposed.

        That is the last fault while it was primary and before its successor's promotion, or else that promotion. A
        write that a standby still acknowledged after the fault moves the time forward. Packet loss does not isolate a
        primary, because some heartbeats still arrive, so after that fault the promotion counts.
        """
        seen = [primary for primary in self.all if primary.at <= moment]
        own = max((number for number, primary in enumerate(seen) if primary.member == member), default=None)
        if own is not None:
            began, later = seen[own].at, seen[own + 1 :]
        else:
            # This instance was first seen as primary only after another one with a higher term.
            claims = [(at, t) for (t, who), at in self._claims.items() if who == member and at <= moment]
            began, term = max(claims, default=(-math.inf, (0, 0)))
            later = [primary for primary in seen if primary.term >= term]
        if not later:
            return None
        since = later[0].at
        marks = [m for m in self._history.faults if m.action == "inject" and began <= m.at <= since]
        injects = [mark.at for mark in marks]
        if not marks or all(mark.name == LOSSY for mark in marks if mark.at == max(injects)):
            return since
        # With synchronous replication, an acknowledged write shows contact with a standby after it was sent. A retry
        # may have written nothing, and a commit that came with a warning did not wait.
        acknowledged = self._acknowledged[member] if self._history.run.sync_standbys else ()
        confirmed = [op.sent for op in acknowledged if not op.is_retry and not op.error]
        return max(injects + [moment for moment in confirmed if moment <= since])

    def newest(self) -> Primary | None:
        """Return the primary whose rows are authoritative, or None if no instance was seen as primary.

        That is the instance that acknowledged last in the highest term with any acknowledgement. Its `at` is the time
        of its first acknowledgement in that term.
        """
        for term in sorted({term for term, _ in self._claims}, reverse=True):
            in_term = []
            for member in (m for m in self._history.run.members if (term, m) in self._claims):
                # The instance may have become primary right after the previous sample, so count writes from then on.
                seen = bisect_left(self._of[member], self._claims[term, member], key=AT)
                begin = self._of[member][seen - 1].at if seen else -math.inf
                own = [op.completed for op in self._acknowledged[member] if op.completed > begin]
                if own:
                    in_term.append((max(own), Primary(term, member, min(own))))
            if in_term:
                return max(in_term, key=lambda found: found[0])[1]
        return self.all[-1] if self.all else None
