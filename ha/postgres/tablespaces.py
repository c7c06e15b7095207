"""Find the tablespaces of a data directory, and measure the two together."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

__all__ = ["bytes_in", "tablespaces_of"]


def tablespaces_of(data: Path) -> list[Path]:
    """Return the locations of this data's tablespaces."""
    links = (data / "pg_tblspc").glob("*")
    return [Path(os.readlink(link)) for link in links if link.is_symlink()]


def bytes_in(data: Path, beat: Callable[[], None] = lambda: None) -> int:
    """Return how many bytes this data takes with its tablespaces. Files may come and go meanwhile."""
    total = 0
    for folder in (data, *tablespaces_of(data)):
        for at, _, names in os.walk(folder):
            beat()
            for name in names:
                try:
                    total += os.lstat(os.path.join(at, name)).st_blocks * 512
                except FileNotFoundError:
                    continue
    return total
