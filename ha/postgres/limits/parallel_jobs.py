"""Decide how many processes a backup or a check may use, by the container's CPU and memory limits."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from ha.postgres.limits.container_memory import available_bytes

__all__ = ["cpu_limit", "jobs_for", "parallel_jobs"]

MAX_JOBS = 4
JOB_BYTES = 1 << 30
"""The container's memory for each job. The Bloom filter of one amcheck session can take half of it."""
CGROUP = Path("/sys/fs/cgroup")
QUOTAS = (("cpu.max",), ("cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"))
"""The files with the container's CPU quota and its period, with cgroup v2 and v1."""


def jobs_for(cores: float, memory_bytes: int) -> int:
    """Return the number of processes for this many cores and this much memory."""
    return max(min(int(cores), memory_bytes // JOB_BYTES, MAX_JOBS), 1)


def cpu_limit(cgroup: Path = CGROUP) -> float | None:
    """Return the container's CPU limit in cores, or None if it has none or it is unknown."""
    for names in QUOTAS:
        with suppress(OSError, ValueError):
            quota, period = map(int, " ".join((cgroup / name).read_text() for name in names).split())
            return quota / period if quota > 0 else None
    return None


def parallel_jobs(share: float = 1.0) -> int:
    """Return the number of processes that use at most this share of the container's cores.

    A low priority is not enough: at a CPU limit, the kernel also throttles PostgreSQL and the agent.
    """
    cores = len(os.sched_getaffinity(0))
    return jobs_for(share * min(cores, cpu_limit() or cores), available_bytes(0))
