"""Terminate the sessions whose temporary files are about to fill the volume.

temp_file_limit applies to each process, so several queries or parallel workers can still fill the volume together. That
would cause a switchover, or stop PostgreSQL at its next WAL write. The sessions get SIGTERM, not a cancel request: an
idle session with an open cursor ignores that.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from pathlib import Path

from ha.base.process import process
from ha.base.terminations import Reason
from ha.postgres.config.derived_parameters import QueryLimits
from ha.postgres.limits.backends import is_own_process, terminate, waits_for_standby
from ha.postgres.limits.cpu_priority import title_of
from ha.postgres.limits.disk_space import MB, DiskSpace, disk_space_of

__all__ = ["TempFiles", "to_terminate"]

OWNER = re.compile(r"pgsql_tmp(\d+)\.")
"""Finds the pid in the name of a temporary file, or of a parallel query's folder (fd.c, fileset.c)."""
MIN_BYTES = 16 * MB
"""A session with less than this in temporary files is left alone."""
WRITE_BYTES_S = 1024 * MB
"""How fast queries are assumed to write. The next check comes before they can have reached the threshold."""
PAUSE_S = (0.1, 5.0)
UNUSED_PAUSE_S = 1.0
"""The shortest pause while there are no temporary files, so that a volume that is full of data costs little CPU."""


def threshold(space: DiskSpace) -> int:
    """Return the free bytes below which temporary files must go. It is above the threshold for a switchover."""
    return space.bound * 3 // 2


def to_terminate(space: DiskSpace, held: Mapping[int, int]) -> list[int]:
    """Return the pids to terminate, largest first. held: the bytes of temporary files by pid."""
    missing = threshold(space) - space.free
    # If tables fill the volume, terminating the sessions with a few temporary files would not help.
    if sum(held.values()) < space.bound // 2:
        return []
    chosen = []
    for pid, size in Counter(held).most_common():
        if missing > 0 and size >= MIN_BYTES:
            chosen.append(pid)
            missing -= size
    return chosen


class TempFiles:
    """Watches one PostgreSQL's temporary files. `postmaster` returns its pid, or nothing while it is down."""

    def __init__(
        self, pgdata: Path, postmaster: Callable[[], Collection[int]], limits: Callable[[], QueryLimits]
    ) -> None:
        self._pgdata = pgdata
        self._postmaster = postmaster
        self._limits = limits
        self._exiting: set[int] = set()

    def run_once(self) -> float:
        """Check the free space, and return the seconds until the next check. Raises OSError."""
        if not self._postmaster() or not self._limits().limits_temp_files:
            return UNUSED_PAUSE_S
        space = disk_space_of(self._pgdata)
        if (spare := space.free - threshold(space)) >= 0:
            pause_s = min(max(spare / WRITE_BYTES_S, PAUSE_S[0]), PAUSE_S[1])
            return pause_s if pause_s >= UNUSED_PAUSE_S or self._entries() else UNUSED_PAUSE_S
        held = self._held()
        self._exiting.intersection_update(held)
        # Measure again: files that were deleted meanwhile must not count as missing space.
        for pid in to_terminate(disk_space_of(self._pgdata), held):
            why = f"it has {held[pid] // MB} MB of temporary files, and only {space.free // MB} MB are free"
            if pid not in self._exiting and terminate(pid, Reason.TEMP_FILES, why):
                self._exiting.add(pid)
        return PAUSE_S[0] if held else UNUSED_PAUSE_S

    def _entries(self) -> list[Path]:
        with suppress(FileNotFoundError):
            return list((self._pgdata / "base" / "pgsql_tmp").iterdir())
        return []

    def _held(self) -> dict[int, int]:
        """Return the bytes of temporary files of each running backend that may be terminated and can exit now."""
        held: Counter[int] = Counter()
        for entry in self._entries():
            if owner := OWNER.match(entry.name):
                with suppress(FileNotFoundError):
                    files = entry.iterdir() if entry.is_dir() else (entry,)
                    held[int(owner[1])] += sum(file.stat().st_size for file in files)
        running = filter(None, map(process, held))
        titles = {pid: title_of(pid) for pid, _, parent, _ in running if parent in self._postmaster()}
        return {
            pid: held[pid]
            for pid, title in titles.items()
            if not (is_own_process(title) or waits_for_standby(title))
        }
