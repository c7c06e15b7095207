"""Read the container's memory limit and memory use from its cgroup, v2 or v1."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from functools import cache
from pathlib import Path

__all__ = ["available_bytes", "limit_bytes", "used_bytes"]

MEMORY_LIMITS = (Path("/sys/fs/cgroup/memory.max"), Path("/sys/fs/cgroup/memory/memory.limit_in_bytes"))
"""The container's memory limit in bytes, with cgroup v2 and v1."""
UNRECLAIMABLE = re.compile(rb"^(?:anon|pagetables|rss|shmem) (\d+)$", re.MULTILINE)
"""Finds the entries of memory.stat that the kernel cannot free. cgroup v1 has `rss` instead of the first two."""
NO_LIMIT = 1 << 62
"""cgroup v1 shows a larger number than this where v2 shows `max`."""


def limit_bytes() -> int | None:
    """Return the container's memory limit, or None if it has none or it is unknown."""
    for file in MEMORY_LIMITS:
        with suppress(OSError, ValueError):
            limit = int(file.read_text())
            return limit if limit < NO_LIMIT else None
    return None


def available_bytes(configured: int) -> int:
    """Return the memory that the container may use: its limit, or else `configured`, or else half of the node's."""
    node = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return min(limit_bytes() or configured or node // 2, node)


def used_bytes() -> int:
    """Return the container's memory use without the page cache, or 0 if it is unknown. Raises OSError."""
    if (path := _own_statistics(MEMORY_LIMITS)) is None:
        return 0
    with open(path, "rb", 0) as file:
        return sum(map(int, UNRECLAIMABLE.findall(file.read(16384))))


@cache
def _own_statistics(limits: tuple[Path, ...]) -> Path | None:
    """Return the path of memory.stat, unless it is that of the whole node, which a privileged container sees."""
    for limit in limits:
        with suppress(OSError):
            members = limit.with_name("cgroup.procs").read_text().split()
            if limit.exists() and str(os.getpid()) in members:
                return limit.with_name("memory.stat")
    return None
