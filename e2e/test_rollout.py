"""Everything is restarted by a rollout: clients wait for a handover, and nothing acknowledged is lost.

It takes no second member while one is away, in no version of Kubernetes.
"""

from collections.abc import Sequence

import pytest

from chaos.deadlines import DEADLINES
from chaos.targets.health import WORKLOADS
from chaos.targets.kind import KindTarget
from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import primary, wait_healthy
from e2e.support.waiting import eventually

ROLLOUT_S = 600
"""Three nodes one after the other, each with a handover or a restart and the time it must stream before the next."""
SOON_S = 30
"""An agent looks every second, and after a refusal of the API server every 10."""
CONTROLLER = "--as=system:serviceaccount:kube-system:statefulset-controller"
"""Who deletes the pods in a rollout."""

pytestmark = [pytest.mark.full, pytest.mark.only_on("kind")]


def pods(target: KindTarget) -> set[str]:
    """Return who there is of all workloads, each by what no successor has."""
    return {pod.uid for _, name in WORKLOADS for pod in target.access.kube.pods(name)}


def test_everything_is_restarted(target: KindTarget, kubectl: Kubectl, recorded: Recorded) -> None:
    before = pods(target)
    # A rollout is a drain of one node after the other, and promises as much.
    with recorded("drain") as live:
        for kind, name in WORKLOADS:
            kubectl("rollout", "restart", f"{kind}/{name}")
        eventually(lambda: pods(target) & before, lambda left: not left, within=ROLLOUT_S)
        live.wait_steady()
        assert live.wait_healthy() == []


def refused(kubectl: Kubectl, members: Sequence[str]) -> list[str]:
    """Why a rollout could not take each of them now; empty if it could."""
    said = []
    for member in members:
        try:
            kubectl("delete", "pod", member, "--dry-run=server", CONTROLLER)
            said.append("")
        except Refused as error:
            said.append(error.stderr or "no reason")
    return said


def test_no_member_is_taken_while_another_one_is_away(target: KindTarget, kubectl: Kubectl) -> None:
    members, leader = target.facts().members, primary(target).name
    lost = next(member for member in members if member != leader)
    others = [member for member in members if member != lost]
    eventually(lambda: refused(kubectl, members), lambda said: not any(said), within=SOON_S)
    node = kubectl.get("pod", lost)["spec"]["nodeName"]
    kubectl("cordon", node)
    try:
        kubectl("delete", "pod", lost, "--wait=false")
        said = eventually(lambda: refused(kubectl, others), all, within=DEADLINES.healthy)
        assert all(
            f"{one} has to stay while {lost} is away" in why for one, why in zip(others, said, strict=True)
        )
        # It may need the new settings to return.
        eventually(lambda: refused(kubectl, [lost]), lambda said: said == [""], within=SOON_S)
    finally:
        kubectl("uncordon", node)
    wait_healthy(target)
    eventually(lambda: refused(kubectl, members), lambda said: not any(said), within=SOON_S)
