"""List the folders of one stanza's archive for one command: each at most once, and only those that the command needs.

pgBackRest keeps up to 256 segments in a folder, and a bucket needs one request for each. A year of WAL has 2,000.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import lru_cache

from ha.backup.catalog import Stanza, folders_among, last_written
from ha.backup.pgbackrest import FOLDER_DIGITS, READERS, PgBackRest, Stored
from ha.backup.wal_archiving.archive_index import own_folders
from ha.backup.wal_runs import Stretch, stretches
from ha.postgres.wal.wal_names import Ancestor, Segment

__all__ = ["ArchiveFolders"]

RECENT = 128
"""How many of the newest folders an overview lists. They hold three weeks of WAL at one segment a minute."""
ReadHistory = Callable[[Stanza, Iterable[str]], tuple[int, tuple[Ancestor, ...]]]
"""Returns the newest timeline and its ancestors, given the names in a stanza's archive."""


class ArchiveFolders:
    """The archive as one command sees it. Methods raise CommandFailed, OSError and ValueError.

    timeline: that of the newest intact history file, or 0 without one. before: its ancestors.
    written: the last segment that is known to have been completed, whether the archive has it or not.
    """

    def __init__(self, tool: PgBackRest, stanza: Stanza, read_history: ReadHistory) -> None:
        self._tool, self._stanza = tool, stanza
        names = tool.names(stanza)
        self.timeline, self.before = read_history(stanza, names)
        self.written = last_written(stanza, self.before, self.timeline)
        self._numbers = {name: numbers for name, _, numbers in folders_among(names)}
        self._listed: dict[str, list[Stretch]] = {}
        self._files = lru_cache(READERS)(self._list)

    def between(self, first: int, last: int | None = None) -> list[Stretch]:
        """Return the segments in the folders that can have the numbers from `first` to `last`."""
        return self._segments(
            name
            for name, numbers in self._numbers.items()
            if first < numbers.stop and (last is None or numbers.start <= last)
        )

    def overview(self) -> tuple[list[Stretch], list[Stretch]]:
        """Return the segments that were listed, and those that the other folders should have.

        Besides the recent folders, the oldest one is listed, because expiry empties it piece by piece.
        """
        names, last = sorted(self._numbers), self._stanza.last
        listed = self._segments({*names[:1], *names[-RECENT:], *self._listed} if last else names)
        if last is None:
            return listed, []
        others = own_folders(
            self._numbers.keys() - self._listed, self.before, self.timeline or last.timeline, last.number
        )
        return listed, [Stretch(int(name[:8], 16), numbers) for name, numbers in others]

    def file(self, segment: Segment) -> Stored | None:
        """Return a segment's file, or None if the archive lacks it."""
        return self._files(segment.name[:FOLDER_DIGITS]).get(segment)

    def _segments(self, folders: Iterable[str]) -> list[Stretch]:
        wanted = sorted(folders)
        new = [name for name in wanted if name not in self._listed]
        with ThreadPoolExecutor(READERS) as threads:
            self._listed.update(
                zip(new, threads.map(lambda name: stretches(self._files(name)), new), strict=True)
            )
        return [one for name in wanted for one in self._listed[name]]

    def _list(self, folder: str) -> Mapping[Segment, Stored]:
        return self._tool.segments_in(self._stanza, [folder])
