"""Read pg_wal to find its segments, the end of the WAL, and whether the last record is complete.

A primary sends WAL as it is flushed, which can be up to the middle of a record. If it fails then, its standbys are left
with a partial record. They replay everything before it, and the rest never arrives.
"""

from __future__ import annotations

import os
import re
import struct
from bisect import bisect
from collections.abc import Iterable, Iterator
from pathlib import Path

from ha.base.process import CommandFailed, run
from ha.postgres.wal.wal_names import SEGMENT_BYTES, SEGMENTS_PER_LOG, segment_named, segment_of, show_lsn

__all__ = [
    "end_at",
    "end_of_wal",
    "ends_in_later_segment",
    "has_record_after",
    "partial_record",
    "received_after",
    "segment_of",
    "segments",
]

PAGE_BYTES = 8192
PAGE_HEADER = struct.Struct("<HHIQI")
"""XLogPageHeaderData: magic number, flags, timeline, page address, remaining length of a continued record."""
CONTINUES = 1
"""XLP_FIRST_IS_CONTRECORD: the flag of a page that begins with the continuation of a record."""
HEADER_BYTES, FIRST_HEADER_BYTES = 24, 40
"""The size of an ordinary page header, and of the longer header on a segment's first page."""
RECORD = struct.Struct("<IIQ")
"""The start of XLogRecord: total length, transaction id, LSN of the previous record."""
ALIGNED = 8
READ = re.compile(r"WAL statistics between \S+ and ([0-9A-F]+)/([0-9A-F]+):")
"""Matches the range of records that pg_waldump has found."""
READ_S = 10.0


def segments(names: Iterable[str]) -> list[int]:
    """Return the segment numbers in these file names; other files are left out."""
    return [segment.number for name in names if (segment := segment_named(name))]


def end_of_wal(pgdata: Path, known: int) -> tuple[int, int]:
    """Return the newest timeline in pg_wal, and the LSN at which its last complete record ends.

    PostgreSQL replays up to that LSN if no more WAL arrives, since pg_waldump uses the same reader. known: the start of
    a record that is certainly in pg_wal. Raises CommandFailed if no record is found.
    """
    last = segment_of(known)
    while _headers(pgdata, (last + 1) * SEGMENT_BYTES):
        last += 1
    # Pass --end, or pg_waldump would wait 5 s for the next segment, which does not exist.
    limit = f"--end={show_lsn((last + 1) * SEGMENT_BYTES)}"
    while True:
        start = max(last * SEGMENT_BYTES, known)
        timeline = max((int(file.name[:8], 16) for file in _files(pgdata, start)), default=0)
        where = [f"--path={pgdata / 'pg_wal'}", f"--timeline={timeline}", f"--start={show_lsn(start)}"]
        command = ["pg_waldump", "--stats", *where, limit]
        try:
            output = run(command, timeout_s=READ_S, env={"LC_ALL": "C"})
        except CommandFailed as error:
            # pg_waldump normally exits with an error when it finds no further record. Its output is still valid.
            output = error.output
        if match := READ.search(output):
            return timeline, (int(match[1], 16) << 32) + int(match[2], 16)
        if start == known:
            raise CommandFailed(command, 1, output)
        # pg_waldump found no complete record that starts in this segment. One long record may span the last segments,
        # so search again from the previous segment.
        last -= 1


def received_after(pgdata: Path, lsn: int) -> int:
    """Return how far the pages of an incomplete record after `lsn` have arrived; they arrive in order."""
    files = [number for file in (pgdata / "pg_wal").glob("*") if (number := segments([file.name]))]
    end = (max(number for [number] in files) + 1) * SEGMENT_BYTES if files else lsn
    pages = range(lsn + PAGE_BYTES - lsn % PAGE_BYTES, end, PAGE_BYTES)
    arrived = bisect(pages, False, key=lambda page: not _headers(pgdata, page))
    return pages[arrived - 1] + PAGE_BYTES if arrived else lsn


def partial_record(pgdata: Path, lsn: int) -> list[Path]:
    """Return the files in which a partial record follows `lsn`, the end of the previous record.

    If there are any, nothing more can be replayed. The pages of all timelines are checked. A page that does not
    continue the record shows that the primary abandoned the record and wrote new WAL in its place. Complete records may
    then follow, so the result is empty.
    """
    begun = {file: length for file in _files(pgdata, lsn) if (length := _length_after(pgdata, file, lsn))}
    return list(begun) if all(_is_partial(pgdata, lsn, length) for length in begun.values()) else []


