"""Builds pgbench commands and compares the throughput of pooled and direct connections."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from statistics import median

KINDS: Mapping[str, Sequence[str]] = {
    "tpcb": ("--builtin=tpcb-like",),
    "select": ("--builtin=select-only",),
    "reconnect": ("--builtin=select-only", "--connect"),
}
"""The pgbench options of each workload. `reconnect` opens a new connection for each transaction."""
RATE = re.compile(r"^tps = ([0-9.]+) ", re.MULTILINE)
FAILED = re.compile(r"^number of failed transactions: ([0-9]+) ", re.MULTILINE)


def command(kind: str, host: str, clients: int, seconds: int) -> list[str]:
    """Return the command for one run on `host`, with role and database `todo`. Raises KeyError for an unknown kind."""
    where = [f"--host={host}", "--username=todo", "todo"]
    return ["pgbench", "--no-vacuum", f"--client={clients}", f"--time={seconds}", *KINDS[kind], *where]


def rate(output: str) -> float:
    """Parse the transactions per second. Raises ValueError if they are missing or any transaction failed."""
    found, failed = RATE.search(output), FAILED.search(output)
    if not found or (failed and failed[1] != "0"):
        raise ValueError(f"pgbench did not do its work: {output.strip()[-300:]}")
    return float(found[1])


def share(through: Sequence[float], direct: Sequence[float]) -> float:
    """Return the median ratio of pooled to direct throughput, over pairs of back-to-back runs.

    The speed of a shared machine varies within a minute. Pairing the runs cancels that out.
    """
    return round(median(one / other for one, other in zip(through, direct, strict=True)), 2)
