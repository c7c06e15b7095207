"""List and read the files of a running server's relations, without disturbing the kernel's page cache.

Any file may be truncated or removed at any time. Paths are relative to PGDATA, as in PostgreSQL's error messages.
"""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ha.corruption.page_checksum import PAGE, invalid_pages

__all__ = ["BATCH", "SHARED", "DataFiles", "RelationFile"]

BATCH = 128
"""The number of pages in one read: 1 MB."""
SEGMENT_PAGES = 131072
SHARED = 0
"""The database OID under which PostgreSQL counts the shared catalogs."""
DEFAULT_TABLESPACE, GLOBAL_TABLESPACE = 1663, 1664
FILE_NAME = re.compile(r"([0-9]+)(?:_(fsm|vm|init))?(?:\.([0-9]+))?")
"""Matches a relation's file. Temporary tables, whose names start with `t`, do not outlive their session."""
GONE = (FileNotFoundError, NotADirectoryError)
UNREADABLE = (errno.EIO, errno.EBADMSG, errno.EUCLEAN, errno.ENODATA, errno.EILSEQ)
"""The errors with which a disk or a file system reports damage."""
_LIBC = ctypes.CDLL(None)


class RelationFile(NamedTuple):
    """What the path of a relation's file says about it."""

    tablespace: int
    database: int
    filenode: int
    fork: str
    segment: int

    @classmethod
    def parse(cls, path: str) -> RelationFile:
        """Parse a path that `DataFiles.paths` has returned. Raises ValueError for any other."""
        folder, _, name = path.rpartition("/")
        if not (found := FILE_NAME.fullmatch(name)):
            raise ValueError(f"{path} is not a relation's file")
        return cls(*_owner(folder), int(found[1]), found[2] or "", int(found[3] or 0))


def _owner(folder: str) -> tuple[int, int]:
    """Return the OIDs of a folder's tablespace and database."""
    match folder.split("/"):
        case ["global"]:
            return GLOBAL_TABLESPACE, SHARED
        case ["base", database]:
            return DEFAULT_TABLESPACE, int(database)
        case ["pg_tblspc", tablespace, _, database]:
            return int(tablespace), int(database)
    raise ValueError(f"{folder} is not a database's folder")


class DataFiles:
    """The relation files of one data directory. The methods raise OSError, but never for a file that is gone."""

    def __init__(self, pgdata: Path) -> None:
        self._pgdata = pgdata

    def identity(self) -> str:
        """Return a value that changes when a clone or a restore replaces the data; empty if there is no data."""
        try:
            version = (self._pgdata / "PG_VERSION").stat()
        except GONE:
            return ""
        return f"{version.st_ino}:{version.st_mtime_ns}"

    def databases(self) -> set[int]:
        """Return the OIDs of all databases that have a folder, and SHARED."""
        return {_owner(folder)[1] for folder in self._folders()}

    def paths(self, database: int | None = None, start: str = "") -> Iterator[str]:
        """Yield the files of one database or of all, in ascending order from `start` on."""
        for folder in self._folders():
            if database in (None, _owner(folder)[1]) and f"{folder}/~" > start:
                paths = (f"{folder}/{name}" for name in self._list(folder) if FILE_NAME.fullmatch(name))
                yield from sorted(path for path in paths if path >= start)

    def _folders(self) -> list[str]:
        spaces = [f"pg_tblspc/{oid}" for oid in self._list("pg_tblspc") if oid.isdecimal()]
        versions = [f"{space}/{name}" for space in spaces for name in self._list(space) if name[:3] == "PG_"]
        folders = [f"{at}/{oid}" for at in ("base", *versions) for oid in self._list(at) if oid.isdecimal()]
        return sorted(["global", *folders])

    def _list(self, folder: str) -> list[str]:
        try:
            return os.listdir(self._pgdata / folder)
        except GONE:
            return []

    def is_written_since(self, path: str, since: float) -> bool:
        """Return whether the file was modified at or after that Unix time."""
        try:
            return (self._pgdata / path).stat().st_mtime >= since
        except GONE:
            return False

    def batches(self, path: str, start: int = 0) -> list[range]:
        """Return the file's present pages from `start` on, divided into reads."""
        try:
            pages = (self._pgdata / path).stat().st_size // PAGE
        except GONE:
            return []
        return [range(first, min(first + BATCH, pages)) for first in range(start, pages, BATCH)]

    def cached_batches(self, path: str) -> list[range]:
        """Return the file's pages that are in the kernel's page cache, divided into reads."""
        try:
            # A private mapping, because ctypes takes the address of writable buffers only. No page is touched.
            with (
                (self._pgdata / path).open("rb") as file,
                mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) as mapped,
            ):
                flags = ctypes.create_string_buffer(-(-len(mapped) // mmap.PAGESIZE))
                _LIBC.mincore(
                    ctypes.byref(ctypes.c_char.from_buffer(mapped)), ctypes.c_size_t(len(mapped)), flags
                )
        except (OSError, ValueError):  # The file is gone or empty, or the file system cannot map it.
            return []
        runs = (
            range(run.start() * mmap.PAGESIZE // PAGE, -(-run.end() * mmap.PAGESIZE // PAGE))
            for run in re.finditer(b"\x01+", flags.raw)
        )
        return [run[first : first + BATCH] for run in runs for first in range(0, len(run), BATCH)]

    def invalid(self, path: str, pages: range, *, cached: bool = False) -> dict[int, bytes]:
        """Read pages, and return the content of the invalid ones by their number in the file.

        The content of an unreadable page is empty. cached: read through the page cache, as PostgreSQL does.
        """
        try:
            data = _read(self._pgdata / path, pages, cached=cached)
        except GONE:
            return {}
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
            # If this fails too, the whole volume is unavailable, which says nothing about these pages.
            _read(self._pgdata / "global" / "pg_control", range(1), cached=False)
            if len(pages) == 1:
                return {pages.start: b""}
            singles = (self.invalid(path, range(page, page + 1), cached=cached) for page in pages)
            return next(filter(None, singles), {})
        first_block = RelationFile.parse(path).segment * SEGMENT_PAGES + pages.start
        return {pages.start + i: data[i * PAGE : (i + 1) * PAGE] for i in invalid_pages(data, first_block)}


def _read(file: Path, pages: range, *, cached: bool) -> bytes:
    """Read pages. Direct I/O evicts nothing, and sees damage on the disk that a cached copy would hide."""
    if not cached:
        try:
            return _pread(file, pages, os.O_DIRECT)
        except OSError as error:
            if error.errno != errno.EINVAL:  # EINVAL: the file system has no direct I/O.
                raise
    return _pread(file, pages, 0)


def _pread(file: Path, pages: range, flags: int) -> bytes:
    descriptor = os.open(file, os.O_RDONLY | flags)
    try:
        with suppress(OSError):
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)  # No read-ahead.
        # Direct I/O needs an aligned buffer.
        with mmap.mmap(-1, len(pages) * PAGE, flags=mmap.MAP_PRIVATE) as buffer:
            return buffer[: os.preadv(descriptor, [buffer], pages.start * PAGE)]
    finally:
        os.close(descriptor)
