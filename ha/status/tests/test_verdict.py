"""The verdict on a cluster, which `ha status` and the demo application share."""

import subprocess
import sys

import pytest

from ha.commands.tests.test_status import GONE, NODES, node, pool
from ha.status.model import InstanceStatus, PoolerStatus
from ha.status.verdict import Health, judge

PENDING = {"settings": "ab", "count": 5, "first": ["role a", "database b"], "obstacles": []}


def feeding(name):
    """Return statuses in which the primary sends WAL to a receiver that is 2 GB behind."""
    receiver = {"name": name, "sync_state": "async", "lag_bytes": 2 * 10**9}
    return [node(0, replicas=[*NODES[0]["replicas"], receiver]), *NODES[1:]]


@pytest.mark.parametrize(
    ("nodes", "health", "reason"),
    [
        (NODES, Health.HEALTHY, None),
        ([node(0, of_a_later_release={}), *NODES[1:]], Health.HEALTHY, None),
        ([node(0, pending=PENDING | {"count": 0, "obstacles": ["a"]}), *NODES[1:]], Health.HEALTHY, None),
        ([node(0, pending=PENDING), *NODES[1:]], Health.DEGRADED, "role a, database b and 3 more"),
        ([node(0, commit_wait_s=11), *NODES[1:]], Health.DEGRADED, "have waited for 11 s"),
        (feeding("postgres-2"), Health.DEGRADED, "postgres-2 has 2.0 GB of WAL to replay"),
        (feeding("Debezium Streaming"), Health.HEALTHY, None),
        ([*NODES[:2], node(2, replicas=[7])], Health.DEGRADED, "invalid status response"),
        ([{"name": each["name"], **GONE} for each in NODES], Health.UNKNOWN, "no answer"),
        ([], Health.UNKNOWN, "no instance is primary"),
    ],
)
def test_the_verdict(nodes, health, reason):
    verdict = judge([*map(InstanceStatus.parse, nodes)], [PoolerStatus.parse(pool())])
    assert verdict.health is health
    assert reason in "\n".join(verdict.reasons) if reason else verdict.reasons == ()


def test_it_needs_no_other_folder_and_no_library():
    program = (
        "import sys, ha.status.verdict; print(*(name for name in sys.modules if name.startswith('ha.')))"
    )
    modules = subprocess.check_output([sys.executable, "-S", "-c", program], text=True).split()
    assert [name for name in modules if not name.startswith("ha.status")] == []
