"""One standby is far behind in replay when the primary fails: it votes, and acknowledges the new primary's commits."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, wait_healthy, wait_new_primary
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.failover, pytest.mark.only_on("kind")]

DOWNTIME_S = 20
FLAG = "/tmp/slow-replay"
THROTTLE = f"""
import os, signal, sys, time
startup, end = int(sys.argv[1]), time.monotonic() + 180
while time.monotonic() < end and os.path.exists("{FLAG}"):
    os.kill(startup, signal.SIGSTOP)
    time.sleep(0.4)
    os.kill(startup, signal.SIGCONT)
    time.sleep(0.004)
"""
STARTUP = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"
BACKLOG_MB = "SELECT greatest(pg_last_wal_receive_lsn() - pg_last_wal_replay_lsn(), 0)::bigint >> 20"
IMPORT = "CREATE TABLE slow_replay WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 2500000) AS n"
DISCONNECT = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_replication WHERE application_name = '{}'"
WRITE = ("SET synchronous_commit = on", "INSERT INTO slow_replay VALUES (0)")


@contextmanager
def slow_replay(kubectl: Kubectl, pod: str) -> Iterator[None]:
    """Let the startup process of a standby run for a hundredth of the time."""
    [startup] = psql(kubectl, pod, STARTUP)
    inside = ("exec", pod, "--container=postgres", "--")
    background = f'touch {FLAG}; python3 -c "$0" "$1" </dev/null >/dev/null 2>&1 &'
    kubectl(*inside, "sh", "-c", background, THROTTLE, startup)
    try:
        yield
        assert psql(kubectl, pod, STARTUP) == [startup], "PostgreSQL was restarted"
    finally:
        kubectl(*inside, "rm", "-f", FLAG)


@contextmanager
def cordoned(kubectl: Kubectl, pod: str) -> Iterator[None]:
    """Cordon a pod's node, so that the pod stays down once deleted. Its volume ties it to that node."""
    node = kubectl("get", "pod", pod, "--output=jsonpath={.spec.nodeName}").strip()
    kubectl("cordon", node)
    try:
        yield
    finally:
        kubectl("uncordon", node)


def test_replay_lag_on_one_standby_does_not_block_a_failover(target: KindTarget, kubectl: Kubectl) -> None:
    old = primary(target)
    slow, quick = (instance for instance in target.facts().members if instance != old.name)
    with slow_replay(kubectl, slow), cordoned(kubectl, old.name):
        psql(kubectl, old.name, "DROP TABLE IF EXISTS slow_replay", IMPORT)
        eventually(
            lambda: [int(psql(kubectl, standby, BACKLOG_MB)[0]) for standby in (quick, slow)],
            lambda backlogs: backlogs[0] == 0 and backlogs[1] >= 50,
            within=DEADLINES.served,
        )
        # Disconnect the slow standby and write more, so that the other standby is certain to have more WAL and wins the
        # election. The slow standby reconnects only after it has replayed its backlog.
        psql(kubectl, old.name, DISCONNECT.format(slow), *WRITE)
        began = time.monotonic()
        kubectl("delete", "pod", old.name, "--grace-period=0", "--force")
        assert wait_new_primary(target, old).name == quick
        psql(kubectl, quick, *WRITE)
        assert time.monotonic() - began < DOWNTIME_S
        assert int(psql(kubectl, slow, BACKLOG_MB)[0]) > 0
    wait_healthy(target)
    eventually(
        lambda: psql(kubectl, slow, "SELECT count(*) FROM slow_replay WHERE n = 0"),
        lambda seen: seen == ["2"],
        within=DEADLINES.served,
    )
    psql(kubectl, primary(target).name, "DROP TABLE slow_replay")
