"""Keeps 5,000 connections open on PgBouncer while 50 clients write. Like all clients of this suite, they use no TLS."""

import os
import resource
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from itertools import cycle, islice

import pytest
from psycopg2.extensions import connection

from e2e.conftest import Measured
from e2e.support.kubectl import Kubectl
from e2e.support.platform import log_in, pgbouncer_endpoints, pgpool_endpoints, primary
from e2e.support.writers import Writers
from kube_flask.chaos.targets.kind import KindTarget

CLIENTS, WORKING = 5000, 50
EVERY_S, SECONDS = 0.5, 20
"""50 clients then run 100 transactions per second. Two cores sustain that, so CPU contention does not skew results."""
CONCURRENCY = 4
SPARE_FILES = 1000
KB_PER_CLIENT = 31
"""The memory per TLS client that the poolers' sizing assumes."""
PROCESSES = "cat /proc/[0-9]*/stat 2>/dev/null; true"

pytestmark = [pytest.mark.full, pytest.mark.pooler, pytest.mark.only_on("kind")]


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


def resident_kb(kubectl: Kubectl, pods: Sequence[str]) -> int:
    """Return PgBouncer's resident memory, summed over these pods."""
    pages = 0
    for pod in pods:
        output = kubectl("exec", pod, "--container=pgpool", "--", "sh", "-c", PROCESSES)
        [fields] = [
            line.rpartition(")")[2].split() for line in output.splitlines() if " (pgbouncer) " in line
        ]
        # This field of /proc/PID/stat is the number of resident pages.
        pages += int(fields[21])
    return pages * os.sysconf("SC_PAGE_SIZE") // 1024


def is_served(session: connection) -> bool:
    with session.cursor() as cursor:
        cursor.execute("SELECT pg_is_in_recovery()")
        return cursor.fetchall() == [(False,)]


def test_5000_connections_stay_open_while_50_clients_write_on_each_route(
    target: KindTarget, kubectl: Kubectl, held: ExitStack, measured: Measured
) -> None:
    pooled = pgbouncer_endpoints(target)
    pods, endpoints = list(pooled), list(pooled.values())
    empty_kb, began = resident_kb(kubectl, pods), time.monotonic()
    with ThreadPoolExecutor(CONCURRENCY) as threads:
        opens = threads.map(
            lambda endpoint: held.enter_context(closing(log_in(target, endpoint, "one of many"))),
            islice(cycle(endpoints), CLIENTS),
        )
        sessions = list(opens)
    measured("opened_in_s", round(time.monotonic() - began, 1))

    for route in ([target.access.clients.of(primary(target).name)], pgpool_endpoints(target), endpoints):
        with Writers(target) as writers:
            writers.sessions("works", route, WORKING, EVERY_S)
            writers.wait_for_each()
            time.sleep(SECONDS)
            assert (writers.failed(), writers.lost()) == ([], set()), route
    with ThreadPoolExecutor(CONCURRENCY) as threads:
        assert sum(threads.map(is_served, sessions)) == CLIENTS
    full_kb = resident_kb(kubectl, pods)
    measured("pgbouncer_kb_a_pool", {"before": empty_kb // len(pods), "with_clients": full_kb // len(pods)})
    assert full_kb - empty_kb < KB_PER_CLIENT * CLIENTS
