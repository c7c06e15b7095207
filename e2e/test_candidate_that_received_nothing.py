"""A standby succeeds a primary from which it received nothing: both make one timeline, and are told apart."""

import pytest

from chaos.deadlines import DEADLINES
from chaos.targets.kind import KindTarget
from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl
from e2e.support.platform import leads_again, primary, psql, successor
from e2e.support.waiting import eventually

pytestmark = [pytest.mark.full, pytest.mark.only_on("kind")]


def test_a_new_primary_had_followed_the_old_one_in_vain(
    target: KindTarget, recorded: Recorded, kubectl: Kubectl
) -> None:
    old = primary(target)
    with recorded("primary-cut-from-standbys") as live:
        cut = live.inject("replication-cut", "primary>standbys")
        away = live.inject("node-paused", "other-standby")
        # It leads again, with the vote of the only standby that can be asked, which turns to it in vain.
        leads_again(target, old)
        here = [server.name for server in target.access.monitor.servers() if server.role != "silent"]
        eventually(
            lambda: {psql(kubectl, name, "SHOW kube_flask.epoch")[0] for name in here},
            lambda epochs: len(epochs) == 1,
            within=DEADLINES.promoted,
        )
        live.heal(away)
        new = successor(target, old, within=DEADLINES.cut_off)
        assert new.timeline == old.timeline + 1
        live.heal(cut)
        live.wait_steady(DEADLINES.served)
        assert live.wait_healthy() == []
