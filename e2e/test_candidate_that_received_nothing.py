"""A standby replaces a primary from which it received no WAL.

Both primaries end up with the same timeline ID. The cluster must still tell their WAL histories apart.
"""

import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, wait_new_primary, wait_reelected
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.failover, pytest.mark.only_on("kind")]


def test_a_standby_that_received_nothing_from_the_primary_can_replace_it(
    target: KindTarget, recorded: Recorded, kubectl: Kubectl
) -> None:
    old = primary(target)
    with recorded("primary-cut-from-standbys") as live:
        cut = live.inject("replication-cut", "primary>standbys")
        paused = live.inject("node-paused", "other-standby")
        # The old primary is re-elected by the only reachable standby, which then cannot stream from it.
        wait_reelected(target, old)
        here = [server.name for server in target.access.monitor.servers() if server.role != "silent"]
        eventually(
            lambda: {psql(kubectl, name, "SHOW kube_flask.epoch")[0] for name in here},
            lambda epochs: len(epochs) == 1,
            within=DEADLINES.promoted,
        )
        live.heal(paused)
        new = wait_new_primary(target, old, within=DEADLINES.cut_off)
        assert new.timeline == old.timeline + 1
        live.heal(cut)
        live.wait_steady(DEADLINES.served)
        assert live.wait_healthy() == []
