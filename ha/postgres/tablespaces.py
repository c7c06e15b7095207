"""Find the tablespaces of a data directory, change their links, and measure the two together."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from ha.base.atomic_file import sync_folder

__all__ = ["bytes_in", "is_inside", "relink", "tablespaces_of"]


def tablespaces_of(data: Path) -> list[Path]:
    """Return the locations of this data's tablespaces."""
    links = (data / "pg_tblspc").glob("*")
    return [link.parent / os.readlink(link) for link in links if link.is_symlink()]


def is_inside(location: Path, data: Path) -> bool:
    """Return whether a tablespace's location is inside this data directory."""
    return location.resolve().is_relative_to(data.resolve())


def relink(link: Path, target: Path) -> None:
    """Replace a link in the pg_tblspc of a data directory in the volume's root, atomically. Raises OSError."""
    # Not in pg_tblspc, where a crash would leave it as one more tablespace.
    new = link.parents[2] / "tablespace.new"
    new.unlink(missing_ok=True)
    new.symlink_to(target)
    new.replace(link)
    sync_folder(link.parent)


def bytes_in(data: Path, beat: Callable[[], None] = lambda: None) -> int:
    """Return how many bytes this data takes with its tablespaces. Files may come and go meanwhile."""
    total = 0
    for folder in (data, *(one for one in tablespaces_of(data) if not is_inside(one, data))):
        for at, _, names in os.walk(folder):
            beat()
            for name in names:
                try:
                    total += os.lstat(os.path.join(at, name)).st_blocks * 512
                except FileNotFoundError:
                    continue
    return total