def has_record_after(pgdata: Path, lsn: int) -> bool:
    """Return whether a whole record follows the one that ends at `lsn`. This reads a few headers only."""
    is_begun = any(_length_after(pgdata, file, lsn) for file in _files(pgdata, lsn))
    return is_begun and not partial_record(pgdata, lsn)


def ends_in_later_segment(pgdata: Path, file: Path, lsn: int) -> bool:
    """Return whether the record after `lsn` in this file ends in a later segment."""
    pages = _continued(_begin(lsn), _length_after(pgdata, file, lsn))
    return bool(pages) and segment_of(pages[-1][0]) > segment_of(lsn)


def end_at(file: Path, lsn: int) -> None:
    """Zero a segment after `lsn`, while PostgreSQL is down."""
    offset = lsn % SEGMENT_BYTES
    with file.open("r+b") as segment:
        segment.seek(offset)
        segment.write(bytes(SEGMENT_BYTES - offset))
        segment.flush()
        os.fsync(segment.fileno())


def _files(pgdata: Path, lsn: int) -> Iterator[Path]:
    """Return each timeline's file of the segment that holds `lsn`."""
    log, segment = divmod(segment_of(lsn), SEGMENTS_PER_LOG)
    return (pgdata / "pg_wal").glob(f"{'[0-9A-F]' * 8}{log:08X}{segment:08X}")


def _begin(lsn: int) -> int:
    """Return where the record after `lsn` begins, skipping the page header at a page boundary."""
    if lsn % PAGE_BYTES:
        return lsn
    return lsn + (HEADER_BYTES if lsn % SEGMENT_BYTES else FIRST_HEADER_BYTES)


def _length_after(pgdata: Path, file: Path, lsn: int) -> int:
    """Return the length of the record after `lsn`, or 0 if there is none.

    A recycled segment has stale content beyond the received WAL. A real record is recognized by its pointer to the
    previous record.
    """
    begin = _begin(lsn)
    length, _, before = _record(file, begin)
    if not length or _page(file, begin - begin % PAGE_BYTES) is None:
        return 0
    # The pointer to the previous record cannot be checked in two cases: after a segment switch, which leaves a gap
    # between the records, and when the pointer lies on the next page.
    follows = lsn % SEGMENT_BYTES == 0 or PAGE_BYTES - begin % PAGE_BYTES < RECORD.size
    follows = follows or any(_end(before, _record(old, before)[0]) == lsn for old in _files(pgdata, before))
    return length if follows else 0


def _continued(begin: int, length: int) -> list[tuple[int, int]]:
    """Return the address of each continuation page of a record, with the record's remaining length there."""
    pages, at, left = [], begin, length
    while left > (space := PAGE_BYTES - at % PAGE_BYTES):
        left -= space
        pages.append((at + space, left))
        at = _begin(at + space)
    return pages


def _end(begin: int, length: int) -> int:
    """Return where the next record can begin, allowing for page headers and alignment."""
    pages = _continued(begin, length)
    end = _begin(pages[-1][0]) + pages[-1][1] if pages else begin + length
    return -(-end // ALIGNED) * ALIGNED


def _is_partial(pgdata: Path, lsn: int, length: int) -> bool:
    """Return whether the last page that arrived continues this record and does not end it; pages arrive in order."""
    pages = _continued(_begin(lsn), length)
    arrived = bisect(pages, False, key=lambda page: not _headers(pgdata, page[0]))
    if arrived in (0, len(pages)):
        return arrived < len(pages)
    page, left = pages[arrived - 1]
    return any(flags & CONTINUES and rest == left for flags, rest in _headers(pgdata, page))


def _headers(pgdata: Path, page: int) -> list[tuple[int, int]]:
    return [header for file in _files(pgdata, page) if (header := _page(file, page))]


def _record(file: Path, begin: int) -> tuple[int, int, int]:
    found = _read(file, begin, RECORD.size)
    return RECORD.unpack(found) if len(found) == RECORD.size else (0, 0, 0)


def _page(file: Path, lsn: int) -> tuple[int, int] | None:
    """Return the flags and the remaining record length of the page at `lsn`; None if it has not arrived."""
    found = _read(file, lsn, PAGE_HEADER.size)
    if len(found) < PAGE_HEADER.size:
        return None
    _, flags, _, address, left = PAGE_HEADER.unpack(found)
    return (flags, left) if address == lsn else None


def _read(file: Path, lsn: int, size: int) -> bytes:
    """Read bytes at `lsn`. The result is empty if the file is gone, since PostgreSQL removes and renames segments."""
    try:
        with file.open("rb") as segment:
            segment.seek(lsn % SEGMENT_BYTES)
            return segment.read(size)
    except FileNotFoundError:
        return b""
