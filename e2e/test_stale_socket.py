"""PostgreSQL starts even if a stale socket lock file contains a PID that now belongs to a running thread."""

import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = pytest.mark.failover

FORGE_AND_KILL = """
import os, signal
lock = "/run/postgresql/.s.PGSQL.5432.lock"
postmaster, rest = open(lock).read().split("\\n", 1)
thread = max(int(task) for task in os.listdir("/proc/1/task"))
open(lock, "w").write(f"{thread}\\n{rest}")
os.kill(int(postmaster), signal.SIGKILL)
"""
STARTED = "SELECT extract(epoch FROM pg_postmaster_start_time())"


@pytest.mark.full
def test_a_stale_lock_file_with_a_live_pid_does_not_prevent_startup(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded
) -> None:
    standby = next(instance for instance in target.facts().members if instance != primary(target).name)
    with recorded("standbys-restarted") as live:
        before = psql(kubectl, standby, STARTED)
        kubectl("exec", standby, "--container=postgres", "--", "python3", "-c", FORGE_AND_KILL)
        eventually(
            lambda: psql(kubectl, standby, STARTED),
            lambda now: now != before,
            within=DEADLINES.promoted,
        )
        live.wait_steady(DEADLINES.promoted)
        assert live.wait_healthy() == []
