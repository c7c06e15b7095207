"""Judge the free space on a volume, find the member that has more, and keep a reserve for when it runs out."""

from __future__ import annotations

import errno
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

__all__ = ["Reserve", "Room", "has_no_room", "is_outroomed", "reliever", "room_of"]

MB = 1 << 20
FULL_BYTES = 64 * MB
"""Four WAL segments. If PostgreSQL exits with less free, lack of space is taken for the cause."""
LEAD_BYTES = 20 * MB
"""A promotion writes a new segment, and a few small files."""
SHORT_BYTES = (128 * MB, 2048 * MB)
SHORT_PART = 20
"""A volume is short below this part of its size: a handover takes 1 to 20 s, in which clients go on writing, and a
checkpoint."""
RESERVE_BYTES = (48 * MB, 64 * MB)
RESERVE_PART = 64
LAST_BYTES = 16 * MB
"""What is left of the reserve for a standby that only has to vote."""


@dataclass(frozen=True)
class Room:
    """Bytes that PostgreSQL may still write, and the size of the file system."""

    free: int
    size: int

    @property
    def bound(self) -> int:
        """The free bytes below which a primary hands over, if another instance has more."""
        return min(max(self.size // SHORT_PART, SHORT_BYTES[0]), SHORT_BYTES[1])

    @property
    def is_full(self) -> bool:
        """Whether PostgreSQL ends here soon, or cannot start."""
        return self.free < FULL_BYTES

    @property
    def can_lead(self) -> bool:
        """Whether a primary could start here. Where all are full it serves readers, and lets users drop tables."""
        return self.free >= LEAD_BYTES

    @property
    def is_short(self) -> bool:
        """Whether a primary here should hand over."""
        return self.free < self.bound

    @property
    def is_ample(self) -> bool:
        """Whether a new primary could stay here. That takes twice the bound, or two would hand over to one another."""
        return self.free >= 2 * self.bound

    @property
    def is_ending(self) -> bool:
        """Whether to warn the operator, which comes before any automatic handover."""
        return self.free < 3 * self.bound

    @property
    def reserve(self) -> int:
        """The size of the reserve for this volume, in bytes."""
        return min(max(self.size // RESERVE_PART, RESERVE_BYTES[0]), RESERVE_BYTES[1])


def room_of(folder: Path) -> Room:
    """Return the free space and size of a folder's file system. Raises OSError."""
    stat = os.statvfs(folder)
    return Room(stat.f_bavail * stat.f_frsize, stat.f_blocks * stat.f_frsize)


def reliever(mine: Room | None, others: Mapping[str, Room | None]) -> str | None:
    """Return who of the streaming standbys should be primary instead of this one, if this one is short of room."""
    if mine is None or not mine.is_short:
        return None
    able = {name: room.free for name, room in others.items() if room is not None and room.is_ample}
    return max(able, key=lambda name: (able[name], name), default=None)


def is_outroomed(mine: Room | None, others: Mapping[str, Room | None]) -> bool:
    """Return whether this member is short of room and another one is not, which should then be the candidate."""
    return mine is not None and mine.is_short and any(room and not room.is_short for room in others.values())


def has_no_room(error: OSError) -> bool:
    """Return whether it failed only because the disk, or a quota on it, is full."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


class Reserve:
    """A file that only takes up space, and is given up in two steps when PostgreSQL has none left.

    The first step is for going on: a checkpoint after a crash often frees more, as old WAL goes. The second one is for
    a standby, which needs a file or two to start and to vote.
    """

    def __init__(self, path: Path) -> None:
        self._path = path

    @property
    def size(self) -> int:
        """The bytes that the reserve holds now."""
        return self._path.stat().st_size if self._path.exists() else 0

    def keep(self, room: Room) -> None:
        """Refill the reserve once there is room for it above the bound. Raises OSError."""
        missing = room.reserve - self.size
        if missing <= 0 or room.free < room.bound + missing:
            return
        file = os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o666)
        try:
            os.posix_fallocate(file, 0, room.reserve)
        finally:
            os.close(file)

    def spend(self, *, last: bool = False) -> int:
        """Give up the first step, or all of it; returns how many bytes became free. Raises OSError."""
        held, kept = self.size, 0 if last else LAST_BYTES
        if held <= kept:
            return 0
        if last:
            self._path.unlink()
        else:
            os.truncate(self._path, kept)
        return held - kept
