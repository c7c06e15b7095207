"""Describe archived WAL by ranges of segment numbers. A year of WAL has half a million segments."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, overload

from ha.postgres.wal.wal_names import Segment

__all__ = ["Run", "Stretch", "runs", "stretches"]


class Stretch(NamedTuple):
    """Consecutive segments of one timeline."""

    timeline: int
    numbers: range


@dataclass(frozen=True)
class Run(Sequence[Segment]):
    """Segments without a gap, oldest first.

    Of two segments with the same number, the later timeline's is used, because it also has the WAL before the fork.
    """

    numbers: range
    parts: tuple[Stretch, ...]

    def __len__(self) -> int:
        return len(self.numbers)

    @overload
    def __getitem__(self, index: int) -> Segment: ...
    @overload
    def __getitem__(self, index: slice) -> Run: ...
    def __getitem__(self, index: int | slice) -> Segment | Run:
        if isinstance(index, slice):
            return Run(self.numbers[index], self.parts)
        number = self.numbers[index]
        return Segment(number, max(one.timeline for one in self.parts if number in one.numbers))


def stretches(segments: Iterable[Segment]) -> list[Stretch]:
    """Return the fewest stretches that have these segments."""
    return _joined(Stretch(one.timeline, range(one.number, one.number + 1)) for one in segments)


def runs(archived: Iterable[Stretch]) -> list[Run]:
    """Group stretches into runs, oldest first."""
    found: list[Run] = []
    for one in sorted(_joined(archived), key=lambda one: one.numbers.start):
        if found and one.numbers.start <= found[-1].numbers.stop:
            last = found.pop()
            found.append(Run(_union(last.numbers, one.numbers), (*last.parts, one)))
        else:
            found.append(Run(one.numbers, (one,)))
    return found


def _joined(archived: Iterable[Stretch]) -> list[Stretch]:
    found: list[Stretch] = []
    for one in sorted(archived, key=lambda one: (one.timeline, one.numbers.start)):
        if found and found[-1].timeline == one.timeline and one.numbers.start <= found[-1].numbers.stop:
            found[-1] = Stretch(one.timeline, _union(found[-1].numbers, one.numbers))
        else:
            found.append(one)
    return found


def _union(earlier: range, later: range) -> range:
    return range(earlier.start, max(earlier.stop, later.stop))
