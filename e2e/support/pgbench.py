"""pgbench: what a way to PostgreSQL carries, and how much of it is left behind a pooler."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from statistics import median

KINDS: Mapping[str, Sequence[str]] = {
    "tpcb": ("--builtin=tpcb-like",),
    "select": ("--builtin=select-only",),
    "reconnect": ("--builtin=select-only", "--connect"),
}
"""The name of a load → what pgbench is told. `reconnect` logs in for each transaction."""
RATE = re.compile(r"^tps = ([0-9.]+) ", re.MULTILINE)
FAILED = re.compile(r"^number of failed transactions: ([0-9]+) ", re.MULTILINE)


def command(kind: str, host: str, clients: int, seconds: int) -> list[str]:
    """One run against this host, as the role and on the database `todo`. Raises KeyError for a kind there is not."""
    where = [f"--host={host}", "--username=todo", "todo"]
    return ["pgbench", "--no-vacuum", f"--client={clients}", f"--time={seconds}", *KINDS[kind], *where]


def rate(output: str) -> float:
    """Transactions per second, from what pgbench prints. Raises ValueError when it has none, or some have failed."""
    found, failed = RATE.search(output), FAILED.search(output)
    if not found or (failed and failed[1] != "0"):
        raise ValueError(f"pgbench did not do its work: {output.strip()[-300:]}")
    return float(found[1])


def share(through: Sequence[float], direct: Sequence[float]) -> float:
    """How much of the direct way the other one reaches: the median of pairs, each measured in one go.

    The speed of a shared machine changes within a minute, and so do both halves of a pair.
    """
    return round(median(one / other for one, other in zip(through, direct, strict=True)), 2)
