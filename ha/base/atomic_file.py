"""Replace small files as a whole, so that a concurrent reader sees either the old text or the new one."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

__all__ = ["AtomicFile", "put", "sync_folder"]

LEAST_BYTES = 8192
"""Two blocks: the record of a vote after two hundred failovers."""


def put(file: Path, text: str | bytes) -> None:
    """Give a file this content, which only this user can read. Raises OSError. A power cut may undo it."""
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
    """One file that no power cut undoes, and that needs no new room on its disk for its next content.

    The former content's blocks are kept under a second name, and the next content is written over them: a full disk
    takes what is written in place. It may end with empty lines, which fill its blocks.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._next = path.with_suffix(".new")
        self._former = path.with_suffix(".old")

    def write(self, text: str) -> None:
        """Return only when the text is on disk under the file's name. Raises OSError; then the former one stands."""
        self.prepare()
        _fill(self._next, text.encode())
        # Linked, as a plain rename would free the blocks of the former content for other files.
        with contextlib.suppress(OSError):
            os.link(self._path, self._former)
        self._next.rename(self._path)
        sync_folder(self._path.parent)
        with contextlib.suppress(FileNotFoundError):
            self._former.rename(self._next)
        self.prepare()

    def prepare(self) -> None:
        """Reserve blocks for the next content, twice the size of the present one, where there is room for them."""
        self._claim()
        with contextlib.suppress(OSError):
            wanted = max(LEAST_BYTES, 2 * self._used())
            if not self._next.exists() or self._next.stat().st_size < wanted:
                _fill(self._next, b"", wanted)

    def _claim(self) -> None:
        """Put the spare file back under its own name: after a crash it may have either.

        A file with two names is the present content, and must never be written over.
        """
        for spare in (self._former, self._next):
            if spare.exists() and spare.stat().st_nlink > 1:
                spare.unlink()
        if self._former.exists():
            self._former.rename(self._next)

    def _used(self) -> int:
        return len(self._path.read_bytes().rstrip(b"\n")) if self._path.exists() else 0


def _fill(path: Path, data: bytes, least: int = 0) -> None:
    """Write over the file, which never becomes shorter: what is cut off would lose its blocks."""
    file = os.open(path, os.O_WRONLY | os.O_CREAT, 0o666)
    try:
        left = memoryview(data.ljust(max(least, os.fstat(file).st_size), b"\n"))
        while left:
            left = left[os.write(file, left) :]
        os.fsync(file)
    finally:
        os.close(file)
