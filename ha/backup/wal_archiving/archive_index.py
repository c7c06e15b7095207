"""Remember which segments of a primary's history the archive has, so that no check lists the whole archive.

pgBackRest keeps up to 256 segments in a folder, and a bucket needs one request for each. A year of WAL has 2,000
folders. So a check lists the folders that a decision depends on, and a fixed number of the others in turn. A folder
that exists and has not had its turn counts as full.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

from ha.backup.catalog import folders_among
from ha.backup.wal_archiving.archive_position import ArchiveTerm
from ha.postgres.wal.wal_names import Ancestor, Segment, segment_of

__all__ = ["ArchiveIndex", "own_folders"]

IN_TURN = 32
"""The most folders that one check lists besides the needed ones. An hourly check covers a year's WAL in three days."""


class ArchiveIndex:
    """The index of one stanza's archive, for one term of a primary."""

    def __init__(self, term: ArchiveTerm) -> None:
        self.term = term
        self._listed: dict[str, tuple[range, list[range]]] = {}
        """For each folder, the segments that were looked for and the runs found. The least recently listed is first."""

    def check(
        self,
        names: Iterable[str],
        up_to: int,
        needed: Sequence[range],
        list_folders: Callable[[Sequence[str]], Collection[Segment]],
    ) -> list[range]:
        """Return the runs of segment numbers without a gap, up to the segment `up_to`.

        names: the entries of the archive's own folder. needed: the segments about which nothing may be assumed.
        """
        own = own_folders(names, self.term.before, self.term.timeline, up_to)
        folders = dict(sorted(own, key=lambda one: one[1].start))
        self._listed = {name: one for name, one in self._listed.items() if folders.get(name) == one[0]}
        chosen = self._choose(folders, needed)
        found = list_folders(chosen)
        for name in chosen:
            timeline = int(name[:8], 16)
            numbers = (range(one, one + 1) for one in folders[name] if Segment(one, timeline) in found)
            self._listed.pop(name, None)
            self._listed[name] = folders[name], _joined(numbers)
        return _joined(
            run
            for name, numbers in folders.items()
            for run in (self._listed[name][1] if name in self._listed else [numbers])
        )

    def _choose(self, folders: dict[str, range], needed: Sequence[range]) -> list[str]:
        """Return the folders to list. The oldest is always among them, because expiry empties it piece by piece."""
        oldest = list(folders)[:1]
        urgent = [name for name, numbers in folders.items() if any(_overlap(numbers, one) for one in needed)]
        unknown = [name for name in reversed(folders) if name not in self._listed]
        return list(dict.fromkeys([*oldest, *urgent, *[*unknown, *self._listed][:IN_TURN]]))


def own_folders(
    names: Iterable[str], before: Sequence[Ancestor], newest: int, up_to: int
) -> Iterator[tuple[str, range]]:
    """Yield each folder that can have segments of the timeline `newest` and its ancestors, with their numbers."""
    by_timeline, start = {}, 0
    ends = [*((one.timeline, segment_of(one.until)) for one in before), (newest, up_to + 1)]
    for timeline, end in ends:
        by_timeline[timeline], start = range(start, min(end, up_to + 1)), max(start, end)
    for name, timeline, stored in folders_among(names):
        if numbers := _overlap(stored, by_timeline.get(timeline, range(0))):
            yield name, numbers


def _overlap(one: range, other: range) -> range:
    return range(max(one.start, other.start), min(one.stop, other.stop))


def _joined(ascending: Iterable[range]) -> list[range]:
    runs: list[range] = []
    for one in ascending:
        start = runs.pop().start if runs and runs[-1].stop == one.start else one.start
        runs.append(range(start, one.stop))
    return runs
