"""The first release's public names whose successors have another interface. Only aliases.py refers to this module."""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Any

from chaos.checkers import history_index
from chaos.checkers.authority import frozen_intervals
from chaos.checkers.history_index import HistoryIndex
from chaos.checkers.primaries import AT, Primaries, Primary, first_from, last_until
from chaos.events import Event, FaultMark, Health, Operation, Read, Sample


class Story(HistoryIndex):
    """A HistoryIndex that also accepts its events as keyword arguments, such as `faults=[...]`."""

    def __init__(self, events: Iterable[Event] = (), **fields: Any) -> None:
        derived = {name: fields.pop(name) for name in fields.keys() & {"by_value", "twice", "rows"}}
        super().__init__(chain(events, *fields.values()))
        vars(self).update(derived)


tell = Story
Reign = Primary


@dataclass(frozen=True)
class Presence:
    """A fault from its injection until the platform was first seen healthy after its heal."""

    name: str
    on: str
    since: float
    until: float


def presences(faults: Sequence[FaultMark], healths: Sequence[Health]) -> list[Presence]:
    """Return the faults in the order of their injection. Both arguments must be sorted by time."""
    found = history_index.presences(faults, healths)
    return [Presence(one.name, one.on, one.since, one.until) for one in found]


def first_inject(faults: Sequence[FaultMark]) -> float | None:
    """Return the time of the first injection, or None if there was none."""
    return min(history_index.injections(faults), default=None)


def last_mark(faults: Sequence[FaultMark]) -> float | None:
    """Return the time of the last injection or heal, or None if there was none."""
    return history_index.last_mark(faults) if faults else None


def moment(story: HistoryIndex) -> Callable[[float], str]:
    """Return the function that formats a time as seconds since the first fault."""
    return story.clock


class Frozen:
    """The intervals in which the instances' nodes were frozen."""

    def __init__(self, story: HistoryIndex) -> None:
        self._intervals = frozen_intervals(story)

    def seconds(self, member: str, begin: float, end: float) -> float:
        """Return for how long an instance's node was frozen from `begin` to `end`."""
        intervals = self._intervals.get(member, [])
        return sum(max(0.0, min(woke, end) - max(slept, begin)) for slept, woke in intervals)


class Accounts:
    """The samples of one instance, which must be sorted by time."""

    def __init__(self, samples: Sequence[Sample]) -> None:
        self._samples = samples
        self._answers = [one for one in samples if one.role != "silent"]

    def seen_before(self, moment: float) -> float:
        """Return the time of the last sample before a time, or minus infinity."""
        number = bisect_left(self._samples, moment, key=AT)
        return self._samples[number - 1].at if number else float("-inf")

    def last_answer(self, moment: float) -> Sample | None:
        """Return the last answered sample up to a time."""
        return last_until(self._answers, moment)

    def next_answer(self, moment: float) -> Sample | None:
        """Return the first answered sample from a time on."""
        return first_from(self._answers, moment)

    def next_look(self, moment: float) -> Sample | None:
        """Return the first sample from a time on, answered or not."""
        return first_from(self._samples, moment)


@dataclass(frozen=True)
class Newest:
    """The primary whose rows are authoritative, and the time of its first acknowledgement in its term."""

    member: str
    first: float


class Reigns:
    """The interface that the first release had for `Primaries`."""

    def __init__(self, story: HistoryIndex) -> None:
        self._primaries = Primaries(story)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._primaries, name)

    def is_usurped(self, attempt: Operation | Read) -> bool:
        """Return whether an instance answered a request as primary although another one had replaced it."""
        return self._primaries.is_from_deposed(attempt)

    def newest(self) -> Newest | None:
        """Return the primary whose rows are authoritative, or None if no instance was seen as primary."""
        found = self._primaries.newest()
        return Newest(found.member, found.at) if found else None
