"""Raises the CPU weight of Docker's cgroup, which by default gets the same share as one process on a busy host."""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

__all__ = ["GROUPS", "raise_weights"]

# Each kind node does the work of a whole machine. At the default weight, two busy host processes are enough to starve
# the four nodes, which share one cgroup. With clients on the same two cores, failovers then take twice as long.
GROUPS: Mapping[Path, int] = {
    Path("/sys/fs/cgroup/cpu/docker/cpu.shares"): 16 * 1024,
    Path("/sys/fs/cgroup/docker/cpu.weight"): 16 * 100,
}
"""The cgroup v1 and v2 files of dockerd's cgroupfs driver, each with 16 times the kernel's default weight."""


def raise_weights(groups: Mapping[Path, int] = GROUPS) -> list[Path]:
    """Raise the weight of Docker's cgroup if it exists and is lower; return the files that were changed.

    Best effort: without root, or with systemd's cgroup driver, the cluster is just slower on a busy machine.
    """
    raised = []
    for file, weight in groups.items():
        with suppress(OSError, ValueError):
            if int(file.read_text()) < weight:
                file.write_text(str(weight))
                raised.append(file)
    return raised
