"""On every Kubernetes version, a rollout switches over once, and deletes no second instance while one is down."""

import pytest

from e2e.support.deletions import deletion_errors
from e2e.support.kubectl import Kubectl
from e2e.support.platform import pod_uids, primary, switch_over, wait_healthy
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

ROLLOUT_S = 600
"""Timeout for three instances in turn: each needs a switchover or restart, and must then stream for a while."""
SOON_S = 30
"""Timeout for an agent to react. It checks every second, or every 10 s after an API server error."""

pytestmark = [pytest.mark.full, pytest.mark.switchover, pytest.mark.only_on("kind")]


@pytest.mark.parametrize("ordinal", [-1, 0], ids=["last", "first"])
def test_a_rollout_switches_over_once_wherever_the_primary_is(
    target: KindTarget, kubectl: Kubectl, ordinal: int
) -> None:
    name = target.facts().members[ordinal]
    if primary(target).name != name:
        switch_over(target, kubectl, name)
        wait_healthy(target)
    old, before = primary(target), pod_uids(target, "postgres")
    kubectl("rollout", "restart", "statefulset/postgres")
    eventually(lambda: pod_uids(target, "postgres") & before, lambda left: not left, within=ROLLOUT_S)
    wait_healthy(target)
    assert primary(target).timeline == old.timeline + 1


def test_no_instance_is_deleted_while_another_is_down(target: KindTarget, kubectl: Kubectl) -> None:
    members = target.facts().members
    # A primary in any other pod is also protected while all instances are healthy.
    if (primary_name := members[0]) != primary(target).name:
        switch_over(target, kubectl, primary_name)
    lost = next(instance for instance in members if instance != primary_name)
    others = [instance for instance in members if instance != lost]
    eventually(lambda: deletion_errors(kubectl, members), lambda errors: not any(errors), within=SOON_S)
    node = kubectl.get("pod", lost)["spec"]["nodeName"]
    kubectl("cordon", node)
    try:
        kubectl("delete", "pod", lost, "--wait=false")
        errors = eventually(lambda: deletion_errors(kubectl, others), all, within=DEADLINES.healthy)
        assert all(
            f"{one} cannot restart while {lost} is down" in why
            for one, why in zip(others, errors, strict=True)
        )
        # The instance that is down may still be replaced, because it may need the new settings to recover.
        eventually(lambda: deletion_errors(kubectl, [lost]), lambda errors: errors == [""], within=SOON_S)
    finally:
        kubectl("uncordon", node)
    wait_healthy(target)
    eventually(lambda: deletion_errors(kubectl, members), lambda errors: not any(errors), within=SOON_S)
