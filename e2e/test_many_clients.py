"""5,000 clients stay open at pgpool:6432 while 50 work: what that costs, beside a direct connection and pgpool:5432.

Without TLS, as all clients of this suite. The figures are recorded and not judged: they are those of the machine.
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
from e2e.support.platform import each_pgpool, each_pooled, log_in, primary
from e2e.support.processor_time import TICKS_PER_S, processor_s
from e2e.support.writers import Writers, p95

CLIENTS, WORKING = 5000, 50
EVERY_S, SECONDS = 0.5, 20
"""100 transactions a second on each way: two cores carry them, so that no queue for a core is measured."""
AT_ONCE = 4
SPARE_FILES = 1000
KB_A_CLIENT = 31
"""What the pools' memory is reckoned with, for a client with TLS."""
PROCESSES = "cat /proc/[0-9]*/stat 2>/dev/null; true"

pytestmark = [pytest.mark.full, pytest.mark.only_on("kind")]


@pytest.fixture
def held() -> Iterator[ExitStack]:
    """Room for the clients, and what closes them."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < CLIENTS + SPARE_FILES:
        pytest.skip(f"needs {CLIENTS + SPARE_FILES} open files, and `ulimit -Hn` is {hard}")
    with ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, CLIENTS + SPARE_FILES), hard))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        yield stack


def pgbouncer(kubectl: Kubectl, pods: Sequence[str]) -> tuple[float, int]:
    """Return the processor seconds that PgBouncer has used in these pods together, and its resident KB."""
    ticks = pages = 0
    for pod in pods:
        said = kubectl("exec", pod, "--container=pgpool", "--", "sh", "-c", PROCESSES)
        [fields] = [line.rpartition(")")[2].split() for line in said.splitlines() if " (pgbouncer) " in line]
        # Behind the name: its time in the program and in the kernel, and its resident pages.
        ticks += int(fields[11]) + int(fields[12])
        pages += int(fields[21])
    return ticks / TICKS_PER_S, pages * os.sysconf("SC_PAGE_SIZE") // 1024


def is_served(session: connection) -> bool:
    with session.cursor() as cursor:
        cursor.execute("SELECT pg_is_in_recovery()")
        return cursor.fetchall() == [(False,)]


def worked(target: KindTarget, kubectl: Kubectl, doors: Sequence[Endpoint]) -> dict[str, float]:
    """Have the few write at these doors; return what a transaction has cost.

    What the pools use without any work is a part of it: the direct way shows how much that is.
    """
    pods = list(each_pooled(target))
    with Writers(target) as writers:
        writers.sessions("works", doors, WORKING, EVERY_S)
        writers.wait_for_each()
        began, before = time.monotonic(), (pgbouncer(kubectl, pods)[0], processor_s(kubectl, *pods))
        looked_s = time.monotonic() - began
        time.sleep(SECONDS)
        after = pgbouncer(kubectl, pods)[0], processor_s(kubectl, *pods)
        assert writers.failed() == []
        assert writers.lost() == set()
    # As long as from one look at a pod to the next.
    waits = [one.waited for one in writers.attempts(since=began) if one.ended < began + looked_s + SECONDS]
    return {
        "transactions": len(waits),
        "median_ms": round(1e3 * median(waits), 2),
        "p95_ms": round(1e3 * p95(waits), 2),
        "pgbouncer_processor_us": round(1e6 * (after[0] - before[0]) / len(waits)),
        "pool_pods_processor_us": round(1e6 * (after[1] - before[1]) / len(waits)),
    }


def test_thousands_stay_open_while_fifty_work(
    target: KindTarget, kubectl: Kubectl, held: ExitStack, measured: Measured
) -> None:
    pooled = each_pooled(target)
    pods, doors = list(pooled), list(pooled.values())
    (_, empty_kb), began = pgbouncer(kubectl, pods), time.monotonic()
    with ThreadPoolExecutor(AT_ONCE) as threads:
        opens = threads.map(
            lambda door: held.enter_context(closing(log_in(target, door, "one of many"))),
            islice(cycle(doors), CLIENTS),
        )
        sessions = list(opens)
    measured("opened_in_s", round(time.monotonic() - began, 1))

    ways = {
        "direct": [target.access.clients.of(primary(target).name)],
        "pgpool_5432": each_pgpool(target),
        "pgpool_6432": doors,
    }
    for way, ends in ways.items():
        measured(way, worked(target, kubectl, ends))

    with ThreadPoolExecutor(AT_ONCE) as threads:
        assert sum(threads.map(is_served, sessions)) == CLIENTS
    _, full_kb = pgbouncer(kubectl, pods)
    measured("pgbouncer_kb_a_pool", {"before": empty_kb // len(pods), "with_clients": full_kb // len(pods)})
    assert full_kb - empty_kb < KB_A_CLIENT * CLIENTS
