"""A re-elected primary hides its unacknowledged writes from clients until standbys have received them."""

import psycopg2
import pytest

from e2e.conftest import Recorded
from e2e.support.platform import primary, query, wait_reelected
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.failover, pytest.mark.only_on("kind")]


def test_unreplicated_writes_of_a_reelected_primary_are_not_visible(
    target: KindTarget, recorded: Recorded
) -> None:
    old = primary(target)
    with recorded("primary-cut-from-standbys") as live:
        # The primary keeps writing WAL, but no standby acknowledges it.
        cut = live.inject("replication-cut", "primary>standbys")
        # With one standby paused, the other cannot form a majority without the old primary and its WAL.
        paused = live.inject("node-paused", "other-standby")
        wait_reelected(target, old)
        with pytest.raises(psycopg2.OperationalError, match="rejects connection"):
            query(target, target.access.clients.of(old.name), "todo-ro", "SELECT 1")
        live.heal(paused)
        live.heal(cut)
        live.wait_steady(DEADLINES.served)
        assert live.wait_healthy() == []
