"""Write streamed WAL into the pg_wal of a running standby, in the files in which PostgreSQL looks for it.

A crash at any point leaves a pg_wal that PostgreSQL replays up to at least `WalWriter.flushed`.

A draft is a segment file under a temporary name, which PostgreSQL does not read.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ha.base.atomic_file import sync_folder
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Ancestor, Segment, history_name, segment_of

__all__ = ["WalRange", "WalWriter", "next_range"]

FIRST_RECORD_BYTES = 128
"""A new timeline's first record (end-of-recovery) ends within this many bytes, including a possible page header."""
DRAFT, HISTORY_DRAFT = "xlogtemp.agent", "xlogtemp.agent-history"
"""The names of files that are still being written. PostgreSQL removes `xlogtemp.*` files after a crash."""


class WalRange(NamedTuple):
    """The WAL to stream from one timeline. stop: where the next timeline's files begin, if there is one.

    draft_until: PostgreSQL prefers the newest timeline's file of a segment, so a half-filled one would hide WAL of the
    older timeline. Up to this LSN the first segment is therefore written under another name; 0 for no such segment.
    """

    timeline: int
    start: int
    stop: int | None
    draft_until: int = 0


def next_range(before: Sequence[Ancestor], newest: int, end: int) -> WalRange:
    """Return the range that continues a pg_wal ending at `end`. before: the ancestors of the timeline `newest`."""
    timelines = [*(each.timeline for each in before), newest]
    forks = [0, *(each.until for each in before)]
    index = max(i for i, fork in enumerate(forks) if segment_of(fork) <= segment_of(end))
    stop = segment_of(forks[index + 1]) * SEGMENT_BYTES if index < len(before) else None
    if end > forks[index]:
        return WalRange(timelines[index], end, stop)
    start = segment_of(end) * SEGMENT_BYTES
    return WalRange(
        timelines[index], start, stop, min(forks[index] + FIRST_RECORD_BYTES, start + SEGMENT_BYTES)
    )


class WalWriter:
    """Writes one WalRange. Its methods raise OSError, and what `await_recycling` raises.

    histories: the timeline history files that pg_wal needs with this range, by timeline. await_recycling: returns when
    no restartpoint is in the middle of giving an old segment a new name.
    """

    def __init__(
        self,
        pg_wal: Path,
        wal: WalRange,
        histories: Mapping[int, bytes],
        await_recycling: Callable[[], object],
    ) -> None:
        self._pg_wal = pg_wal
        self._wal = wal
        self._histories = histories
        self._await_recycling = await_recycling
        self._file: int | None = None
        self.written = wal.start

    @property
    def flushed(self) -> int:
        """The LSN up to which pg_wal is durable and PostgreSQL finds it; 0 while the first segment is a draft."""
        return 0 if self._is_draft else self.written

    @property
    def _is_draft(self) -> bool:
        return self.written < self._wal.draft_until

    @property
    def is_done(self) -> bool:
        """Whether the range is complete."""
        return self.written == self._wal.stop

    def write(self, lsn: int, data: bytes) -> None:
        """Append the WAL that begins at `lsn` and flush it. What lies beyond the range is dropped."""
        if lsn != self.written:
            raise OSError(f"WAL arrived for LSN {lsn}, and {self.written} is next")
        while data and not self.is_done:
            offset = self.written % SEGMENT_BYTES
            if self._file is None:
                self._file = self._new_draft() if self._is_draft else self._open_segment()
            count = os.pwrite(self._file, data[: SEGMENT_BYTES - offset], offset)
            if self.written + count >= self._wal.draft_until:
                os.fdatasync(self._file)
                if self._is_draft:
                    self._begin_timeline()
            self.written, data = self.written + count, data[count:]
            if self.written % SEGMENT_BYTES == 0:
                self.close()

    def close(self) -> None:
        """Close the open segment."""
        file, self._file = self._file, None
        if file is not None:
            os.close(file)

    @property
    def _segment(self) -> Path:
        return self._pg_wal / Segment(segment_of(self.written), self._wal.timeline).name

    def _new_draft(self) -> int:
        # After a crash the draft may still be a hard link to a real segment.
        (self._pg_wal / DRAFT).unlink(missing_ok=True)
        file = os.open(self._pg_wal / DRAFT, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            os.posix_fallocate(file, 0, SEGMENT_BYTES)
            os.fsync(file)
        except OSError:
            os.close(file)
            (self._pg_wal / DRAFT).unlink()
            raise
        return file

    def _open_segment(self) -> int:
        if not self._segment.exists():
            os.close(self._new_draft())
            with suppress(FileExistsError):
                os.link(self._pg_wal / DRAFT, self._segment)
            (self._pg_wal / DRAFT).unlink()
        # A restartpoint that has just found this name free may still rename an old segment over the new file
        # (InstallXLogFileSegment). Wait for that rename before opening the file.
        self._await_recycling()
        sync_folder(self._pg_wal)
        return os.open(self._segment, os.O_WRONLY)

    def _begin_timeline(self) -> None:
        """Install the history files, and then give the draft segment its real name.

        After a crash between the two steps, the agent removes the history files before the next start.
        """
        for timeline, content in sorted(self._histories.items()):
            if timeline <= self._wal.timeline:
                with open(self._pg_wal / HISTORY_DRAFT, "wb", opener=_private) as draft:
                    draft.write(content)
                    draft.flush()
                    os.fsync(draft.fileno())
                os.rename(self._pg_wal / HISTORY_DRAFT, self._pg_wal / history_name(timeline))
                sync_folder(self._pg_wal)
        os.rename(self._pg_wal / DRAFT, self._segment)
        sync_folder(self._pg_wal)


def _private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)
