"""The stage `overhead`: idle CPU and memory of both platforms, and pgbench's throughput on each route."""

from __future__ import annotations

import re
import socket
import statistics
import time
from collections.abc import Container, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from kube_flask.chaos.bench.plan import (
    DIRECT,
    IDLE,
    LOADS,
    OVERHEAD,
    PATRONI_DIRECT,
    PGPOOL,
    POOLED,
    ROUTES,
    STOCK,
)
from kube_flask.chaos.bench.platforms import KubeFlask, Platform
from kube_flask.chaos.bench.session import Outcome, Session, wait_healthy
from kube_flask.chaos.bench.sql import run_alone
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.faults.pods import init_processes, processes_of
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.loads import pgbench_load

SETTLE_S, IDLE_S = 30.0, 60.0
"""The pause after the last load, and the length of an idle measurement."""
CLIENTS, PGBENCH_S = 8, 6
SCRIPT = Path(__file__).with_name("pgbench.sh")
USAGE = r"""
cd "/proc/$1/root/sys/fs/cgroup" || exit
cat cpuacct/cpuacct.usage 2>/dev/null || sed -n 's/^usage_usec \(.*\)/\1000/p' cpu.stat
for pid in $(pgrep --ns "$1" --nslist pid); do cat "/proc/$pid/smaps_rollup" 2>/dev/null; done |
  awk '$1 == "Pss:" { sum += $2 } END { print sum + 0 }'
"""
"""Prints the CPU nanoseconds and the proportional set size in kB of the container whose init process is $1.

It runs on the node, because a command inside the container would count as the container's CPU time.
"""
PARTS = {"postgres": "instances", "pgpool": "poolers"}
"""The measured pods by component. The demo application and the backup repository are not measured."""


@dataclass(frozen=True)
class Usage:
    """A container's CPU time so far and its memory, at one time."""

    at: float
    cpu_s: float
    memory_mb: float


@dataclass(frozen=True)
class Spent:
    """The CPU time that containers used between two readings, and the time between those."""

    cpu_s: float
    elapsed_s: float


def usage(platform: Platform, parts: Mapping[str, str] = PARTS) -> dict[tuple[str, str, int], Usage]:
    """Return the usage of every container, by part, pod and PID of its init process. Raises TargetError."""
    found, control = {}, platform.control
    for pod in control.kube.pods():
        if pod.component in parts and pod.phase == "Running":
            for init in init_processes(processes_of(control, pod.node, pod.name)):
                nanoseconds, kilobytes = map(float, control.sh(pod.node, USAGE, str(init.pid)))
                key = parts[pod.component], pod.name, init.pid
                found[key] = Usage(time.monotonic(), nanoseconds / 1e9, kilobytes / 1024)
    return found


def spent(
    before: Mapping[tuple[str, str, int], Usage],
    after: Mapping[tuple[str, str, int], Usage],
    pods: Container[str] | None = None,
) -> Spent:
    """Return what these pods, or else all, used between two readings. Raises TargetError."""
    if not after or before.keys() != after.keys():
        raise TargetError("A container started or exited during the measurement; run the benchmark again.")
    keys = [key for key in after if pods is None or key[1] in pods]
    return Spent(
        sum(after[key].cpu_s - before[key].cpu_s for key in keys),
        statistics.mean(after[key].at - before[key].at for key in keys),
    )


def idle_outcome(
    before: Mapping[tuple[str, str, int], Usage], after: Mapping[tuple[str, str, int], Usage]
) -> Outcome:
    """Sum up the cores and the memory of each part."""
    if not after or before.keys() != after.keys():
        return Outcome(
            {}, "", invalid_because=("A container started or exited during the idle measurement.",)
        )
    figures: dict[str, float] = {}
    for key, last in after.items():
        cores = (last.cpu_s - before[key].cpu_s) / (last.at - before[key].at)
        for name, value in ((f"cores.{key[0]}", cores), (f"memory_mb.{key[0]}", last.memory_mb)):
            figures[name] = round(figures.get(name, 0.0) + value, 4)
    return Outcome(figures, ", ".join(f"{name} {value:g}" for name, value in figures.items()))


def measure_idle(session: Session, platforms: Sequence[Platform]) -> None:
    """Measure all platforms during the same minute, unless that is recorded. Raises RunError and TargetError."""
    if not session.missing(OVERHEAD, 1, [IDLE], [platform.title for platform in platforms]):
        return
    wait_healthy(platforms, session.progress)
    session.progress.step(f"{OVERHEAD}: leaving both platforms idle for {SETTLE_S + IDLE_S:g} s")
    time.sleep(SETTLE_S)
    before = [usage(platform) for platform in platforms]
    time.sleep(IDLE_S)
    for platform, first in zip(platforms, before, strict=True):
        session.save(OVERHEAD, IDLE, platform.title, idle_outcome(first, usage(platform)))


def pgbench(image: str, platform: Platform, to: Endpoint, load: str, *, stock: bool = False) -> Outcome:
    """Run pgbench once, with `stock` through a new PgBouncer. Raises TargetError."""
    options = ["--no-vacuum", f"--client={CLIENTS}", "--jobs=2", f"--time={PGBENCH_S}", *LOADS[load]]
    words = ["sh", "-c", SCRIPT.read_text(), "sh", str(_free_port()) if stock else "", *options]
    output = pgbench_load.output_of(
        image, pgbench_load.environment([to], platform.login), words, PGBENCH_S + 60
    )
    tps = tps_in(output)
    return Outcome({"tps": tps}, f"{tps:.0f} transactions per second")


def tps_in(output: str) -> float:
    """Return pgbench's transactions per second. Raises TargetError if it printed none, or a transaction failed."""
    tps = re.search(r"(?m)^tps = ([\d.]+)", output)
    if not tps or re.search(r"(?m)^number of failed transactions: [1-9]", output):
        raise TargetError(f"pgbench printed no valid result: {' '.join(output.split())[-300:]}")
    return round(float(tps[1]), 1)


def measure_throughput(session: Session, runs: int, ours: KubeFlask, patroni: Platform, image: str) -> None:
    """Run every pgbench load on every route, in alternating order. Raises RunError and TargetError."""
    if not session.missing(OVERHEAD, runs, list(LOADS), ROUTES):
        return

    def measure(load: str, route: str) -> Outcome:
        platform = patroni if route == PATRONI_DIRECT else ours
        [primary] = platform.snapshot().named("primary")
        to = dict.fromkeys((DIRECT, STOCK, PATRONI_DIRECT), platform.clients.of(primary))
        to |= {PGPOOL: ours.clients.addresses.pool, POOLED: ours.access.pooled()[0]}
        # With Docker Desktop, a container reaches the NodePorts at another address than this machine does.
        endpoint = replace(to[route], host=ours.access.entry.address)
        return pgbench(image, platform, endpoint, load, stock=route == STOCK)

    wait_healthy([ours, patroni], session.progress)
    with ExitStack() as stack:
        for platform in (ours, patroni):
            session.progress.step(f"{OVERHEAD}: creating pgbench's tables in {platform.title}")
            pgbench_load.create_tables(platform.clients.direct, platform.login)
            stack.callback(pgbench_load.drop_tables, platform.clients.direct, platform.login)
            # Otherwise the first route would pay for setting hint bits, and autovacuum would run beside it.
            run_alone(platform.clients.direct, platform.login, f"VACUUM ANALYZE {pgbench_load.TABLES}")
        session.repeat(OVERHEAD, runs, list(LOADS), ROUTES, measure)


def _free_port() -> int:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return int(listener.getsockname()[1])
