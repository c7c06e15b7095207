"""Fetch the next WAL segments in parallel while PostgreSQL replays the archive.

PostgreSQL requests one segment at a time, and each fetch mostly waits for the repository. The prefetched files are only
a cache: restore_command fetches any other file itself, so only it decides where the archive ends.

pgBackRest's own asynchronous mode is not used, because its daemon outlives the replay, and no process of a Job's pod
reaps it.
"""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from ha.postgres.limits.disk_space import MB, disk_space_of
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Segment, segment_named

__all__ = ["WalPrefetch"]

AHEAD, FETCHES = 8, 4
"""How many segments after the requested one are fetched, and how many of them at once."""
MIN_FREE = 1024 * MB
"""With less free space nothing is prefetched, because the replay may need all of it."""
REQUESTED, PART = "requested", ".part"


class WalPrefetch:
    """Prefetches for the replay of `data`. `command` returns the command that fetches a segment's name to a path."""

    def __init__(self, data: Path, command: Callable[[str, Path], list[str]]) -> None:
        self._folder, self._command = data / "pg_wal" / "prefetched", command
        self._fetches: dict[str, subprocess.Popen[bytes]] = {}
        """The running and finished fetches by segment name. One that has failed is not repeated."""
        self.requested: Segment | None = None
        """The segment that was requested last; after `close`, None if its last request was for no segment."""

    def restore_command(self, fetch: str) -> str:
        """Return a restore_command that notes the requested file, and runs `fetch` unless that file is prefetched."""
        folder = self._folder
        return f'{{ echo %f >{folder}/{REQUESTED}; mv {folder}/%f "%p"; }} 2>/dev/null || {fetch}'

    def poll(self) -> None:
        """Offer the finished fetches to PostgreSQL, and start the next ones. An error only slows the replay."""
        with suppress(OSError):
            self._folder.mkdir(mode=0o700, exist_ok=True)
            if not (last := segment_named((self._folder / REQUESTED).read_text().strip())):
                return
            self.requested = last
            ahead = AHEAD if disk_space_of(self._folder).free >= MIN_FREE else 0
            requested, *wanted = (Segment(last.number + n, last.timeline).name for n in range(ahead + 1))
            for name in self._fetches.keys() - {requested, *wanted}:
                self._drop(name)
            for name, fetch in self._fetches.items():
                part = self._folder / f"{name}{PART}"
                # Check the size too: Popen reports 0 for any child that the agent has reaped as an orphan.
                if fetch.poll() == 0 and part.exists() and part.stat().st_size == SEGMENT_BYTES:
                    part.rename(self._folder / name)
            running = sum(fetch.returncode is None for fetch in self._fetches.values())
            for name in [one for one in wanted if one not in self._fetches][: FETCHES - running]:
                command, null = self._command(name, self._folder / f"{name}{PART}"), subprocess.DEVNULL
                self._fetches[name] = subprocess.Popen(command, stdin=null, stdout=null, stderr=null)

    def close(self) -> None:
        """Stop the fetches, and remove their files. Raises OSError."""
        with suppress(FileNotFoundError):
            self.requested = segment_named((self._folder / REQUESTED).read_text().strip())
        for name in list(self._fetches):
            self._drop(name)
        for file in self._folder.glob("*"):
            file.unlink()
        with suppress(FileNotFoundError):
            self._folder.rmdir()

    def _drop(self, name: str) -> None:
        fetch = self._fetches.pop(name)
        fetch.kill()
        fetch.wait()
        for file in self._folder.glob(f"{name}*"):
            file.unlink(missing_ok=True)
