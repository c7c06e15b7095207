"""The primary and a standby fail. The last instance stays a standby until `ha unlock` is run."""

import re

import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import assert_no_primary, primaries, primary, status
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

ALONE_S = 15
"""How long the last instance is watched for a wrong promotion: longer than a normal failover."""

pytestmark = [pytest.mark.full, pytest.mark.commands, pytest.mark.failover, pytest.mark.only_on("kind")]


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
        assert_no_primary(target, ALONE_S)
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
    kubectl("exec", left, "--container=postgres", "--", "ha", "restore", "--done", "--yes")
    assert not [one for one in status(kubectl, left)["warnings"] if "set aside" in one]
