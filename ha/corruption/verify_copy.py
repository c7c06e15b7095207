"""Verify every page of a copy before it replaces an instance's data.

pg_basebackup skips a page that looks new or has an LSN after the backup's start (basebackup.c, verify_page_checksum),
and pg_checksums skips the former. Both therefore pass a page whose header is damaged.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path

from ha.corruption.relation_files import DataFiles
from ha.postgres.cloning.clone import Abandoned
from ha.postgres.data_directory import read_control

__all__ = ["CorruptCopy", "has_checksums", "invalid_files"]


class CorruptCopy(RuntimeError):
    """A copy has invalid pages that the replay of its WAL has not overwritten."""


def has_checksums(data: Path) -> bool:
    """Return whether the pages of a data directory have checksums. Raises CommandFailed and OSError."""
    return read_control(data)["Data page checksum version"] != "0"


def invalid_files(
    data: Path,
    beat: Callable[[], None],
    unwanted: Callable[[], str | None],
    among: Iterable[str] | None = None,
) -> list[str]:
    """Return the files with an invalid page, in a data directory on which no PostgreSQL runs.

    Before the copy's WAL is replayed, a page may also be invalid because it was copied during a write. Raises Abandoned
    if `unwanted` returns a reason, CommandFailed and OSError.
    """
    if not has_checksums(data):
        return []
    files, found = DataFiles(data), []
    for path in files.paths() if among is None else among:
        for pages in files.batches(path):
            beat()
            if why := unwanted():
                raise Abandoned(why)
            if files.invalid(path, pages, cached=True):
                found.append(path)
                break
    return found
