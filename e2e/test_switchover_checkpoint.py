"""A primary keeps serving during a slow checkpoint before a switchover."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from e2e.support.platform import primary, psql, query, switch_over

SLOW_S = 28
"""Longer than the wait for low CPU load (12 s) and the agent's usual statement timeout (10 s) together."""
CHECKPOINTER = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"
WRITE = "SELECT pg_logical_emit_message(true, 'test', 'x')"

pytestmark = [pytest.mark.full, pytest.mark.switchover]


def test_clients_write_until_a_slow_checkpoint_is_complete(target, kubectl):
    old = primary(target).name
    [pid] = psql(kubectl, old, CHECKPOINTER)

    def signal(name):
        kubectl("exec", old, "--container=postgres", "--", "sh", "-c", f"kill -{name} {pid}")

    with ThreadPoolExecutor() as threads:
        signal("STOP")
        try:
            switching, until = threads.submit(switch_over, target, kubectl), time.monotonic() + SLOW_S
            while time.monotonic() < until:
                assert query(target, target.access.clients.of(old), "slow-checkpoint", WRITE)
                time.sleep(0.5)
            assert not switching.done()
        finally:
            signal("CONT")
        assert switching.result().name != old
