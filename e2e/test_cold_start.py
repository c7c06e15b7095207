"""All nodes fail at once and return one by one. A lone instance is never primary, and no acknowledged write is lost."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from e2e.conftest import Recorded
from e2e.support.platform import assert_no_primary, primary
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

ALONE_S = 30
"""How long a lone instance is watched: long enough for a wrong self-promotion to show."""
FIRST, NEXT, LAST = 0, 1, 2

pytestmark = [pytest.mark.full, pytest.mark.failover, pytest.mark.only_on("kind")]


@pytest.mark.parametrize("position", [FIRST, NEXT, LAST], ids=["first", "next", "last"])
def test_the_cluster_recovers_whenever_the_old_primary_returns(
    target: KindTarget, recorded: Recorded, position: int
) -> None:
    old = primary(target).name
    order = [instance for instance in target.facts().members if instance != old]
    order.insert(position, old)

    with recorded("node-killed") as live:
        with ThreadPoolExecutor(len(order)) as at_once:
            dead = list(at_once.map(lambda instance: live.inject("node-killed", instance), order))
        live.heal(dead[FIRST])
        assert_no_primary(target, ALONE_S)
        live.heal(dead[NEXT])
        live.wait_steady(DEADLINES.healthy)
        live.heal(dead[LAST])
        live.wait_steady(DEADLINES.served)
        assert live.wait_healthy() == []
