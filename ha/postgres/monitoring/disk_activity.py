"""Distinguish a slow disk from a stalled one.

On a slow disk a single fsync can wait for a minute behind a checkpoint, so the time since the last WAL flush does not
show whether the disk works. The kernel's count of completed writes does.
"""

from __future__ import annotations

import logging
import os
import tempfile
import time
from collections import deque
from pathlib import Path

from ha.base.process import all_pids, process
from ha.postgres.limits.disk_space import is_disk_full_error

__all__ = ["WriteCheck", "WriteRate", "agent_waits_for_disk", "waits_for_disk"]

log = logging.getLogger("ha.disk")
SECTOR_BYTES = 512
WINDOW_S = 2.0
LEAST_BYTES_PER_S = 128 * 1024
"""A disk that writes less counts as stalled. It is not 0, since the file system's journal alone writes a little."""
QUICK_S = 1.0
"""The time limit for one small fsync. A standby whose disk is slower would be no better than the current primary."""
CURRENT_S = 3.0
"""How long the result of a write check stays valid."""


class WriteRate:
    """Measures whether the block device of a volume completes writes. One thread calls `is_writing`."""

    def __init__(self, volume: Path, devices: Path = Path("/sys/dev/block")) -> None:
        self._volume, self._devices = volume, devices
        self._samples: deque[tuple[float, int]] = deque()

    def is_writing(self, now: float) -> bool:
        """Take a sample, and return whether the device has been writing during the last WINDOW_S seconds.

        A volume without a block device, such as NFS, never counts as writing.
        """
        written, samples = self._written(), self._samples
        if written is None:
            return False
        while samples and now - samples[0][0] > WINDOW_S:
            samples.popleft()
        samples.append((now, written))
        since, before = samples[0]
        return written - before > LEAST_BYTES_PER_S * (now - since)

    def _written(self) -> int | None:
        """Return the bytes that the device has written (field 7 in the kernel's Documentation/block/stat.rst)."""
        try:
            device = self._volume.stat().st_dev
            stat = self._devices / f"{os.major(device)}:{os.minor(device)}" / "stat"
            return int(stat.read_text().split()[6]) * SECTOR_BYTES
        except (OSError, IndexError, ValueError):
            return None


class WriteCheck:
    """Checks whether this instance's own disk completes an fsync quickly. `run` blocks, so it needs its own thread."""

    def __init__(self, volume: Path) -> None:
        self._volume = volume
        self._quick_at = float("-inf")

    @property
    def is_quick(self) -> bool:
        """Whether the latest check met QUICK_S and began at most CURRENT_S seconds ago."""
        return time.monotonic() - self._quick_at <= CURRENT_S

    def run(self) -> None:
        """Write and fsync one block in an anonymous temporary file."""
        began = time.monotonic()
        try:
            with tempfile.TemporaryFile(dir=self._volume, buffering=0) as file:
                file.write(bytes(SECTOR_BYTES))
                os.fsync(file.fileno())
        except OSError as error:
            log.debug("the write check failed: %s", error)
            # A full disk is still responsive. Free space is checked separately.
            if not is_disk_full_error(error):
                began = float("-inf")
        self._quick_at = began if time.monotonic() - began <= QUICK_S else float("-inf")


def waits_for_disk(pid: int | None, proc: str | Path = "/proc") -> bool:
    """Return whether a process is in uninterruptible sleep (proc(5): state D)."""
    found = None if pid is None else process(pid, proc)
    return found is not None and found[1] == "D"


def agent_waits_for_disk(tasks: str | Path = "/proc/self/task") -> bool:
    """Return whether a thread of this process waits for a disk."""
    return any(waits_for_disk(task, tasks) for task in all_pids(tasks))
