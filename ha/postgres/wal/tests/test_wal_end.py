"""Tests for reading WAL segments and detecting a partial last record."""

from __future__ import annotations

import struct
from pathlib import Path

import pytest

from ha.postgres.wal.wal_end import (
    end_at,
    ends_in_later_segment,
    partial_record,
    received_after,
    segment_of,
    segments,
)

PAGE, SEGMENT = 8192, 16 << 20


@pytest.fixture
def pgdata(tmp_path: Path) -> Path:
    (tmp_path / "pg_wal").mkdir()
    return tmp_path


def file(pgdata: Path, number: int, timeline: int = 1) -> Path:
    return pgdata / "pg_wal" / f"{timeline:08X}{number // 256:08X}{number % 256:08X}"


def blank(segment: Path) -> None:
    """Create a sparse segment of zeros."""
    with segment.open("wb") as made:
        made.truncate(SEGMENT)


def write(pgdata: Path, lsn: int, length: int, received: int, timeline: int = 1) -> None:
    """Write a short record and then one at `lsn`, of which only the pages up to `received` exist."""
    for number in range(lsn // SEGMENT, -(-received // SEGMENT)):
        if not file(pgdata, number, timeline).exists():
            blank(file(pgdata, number, timeline))
    first = lsn - lsn % PAGE
    left = length - (PAGE - lsn % PAGE)
    put(pgdata, first, struct.pack("<HHIQI", 0xD116, 0, timeline, first, 0), timeline)
    for page in range(first + PAGE, received, PAGE):
        put(pgdata, page, struct.pack("<HHIQI", 0xD116, 1, timeline, page, max(left, 0)), timeline)
        left -= PAGE - (24 if page % SEGMENT else 40)
    put(pgdata, lsn - 32, struct.pack("<IIQ", 30, 0, 0), timeline)
    put(pgdata, lsn, struct.pack("<IIQ", length, 0, lsn - 32), timeline)


def put(pgdata: Path, lsn: int, content: bytes, timeline: int) -> None:
    with file(pgdata, lsn // SEGMENT, timeline).open("r+b") as segment:
        segment.seek(lsn % SEGMENT)
        segment.write(content)


BEGIN = SEGMENT - 2 * PAGE - 104
"""The start of a record with 104 bytes in its first page, two full pages, and the rest in the next segment."""
TWO_PAGES = 104 + 2 * (PAGE - 24)


@pytest.mark.parametrize(
    ("length", "received", "partial"),
    [
        pytest.param(104, BEGIN + 104, False, id="it ends with its page"),
        pytest.param(105, BEGIN + 104, True, id="one byte is missing"),
        pytest.param(105, BEGIN + 105, False, id="it is complete"),
        pytest.param(TWO_PAGES, SEGMENT, False, id="it ends with its segment"),
        pytest.param(TWO_PAGES + 1, SEGMENT, True, id="it goes on in the next segment"),
        pytest.param(TWO_PAGES + PAGE - 40, SEGMENT + PAGE, False, id="a segment's first header is longer"),
        pytest.param(
            TWO_PAGES + PAGE - 39, SEGMENT + PAGE, True, id="the longer header leaves one byte missing"
        ),
        pytest.param(3 * SEGMENT, 3 * SEGMENT, True, id="a record of several segments"),
        pytest.param(0, SEGMENT, False, id="nothing has arrived yet"),
    ],
)
def test_a_record_is_partial_until_its_last_page_has_arrived(
    pgdata: Path, length: int, received: int, partial: bool
) -> None:
    write(pgdata, BEGIN, length, received)
    assert bool(partial_record(pgdata, BEGIN)) is partial


def test_a_record_at_a_page_boundary_begins_after_the_page_header(pgdata: Path) -> None:
    write(pgdata, PAGE - 32, 32, PAGE + 1)
    put(pgdata, PAGE + 24, struct.pack("<IIQ", 2 * PAGE, 0, PAGE - 32), 1)
    assert partial_record(pgdata, PAGE)


def test_stale_content_of_a_recycled_segment_is_not_a_page(pgdata: Path) -> None:
    write(pgdata, BEGIN, TWO_PAGES + 100, SEGMENT)
    file(pgdata, 1).write_bytes(struct.pack("<HHIQI", 0xD116, 1, 1, 7 * SEGMENT, 1))
    assert partial_record(pgdata, BEGIN)


def test_stale_content_of_a_recycled_segment_is_not_a_record(pgdata: Path) -> None:
    write(pgdata, BEGIN, TWO_PAGES + 100, SEGMENT)
    put(pgdata, BEGIN, struct.pack("<IIQ", TWO_PAGES + 100, 0, BEGIN - 64), 1)
    assert not partial_record(pgdata, BEGIN)


def test_a_record_can_be_completed_on_the_next_timeline(pgdata: Path) -> None:
    write(pgdata, BEGIN, TWO_PAGES + 100, SEGMENT)
    blank(file(pgdata, 1, 2))
    put(pgdata, SEGMENT, struct.pack("<HHIQI", 0xD116, 1, 2, SEGMENT, 1), 2)
    assert not partial_record(pgdata, BEGIN)


@pytest.mark.parametrize("further", [0, PAGE])
def test_a_record_that_the_primary_overwrote_is_not_partial(pgdata: Path, further: int) -> None:
    """After a crash the primary overwrites the record's next page, and later WAL may hold acknowledged writes."""
    write(pgdata, BEGIN, 5 * PAGE, SEGMENT - PAGE)
    assert partial_record(pgdata, BEGIN)
    for page in range(SEGMENT - PAGE, SEGMENT - PAGE + further + 1, PAGE):
        if page >= SEGMENT:
            blank(file(pgdata, 1))
        put(pgdata, page, struct.pack("<HHIQI", 0xD116, 8, 1, page, 0), 1)
    assert not partial_record(pgdata, BEGIN)


def test_there_is_no_partial_record_without_the_segment(pgdata: Path) -> None:
    assert not partial_record(pgdata, BEGIN)


def test_only_the_partial_record_is_zeroed(pgdata: Path) -> None:
    write(pgdata, BEGIN, TWO_PAGES + 100, SEGMENT)
    [found] = partial_record(pgdata, BEGIN)
    before = found.read_bytes()[:BEGIN]
    end_at(found, BEGIN)
    assert found.read_bytes() == before + bytes(SEGMENT - BEGIN)
    assert partial_record(pgdata, BEGIN) == []


@pytest.mark.parametrize(("length", "further"), [(TWO_PAGES, False), (TWO_PAGES + 1, True)])
def test_a_record_that_ends_in_a_later_segment_is_detected(pgdata: Path, length: int, further: bool) -> None:
    """Page headers count toward the record's extent."""
    write(pgdata, BEGIN, length, BEGIN + 104)
    assert ends_in_later_segment(pgdata, file(pgdata, 0), BEGIN) is further


def test_an_lsn_maps_to_its_segment_number() -> None:
    assert [segment_of(lsn) for lsn in (0, SEGMENT - 1, SEGMENT, 1 << 32)] == [0, 0, 1, 256]


def test_segments_are_numbered_over_all_timelines() -> None:
    names = ["000000020000000100000003", "000000010000000000000002", "00000002.history", "archive_status"]
    assert segments(names) == [259, 2]


@pytest.mark.parametrize("received", [BEGIN, SEGMENT - PAGE, 2 * SEGMENT, 2 * SEGMENT + PAGE])
def test_the_received_part_of_a_long_record_is_measured(pgdata: Path, received: int) -> None:
    write(pgdata, BEGIN, 4 * SEGMENT, received)
    blank(file(pgdata, 5))
    assert received_after(pgdata, BEGIN) == received
