"""Measure the node's CPU load, so that work that is not urgent can wait until the load is low ("calm")."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

__all__ = ["CALM_WITHIN_S", "Cores", "await_calm", "busy_share", "cores", "is_calm"]

CALM_WITHIN_S = 12.0
"""The longest wait for low load, unless the caller sets another."""
SAMPLE_EVERY_S = 0.3
"""The sampling interval. On 2 cores it spans 60 kernel ticks of 10 ms, so one tick is an error of less than 2 %."""
CALM_BELOW = 0.8
"""The CPU utilization below which a switchover is fast. kube-flask under client load uses 0.5 to 0.65."""
CALM_SAMPLES = 5
"""This many samples (1.5 s) must be low: Kubernetes needs 1 s to clean up a pod's container, network and Services."""
STAT = Path("/proc/stat")
IDLE_FIELDS = slice(3, 5)
"""The positions of idle and iowait in /proc/stat (proc(5)).

ALL_FIELDS leaves out the guest times (fields 8 and 9), because user and nice already include them.
"""
ALL_FIELDS = slice(0, 8)


@dataclass(frozen=True)
class Cores:
    """The ticks of all cores since the machine started; a container sees those of the whole machine."""

    idle: int
    total: int


def cores(stat: str) -> Cores:
    """Parse the text of /proc/stat, whose first line is the sum over all cores. Raises ValueError."""
    name, *ticks = stat.split("\n", 1)[0].split() or [""]
    if name != "cpu" or len(ticks) < ALL_FIELDS.stop or not all(map(str.isdecimal, ticks)):
        raise ValueError(f"the first line of /proc/stat is not the ticks of all cores but {[name, *ticks]}")
    fields = [int(each) for each in ticks]
    return Cores(idle=sum(fields[IDLE_FIELDS]), total=sum(fields[ALL_FIELDS]))


def busy_share(before: Cores, after: Cores) -> float:
    """Return the share of the time between two samples in which the cores were busy; 0 when no time has passed."""
    passed = after.total - before.total
    return 1 - (after.idle - before.idle) / passed if passed > 0 else 0.0


def is_calm(shares: list[float]) -> bool:
    """Return whether the load has been low for as many samples as it was high, and for at least CALM_SAMPLES.

    The load of a node drain comes in waves: evicted pods exit 5 to 10 s after their replacements have started.
    """
    needed = max(CALM_SAMPLES, sum(share >= CALM_BELOW for share in shares))
    return len(shares) >= needed and max(shares[-needed:]) < CALM_BELOW


def await_calm(
    read: Callable[[], Cores] = lambda: cores(STAT.read_text()),
    within_s: float = CALM_WITHIN_S,
    sleep: Callable[[float], None] = time.sleep,
    is_needed: Callable[[], bool] = lambda: True,
) -> list[float]:
    """Wait until the CPU load is low, for at most `within_s` and while `is_needed`, and return the utilization samples.

    Raises OSError or ValueError if /proc/stat is missing or has an unknown format.
    """
    shares: list[float] = []
    before = read()
    while is_needed() and not is_calm(shares) and len(shares) * SAMPLE_EVERY_S < within_s:
        sleep(SAMPLE_EVERY_S)
        after = read()
        shares.append(busy_share(before, after))
        before = after
    return shares
