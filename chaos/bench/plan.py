"""What the benchmark measures, and in which order. No I/O."""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

OURS, PATRONI = "kube-flask", "Patroni"
FAULTS: Mapping[str, str] = {
    "pod-lost": "primary pod killed",
    "postmaster-killed": "postmaster killed",
    "node-drained": "primary's node drained",
    "node-killed": "primary's node killed",
    "node-cut": "primary's node cut off",
}
"""The faults, each with its name in the tables."""


@dataclass(frozen=True)
class Case:
    """A fault of the stage `recovery`, with its name in the tables. It lasts `hold_s`, and until writes succeed."""

    title: str
    fault: str
    hold_s: float
    hits_primary: bool = True
    hits_dns: bool = False
    is_node_local: bool = False


CASES: Mapping[str, Case] = {
    "node-cut": Case(FAULTS["node-cut"], "node-cut", 22),
    "standby-node-cut": Case("standby's node cut off", "node-cut", 22, hits_primary=False),
    "dns-node-cut": Case(
        "standby's node with CoreDNS cut off", "node-cut", 60, hits_primary=False, hits_dns=True
    ),
    "node-killed": Case(FAULTS["node-killed"], "node-killed", 22),
    **{name: Case(FAULTS[name], name, 15) for name in ("node-drained", "pod-lost", "postmaster-killed")},
}
NODE_LOCAL: Mapping[str, str] = {name: f"{name}-node-local" for name in ("node-cut", "standby-node-cut")}
"""The names under which these cases are recorded on a cluster with `pgpool.node_local`."""
RECORDED_CASES: Mapping[str, Case] = {
    **CASES,
    **{
        local: replace(CASES[name], title=f"{CASES[name].title}, a pooler on each node", is_node_local=True)
        for name, local in NODE_LOCAL.items()
    },
}
OUTAGE, RETURN_SLOWEST, RETURN_FAILED = "outage.", "return.slowest", "return.failed"
"""The figures that split a run of the stage `recovery` at the heal. Its figures `recovery.*` span the whole run."""
APPLICATION_RATE = 4.0
"""New connections, and HTTP requests, per second."""
RECOVERY, DOWNTIME, OVERHEAD, CPU, SIZE = STAGES = ("recovery", "downtime", "overhead", "cpu", "size")
DEFAULT_STAGES = (RECOVERY, DOWNTIME, OVERHEAD, CPU)
"""The stage `size` needs tens of gigabytes of disk, so it runs only on request."""
UNJUDGED = (OVERHEAD, CPU)
"""The stages that only report figures: they inject no fault, and no checker reads them."""
HEADLINE: Mapping[str, tuple[str, ...]] = {
    RECOVERY: ("node-cut", "standby-node-cut"),
    DOWNTIME: tuple(FAULTS),
}
"""The faults of the README's table, by stage. `make prove` measures these."""
HEADLINE_RUNS = 10
"""The fewest valid runs on each platform for a row of that table."""
SIZE_FAULTS = ("pod-lost", "node-drained")
GIGABYTES, TABLES = (1, 10), 20_000
RUNS = 20
FEW_RUNS = 5
"""The most runs of each measurement in the stages `overhead`, `cpu` and `size`."""
RATE = 10.0
"""Writes per second. Downtime is measured between two writes, so it cannot be below 1 / RATE."""
IDLE = "idle"
LOADS: Mapping[str, tuple[str, ...]] = {
    "read-only": ("--builtin=select-only",),
    "TPC-B": ("--builtin=tpcb-like",),
}
"""The pgbench loads, each with its options."""
DATABASE_COUNT = 100
RECONNECT, REQUEST, DATABASES = (
    "read-only, a connection each",
    "HTTP request",
    f"idle with {DATABASE_COUNT} databases",
)
CPU_CASES = (*LOADS, RECONNECT, REQUEST, DATABASES)
DIRECT, PGPOOL, POOLED, STOCK, PATRONI_DIRECT = ROUTES = (
    "direct",
    "port 5432",
    "port 6432",
    "stock PgBouncer",
    "Patroni, direct",
)


def runs_needed(stage: str, case: str) -> int:
    """Return how many valid runs each subject needs for a complete series."""
    if case in HEADLINE.get(stage, ()):
        return HEADLINE_RUNS
    return FEW_RUNS if stage in UNJUDGED and case not in (IDLE, DATABASES) else 1


def alternating[T](runs: int, cases: Sequence[str], rivals: Sequence[T]) -> Iterator[tuple[int, str, T]]:
    """Yield the run number (from 1), the case and the rival of every run, in the order in which to run them.

    The rivals run a case directly after each other, and the next round reverses their order, so a change in the
    machine's speed affects all alike. Every round covers all cases, so an interrupted benchmark is balanced.
    """
    for number in range(1, runs + 1):
        for case in cases:
            for rival in rivals if number % 2 else reversed(rivals):
                yield number, case, rival


def command_line(args: argparse.Namespace, *, is_node_local: bool = False) -> str:
    """Return the command that repeats a measurement. Options with their default value are left out."""
    options = {
        "runs": ([args.runs], [RUNS]),
        "patroni-runs": ([args.patroni_runs], [FEW_RUNS]),
        "stages": (args.stages, DEFAULT_STAGES),
        "faults": (args.faults, CASES),
        "gigabytes": (args.gigabytes, GIGABYTES),
    }
    changed = [
        f"--{name} {' '.join(map(str, given))}"
        for name, (given, default) in options.items()
        if list(given) != list(default)
    ]
    if SIZE in args.stages or is_node_local:
        # These need other settings, which the `make up` in `make bench` would replace.
        return f"kube-flask chaos bench {' '.join(changed)}"
    return f"make bench ARGS='{' '.join(changed)}'" if changed else "make bench"
