"""Parse and format PostgreSQL's names for LSNs, WAL segments and timelines, and read timeline history files."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

__all__ = [
    "SEGMENTS_PER_LOG",
    "SEGMENT_BYTES",
    "Ancestor",
    "Segment",
    "ancestors",
    "has_left",
    "history_name",
    "parse_lsn",
    "segment_named",
    "segment_of",
    "show_lsn",
]

SEGMENT_BYTES = 16 << 20
"""initdb's default --wal-segsize, which we keep."""
SEGMENTS_PER_LOG = (1 << 32) // SEGMENT_BYTES
NAME = re.compile(r"([0-9A-F]{8})([0-9A-F]{8})([0-9A-F]{8})")


class Segment(NamedTuple):
    """One whole file of WAL; `number` counts over all timelines, and is what orders a single line of history."""

    number: int
    timeline: int

    @property
    def place(self) -> str:
        """The name without the timeline."""
        log, segment = divmod(self.number, SEGMENTS_PER_LOG)
        return f"{log:08X}{segment:08X}"

    @property
    def name(self) -> str:
        """The segment's file name."""
        return f"{self.timeline:08X}{self.place}"


def segment_of(lsn: int) -> int:
    """Return the number of the segment that the next byte after `lsn` belongs to, over all timelines."""
    return lsn // SEGMENT_BYTES


def segment_named(name: str) -> Segment | None:
    """Return the segment of a file name; None for every other file, one that is partial included."""
    match = NAME.fullmatch(name)
    if match is None:
        return None
    timeline, log, segment = (int(part, 16) for part in match.groups())
    return Segment(log * SEGMENTS_PER_LOG + segment, timeline)


def history_name(timeline: int) -> str:
    """Return the name of the file that says where a timeline branched off; the first timeline has none."""
    return f"{timeline:08X}.history"


LINE = re.compile(r"^\s*(\d+)\s+([0-9A-Fa-f]+/[0-9A-Fa-f]+)\b", re.MULTILINE)


class Ancestor(NamedTuple):
    """A timeline before the present one, and the LSN at which the next one has left it."""

    timeline: int
    until: int


def ancestors(history: str) -> tuple[Ancestor, ...]:
    """Parse the text of a timeline's history file into its ancestors, the oldest first.

    PostgreSQL names as parent the timeline that a standby was told to follow, even if the data had not come to where
    that one began (xlog.c, StartupXLOG). Nothing of a timeline is in this history beyond where a later one has left it.
    """
    found: list[Ancestor] = []
    for timeline, until in reversed(LINE.findall(history)):
        end = parse_lsn(until)
        found.insert(0, Ancestor(int(timeline), min(end, found[0].until) if found else end))
    return tuple(found)


def has_left(before: Iterable[Ancestor], timeline: int, of: int, lsn: int) -> bool:
    """Return whether what was written up to `lsn` on the timeline `of` is no part of the history of `timeline`.

    before: its ancestors. What is later than that history nobody can tell from it.
    """
    until = {each.timeline: each.until for each in before}
    return of < timeline and until.get(of, 0) < lsn


def parse_lsn(text: str | None) -> int:
    """Parse PostgreSQL's X/Y notation into bytes; None (nothing received yet) is 0."""
    if not text:
        return 0
    high, low = text.split("/")
    return (int(high, 16) << 32) + int(low, 16)


def show_lsn(lsn: int) -> str:
    """Format bytes in PostgreSQL's X/Y notation."""
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"
