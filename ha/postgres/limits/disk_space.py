"""Define the free space thresholds, choose a standby with more space, and keep a reserve file for a full disk.

A primary whose free space falls below the switchover threshold switches over to a standby with more. The reserve file
is space that is preallocated, and released when the disk is full. A standby needs a little space to vote in elections,
because it records its votes on disk.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from ha.status.model import FULL_BYTES

__all__ = [
    "DiskSpace",
    "Reserve",
    "disk_space_of",
    "is_disk_full_error",
    "standby_with_more_space",
]

MB = 1 << 20
PROMOTION_BYTES = 20 * MB
"""The free space that a promotion needs for a new WAL segment and a few small files."""
SHORT_BYTES = (128 * MB, 2048 * MB)
SHORT_PART = 20
"""The switchover threshold is 1/20 of the volume's size, clamped to SHORT_BYTES.

That much space must last for a checkpoint and a switchover of 1 to 20 s, during which clients keep writing.
"""
RESERVE_BYTES = (48 * MB, 64 * MB)
RESERVE_PART = 64
LAST_BYTES = 16 * MB
"""The part of the reserve file that is released last, so that a standby can still start and vote."""


@dataclass(frozen=True)
class DiskSpace:
    """The free space and the total size of a file system, in bytes."""

    free: int
    size: int

    @property
    def bound(self) -> int:
        """The threshold of free bytes below which a primary switches over to a standby with more space."""
        return min(max(self.size // SHORT_PART, SHORT_BYTES[0]), SHORT_BYTES[1])

    @property
    def is_full(self) -> bool:
        """Whether there is so little space that PostgreSQL will soon exit or cannot start."""
        return self.free < FULL_BYTES

    @property
    def can_lead(self) -> bool:
        """Whether there is enough space for a promotion. A nearly full primary still serves reads and DROP TABLE."""
        return self.free >= PROMOTION_BYTES

    @property
    def is_short(self) -> bool:
        """Whether free space is below the switchover threshold."""
        return self.free < self.bound

    @property
    def is_ample(self) -> bool:
        """Whether this volume has enough free space to be the target of a switchover.

        Requiring twice the threshold prevents switching back and forth.
        """
        return self.free >= 2 * self.bound

    @property
    def needs_warning(self) -> bool:
        """Whether to warn the operator. The warning comes before any automatic switchover."""
        return self.free < 3 * self.bound

    @property
    def reserve(self) -> int:
        """The size of the reserve for this volume, in bytes."""
        return min(max(self.size // RESERVE_PART, RESERVE_BYTES[0]), RESERVE_BYTES[1])


def disk_space_of(folder: Path) -> DiskSpace:
    """Return the free space and size of a folder's file system. Raises OSError."""
    stat = os.statvfs(folder)
    return DiskSpace(stat.f_bavail * stat.f_frsize, stat.f_blocks * stat.f_frsize)


def standby_with_more_space(mine: DiskSpace | None, others: Mapping[str, DiskSpace | None]) -> str | None:
    """Return the standby to switch over to if the primary is low on space, or else None.

    The standby with the most free space is chosen, provided that it has twice the switchover threshold.
    """
    if mine is None or not mine.is_short:
        return None
    able = {name: space.free for name, space in others.items() if space is not None and space.is_ample}
    return max(able, key=lambda name: (able[name], name), default=None)


def is_disk_full_error(error: OSError) -> bool:
    """Return whether an error means that the disk is full or its quota is exceeded."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


class Reserve:
    """A placeholder file that is released in two steps when the disk is full.

    The first step lets PostgreSQL restart: the checkpoint after a crash often frees more space by removing old WAL. The
    second step lets a standby write the few files that it needs to start and to vote.
    """

    def __init__(self, path: Path) -> None:
        self._path = path

    @property
    def size(self) -> int:
        """The bytes that the reserve holds now."""
        return self._path.stat().st_size if self._path.exists() else 0

    def keep(self, space: DiskSpace) -> None:
        """Refill the reserve file, unless that would take free space below the switchover threshold. Raises OSError."""
        missing = space.reserve - self.size
        if missing <= 0 or space.free < space.bound + missing:
            return
        file = os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o666)
        try:
            os.posix_fallocate(file, 0, space.reserve)
        finally:
            os.close(file)

    def spend(self, *, last: bool = False) -> int:
        """Shrink the reserve file to LAST_BYTES, or delete it if `last`. Return the bytes freed. Raises OSError."""
        held, kept = self.size, 0 if last else LAST_BYTES
        if held <= kept:
            return 0
        if last:
            self._path.unlink()
        else:
            os.truncate(self._path, kept)
        return held - kept
