"""An idle platform stays below a CPU limit, even with 100 databases."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from chaos.targets.kind import KindTarget
from cluster.settings import Settings
from e2e.clients.declared import applied
from e2e.conftest import Measured
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl
from e2e.support.platform import primary, psql
from e2e.support.waiting import eventually

MAX_CORES = 0.1
"""The limit for the database and pooler pods together."""
MINUTE_S = 60
"""The measurement period. Autovacuum processes each database once per minute."""
CREATED_S = 400
NAMES = tuple(f"idle{number}" for number in range(100))
USED = "cd /sys/fs/cgroup; cat cpuacct/cpuacct.usage 2>/dev/null || sed -n 's/^usage_usec \\(.*\\)/\\1000/p' cpu.stat"
"""Prints the container's CPU time in nanoseconds, under cgroup v1 or v2."""
MADE = "SELECT count(*) FROM kube_flask.applied WHERE kind IN ('closed', 'password') AND name LIKE 'idle%'"

pytestmark = [pytest.mark.full, pytest.mark.only_on("kind")]


def cores(kubectl: Kubectl) -> dict[str, float]:
    """Return each running pod's average CPU usage over one minute, in cores."""
    pods = kubectl(
        "get", "pods", NOT_JOB_PODS, "--field-selector=status.phase=Running", "--output=name"
    ).split()

    def used(pod: str) -> tuple[float, float]:
        return int(kubectl("exec", pod, "--", "sh", "-c", USED)) / 1e9, time.monotonic()

    before = {pod: used(pod) for pod in pods}
    time.sleep(MINUTE_S)
    shares = {}
    for pod, (first_s, began) in before.items():
        last_s, ended = used(pod)
        shares[pod.removeprefix("pod/")] = round((last_s - first_s) / (ended - began), 4)
    return shares


def check(taken: dict[str, float], measured: Measured) -> None:
    database = sum(share for pod, share in taken.items() if pod.startswith(("postgres", "pgpool")))
    measured("cores", {"all": round(sum(taken.values()), 3), "database": round(database, 3), **taken})
    assert 0 < database <= MAX_CORES


@pytest.fixture
def _hundred_databases(target: KindTarget, kubectl: Kubectl, settings: Settings) -> Iterator[None]:
    primary_name = primary(target).name
    with applied(target, kubectl, settings, {"databases": {name: {} for name in NAMES}}):
        eventually(
            lambda: psql(kubectl, primary_name, MADE, database="repmgr"),
            lambda count: count == [str(2 * len(NAMES))],
            within=CREATED_S,
        )
        # Let autovacuum analyze the new catalogs, and let the resulting WAL be archived.
        time.sleep(1.5 * MINUTE_S)
        yield


def test_an_idle_platform_stays_below_the_cpu_limit(kubectl: Kubectl, measured: Measured) -> None:
    check(cores(kubectl), measured)


@pytest.mark.usefixtures("_hundred_databases")
def test_a_hundred_idle_databases_stay_below_the_cpu_limit(kubectl: Kubectl, measured: Measured) -> None:
    check(cores(kubectl), measured)
