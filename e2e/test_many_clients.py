"""Keeps 5,000 connections open on PgBouncer while 50 clients write, and compares direct, pgpool and PgBouncer access.

Like all clients of this suite, they use no TLS. Latency and CPU time depend on the machine, so they are only recorded.

A pooler is a pod that runs pgpool and PgBouncer.
"""

import os
import resource
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from itertools import cycle, islice
from statistics import median

import pytest
from psycopg2.extensions import connection

from chaos.clients.postgres import Endpoint
from chaos.targets.kind import KindTarget
from e2e.conftest import Measured
from e2e.support.kubectl import Kubectl
from e2e.support.platform import log_in, pgbouncer_endpoints, pgpool_endpoints, primary
from e2e.support.processor_time import TICKS_PER_S, cpu_seconds
from e2e.support.writers import Writers, p95

CLIENTS, WORKING = 5000, 50
EVERY_S, SECONDS = 0.5, 20
"""50 clients then run 100 transactions per second. Two cores sustain that, so CPU contention does not skew results."""
CONCURRENCY = 4
SPARE_FILES = 1000
KB_PER_CLIENT = 31
"""The memory per TLS client that the poolers' sizing assumes."""
PROCESSES = "cat /proc/[0-9]*/stat 2>/dev/null; true"

pytestmark = [pytest.mark.full, pytest.mark.only_on("kind")]


@pytest.fixture
def held() -> Iterator[ExitStack]:
    """Raise the open file limit, and yield an ExitStack that closes the connections."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < CLIENTS + SPARE_FILES:
        pytest.skip(f"needs {CLIENTS + SPARE_FILES} open files, and `ulimit -Hn` is {hard}")
    with ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, CLIENTS + SPARE_FILES), hard))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        yield stack


def pgbouncer(kubectl: Kubectl, pods: Sequence[str]) -> tuple[float, int]:
    """Return PgBouncer's CPU seconds and resident memory in KB, summed over these pods."""
    ticks = pages = 0
    for pod in pods:
        output = kubectl("exec", pod, "--container=pgpool", "--", "sh", "-c", PROCESSES)
        [fields] = [
            line.rpartition(")")[2].split() for line in output.splitlines() if " (pgbouncer) " in line
        ]
        # These fields of /proc/PID/stat are user time, system time and resident pages.
        ticks += int(fields[11]) + int(fields[12])
        pages += int(fields[21])
    return ticks / TICKS_PER_S, pages * os.sysconf("SC_PAGE_SIZE") // 1024


def is_served(session: connection) -> bool:
    with session.cursor() as cursor:
        cursor.execute("SELECT pg_is_in_recovery()")
        return cursor.fetchall() == [(False,)]


def measure_writes(target: KindTarget, kubectl: Kubectl, endpoints: Sequence[Endpoint]) -> dict[str, float]:
    """Run the writers against these endpoints, and return latency and CPU time per transaction.

    The CPU time includes the poolers' idle usage. The run with direct connections shows how large that is.
    """
    pods = list(pgbouncer_endpoints(target))
    with Writers(target) as writers:
        writers.sessions("works", endpoints, WORKING, EVERY_S)
        writers.wait_for_each()
        began, before = time.monotonic(), (pgbouncer(kubectl, pods)[0], cpu_seconds(kubectl, *pods))
        sampling_s = time.monotonic() - began
        time.sleep(SECONDS)
        after = pgbouncer(kubectl, pods)[0], cpu_seconds(kubectl, *pods)
        assert writers.failed() == []
        assert writers.lost() == set()
    # Each pod's two CPU readings are `sampling_s + SECONDS` apart, so count the transactions of an equally long
    # interval.
    waits = [one.waited for one in writers.attempts(since=began) if one.ended < began + sampling_s + SECONDS]
    return {
        "transactions": len(waits),
        "median_ms": round(1e3 * median(waits), 2),
        "p95_ms": round(1e3 * p95(waits), 2),
        "pgbouncer_processor_us": round(1e6 * (after[0] - before[0]) / len(waits)),
        "pool_pods_processor_us": round(1e6 * (after[1] - before[1]) / len(waits)),
    }


def test_5000_connections_stay_open_while_50_clients_write(
    target: KindTarget, kubectl: Kubectl, held: ExitStack, measured: Measured
) -> None:
    pooled = pgbouncer_endpoints(target)
    pods, endpoints = list(pooled), list(pooled.values())
    (_, empty_kb), began = pgbouncer(kubectl, pods), time.monotonic()
    with ThreadPoolExecutor(CONCURRENCY) as threads:
        opens = threads.map(
            lambda endpoint: held.enter_context(closing(log_in(target, endpoint, "one of many"))),
            islice(cycle(endpoints), CLIENTS),
        )
        sessions = list(opens)
    measured("opened_in_s", round(time.monotonic() - began, 1))

    routes = {
        "direct": [target.access.clients.of(primary(target).name)],
        "pgpool_5432": pgpool_endpoints(target),
        "pgpool_6432": endpoints,
    }
    for route, ends in routes.items():
        measured(route, measure_writes(target, kubectl, ends))

    with ThreadPoolExecutor(CONCURRENCY) as threads:
        assert sum(threads.map(is_served, sessions)) == CLIENTS
    _, full_kb = pgbouncer(kubectl, pods)
    measured("pgbouncer_kb_a_pool", {"before": empty_kb // len(pods), "with_clients": full_kb // len(pods)})
    assert full_kb - empty_kb < KB_PER_CLIENT * CLIENTS
