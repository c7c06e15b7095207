"""The primary and a standby fail. The last instance stays a standby until either returns or `ha unlock` is run."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from chaos.deadlines import DEADLINES
from chaos.targets.kind import KindTarget
from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import assert_no_primary, primaries, primary, status
from e2e.support.waiting import eventually

ALONE_S = 30
"""How long the last instance is watched for a wrong promotion: much longer than the slowest normal failover."""

pytestmark = [pytest.mark.full, pytest.mark.only_on("kind")]


@pytest.mark.parametrize("returns", ["the primary", "the standby"])
def test_no_primary_is_elected_until_a_majority_returns(
    target: KindTarget, recorded: Recorded, returns: str
) -> None:
    old = primary(target).name
    standby = next(instance for instance in target.facts().members if instance != old)

    with recorded("node-killed") as live:
        with ThreadPoolExecutor(2) as at_once:
            lost = list(at_once.map(lambda instance: live.inject("node-killed", instance), (old, standby)))
        assert_no_primary(target, ALONE_S)
        if returns == "the standby":
            lost.reverse()
        for fault in lost:
            live.heal(fault)
            live.wait_steady(DEADLINES.healthy)
        assert live.wait_healthy() == []


def test_ha_unlock_promotes_the_last_instance(
    target: KindTarget, recorded: Recorded, kubectl: Kubectl
) -> None:
    old = primary(target).name
    standby, left = (instance for instance in target.facts().members if instance != old)
    unlock = ("exec", left, "--container=postgres", "--", "ha", "unlock")

    with recorded("node-killed") as live:
        with pytest.raises(Refused, match="so there is nothing to unlock"):
            kubectl(*unlock, "--yes")
        lost = [live.inject("node-killed", standby)]
        # With one standby left, every write acknowledged from now on is also on that standby, which will survive.
        live.wait_steady(DEADLINES.served)
        lost.append(live.inject("node-killed", old))
        assert_no_primary(target, ALONE_S / 2)
        with pytest.raises(Refused, match="or with --yes"):
            kubectl(*unlock)
        assert primaries(target) == []
        kubectl(*unlock, "--yes")
        assert primary(target).name == left
        for fault in lost:
            live.heal(fault)
        live.wait_steady(DEADLINES.healthy)
        assert live.wait_healthy() == []
    # The former primary streams if it had sent all its WAL. Otherwise it cannot know whether the rest was acknowledged.
    rejoined = re.search(rf"decision follow {left}, .*: (\w+)", kubectl("logs", old, "--container=postgres"))
    has_diverged = rejoined[1] != "STREAM"
    eventually(
        lambda: status(kubectl, left)["warnings"],
        lambda warnings: any(f"{old} has set aside pgdata.before" in one for one in warnings) == has_diverged,
        within=DEADLINES.served,
    )
    kubectl("exec", left, "--container=postgres", "--", "ha", "restore", "--done")
    assert not [one for one in status(kubectl, left)["warnings"] if "set aside" in one]
