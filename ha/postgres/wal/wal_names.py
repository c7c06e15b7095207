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
    "has_diverged",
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
    """A WAL segment. `number` is its position in the WAL, independent of the timeline."""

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
    """Parse a WAL segment's file name. Return None for any other file, including a .partial one."""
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
    """An ancestor timeline, and the LSN at which the next timeline branched off from it."""

    timeline: int
    until: int


def ancestors(history: str) -> tuple[Ancestor, ...]:
    """Parse a timeline history file into the timeline's ancestors, oldest first.

    PostgreSQL records a standby's target timeline as the parent, even if replay never reached the start of that
    timeline (xlog.c, StartupXLOG). So each ancestor's end is capped at the switch points of the later ones.
    """
    found: list[Ancestor] = []
    for timeline, until in reversed(LINE.findall(history)):
        end = parse_lsn(until)
        found.insert(0, Ancestor(int(timeline), min(end, found[0].until) if found else end))
    return tuple(found)


def has_diverged(before: Iterable[Ancestor], timeline: int, of: int, lsn: int) -> bool:
    """Return whether the WAL up to `lsn` on timeline `of` has diverged from the history of `timeline`.

    before: the ancestors of `timeline`. They say nothing about a timeline that is not older than `timeline`, so the
    result is False for such an `of`.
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
