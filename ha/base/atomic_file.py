"""Replace small files as a whole, so that a concurrent reader sees either the old text or the new one."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

__all__ = ["AtomicFile", "put", "sync_folder"]

LEAST_BYTES = 8192
"""The smallest size of the spare file: two disk blocks, enough for an agent's election state after 200 failovers."""


def put(file: Path, text: str | bytes) -> None:
    """Replace a file's content, readable only by this user. Not durable across a power cut. Raises OSError."""
    draft = file.with_name(f"{file.name}.new")
    draft.unlink(missing_ok=True)
    with os.fdopen(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as opened:
        opened.write(text.encode() if isinstance(text, str) else text)
    draft.rename(file)


def sync_folder(folder: Path) -> None:
    """Make the renames in a folder durable."""
    file = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(file)
    finally:
        os.close(file)


class AtomicFile:
    """A file whose updates survive a power cut and succeed on a full disk.

    The previous content's blocks are kept as a spare file, and the next content overwrites them, which needs no free
    space. The file may end with newlines that pad it to the size of those blocks.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._next = path.with_suffix(".new")
        self._former = path.with_suffix(".old")

    def write(self, text: str) -> None:
        """Write the text durably under the file's name. If this raises OSError, the previous content remains."""
        self.prepare()
        _fill(self._next, text.encode())
        # Keep a hard link, because the rename alone would free the previous content's blocks.
        with contextlib.suppress(OSError):
            os.link(self._path, self._former)
        self._next.rename(self._path)
        sync_folder(self._path.parent)
        with contextlib.suppress(FileNotFoundError):
            self._former.rename(self._next)
        self.prepare()

    def prepare(self) -> None:
        """Reserve blocks for the next content, twice the size of the present one, if there is free space."""
        self._claim()
        with contextlib.suppress(OSError):
            wanted = max(LEAST_BYTES, 2 * self._used())
            if not self._next.exists() or self._next.stat().st_size < wanted:
                _fill(self._next, b"", wanted)

    def _claim(self) -> None:
        """Move the spare file back to its usual name. After a crash it may have either of two names.

        A spare file with two hard links is the same file as the present content, so it is unlinked and never
        overwritten.
        """
        for spare in (self._former, self._next):
            if spare.exists() and spare.stat().st_nlink > 1:
                spare.unlink()
        if self._former.exists():
            self._former.rename(self._next)

    def _used(self) -> int:
        return len(self._path.read_bytes().rstrip(b"\n")) if self._path.exists() else 0


def _fill(path: Path, data: bytes, least: int = 0) -> None:
    """Overwrite the file without shortening it, because truncating would free its blocks."""
    file = os.open(path, os.O_WRONLY | os.O_CREAT, 0o666)
    try:
        left = memoryview(data.ljust(max(least, os.fstat(file).st_size), b"\n"))
        while left:
            left = left[os.write(file, left) :]
        os.fsync(file)
    finally:
        os.close(file)
