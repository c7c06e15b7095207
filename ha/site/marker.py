"""The markers in the backup repository. The newest one says which site is active, or is about to be."""

from __future__ import annotations

import re
from collections.abc import Iterable
from enum import IntEnum
from typing import NamedTuple

from ha.backup.lineage import LINEAGE

__all__ = ["SITE", "Kind", "Marker", "newest", "parse"]

SITE = re.compile(r"[-a-z0-9]{1,63}")
NAME = re.compile(
    rf"(?P<term>\d+)_(?P<kind>switch|takeover|active)_(?P<site>{SITE.pattern})_(?P<lineage>{LINEAGE.pattern})"
    r"_(?P<end>[0-9a-f]+)"
)


class Kind(IntEnum):
    """Why a marker was written. Within one term, a later kind supersedes an earlier one."""

    SWITCH = 1
    """The former site has retired and archived all its WAL. The named site must continue the same lineage."""
    TAKEOVER = 2
    """An operator has given up the former site. The named site must begin a new lineage at the archive's end."""
    ACTIVE = 3
    """The named site writes this lineage, which has a complete backup."""


class Marker(NamedTuple):
    """One marker. Its fields are in the order in which markers compare, and only a change of site raises `term`.

    end: for a switch, the LSN at which the former site's WAL ends.
    """

    term: int
    kind: Kind
    lineage: str
    site: str
    end: int = 0

    @property
    def name(self) -> str:
        """The marker's name in the repository, which holds all of its fields."""
        return f"{self.term:06d}_{self.kind.name.lower()}_{self.site}_{self.lineage}_{self.end:x}"


def parse(name: str) -> Marker | None:
    """Return the marker of that name, or None if the name is not a marker's."""
    if not (match := NAME.fullmatch(name)):
        return None
    kind = Kind[match["kind"].upper()]
    return Marker(int(match["term"]), kind, match["lineage"], match["site"], int(match["end"], 16))


def newest(markers: Iterable[Marker | None]) -> Marker | None:
    """Return the marker that supersedes all others, if there is any."""
    return max(filter(None, markers), default=None)
