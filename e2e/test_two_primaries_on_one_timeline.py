"""A new primary fails before any standby follows it, so the next primary reuses its timeline ID.

The cluster must still tell the WAL histories of the two primaries apart.
"""

import pytest

from e2e.conftest import Recorded
from e2e.support.platform import primary, wait_new_primary
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.failover, pytest.mark.only_on("kind")]


def test_two_primaries_make_the_same_timeline(target: KindTarget, recorded: Recorded) -> None:
    old = primary(target)
    with recorded("node-killed") as live:
        # Both standbys can still vote, but neither can stream from the other after the election.
        partition = live.inject("replication-cut", "candidate<>other-standby")
        dead = live.inject("node-killed", old.name)
        first = wait_new_primary(target, old)
        lost = live.inject("node-killed", first.name)
        live.heal(partition)
        live.heal(dead)
        second = wait_new_primary(target, first, within=DEADLINES.healthy)
        assert first.timeline == second.timeline == old.timeline + 1
        live.wait_steady(DEADLINES.served)
        live.heal(lost)
        live.wait_steady(DEADLINES.served)
        assert live.wait_healthy() == []

    assert (primary(target).name, primary(target).timeline) == (second.name, second.timeline)
