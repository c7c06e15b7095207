"""What holds up a drain or a rollout is visible, and ends also when the agents cannot act."""

import shlex
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

import pytest

from e2e.conftest import MULTI_NODE
from e2e.support.deletions import deletion_errors
from e2e.support.kubectl import Kubectl
from e2e.support.platform import pod_uids, primary, status, switch_over, wait_healthy
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.faults.network import NodeRules, PacketsDropped, Rule
from kube_flask.chaos.kube import PodInfo
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.switchover, MULTI_NODE]

SOON_S = 45
"""Timeout for the agents to notice something, which takes up to 25 s, and for a kubelet's next update."""
EXPIRY_S = 60
ROLLOUT_S = 300


@contextmanager
def dropped(target: KindTarget, pods: Sequence[PodInfo], matches: Sequence[str]) -> Iterator[None]:
    """Drop packets on these pods' nodes, as a network policy would. kind's network plugin may not enforce one."""
    rules = [Rule(True, match) for match in matches]
    places = [NodeRules(node, rules, device="") for node in {pod.node for pod in pods}]
    fault = PacketsDropped(target.control, "network-policy", pods[0].node, lambda *_: places)
    try:
        fault.inject()
        yield
    finally:
        fault.heal()


def close_pooler(stack: ExitStack, target: KindTarget, pooler: PodInfo) -> None:
    sources = [pod.ip for pod in target.control.kube.pods("postgres")]
    matches = [f"-s {source} -d {pooler.ip} -p tcp --syn --dport 8008" for source in sources]
    stack.enter_context(dropped(target, [pooler], matches))


def close_api_server(stack: ExitStack, target: KindTarget, kubectl: Kubectl, pods: Sequence[PodInfo]) -> None:
    address = kubectl.get("service/kubernetes", "--namespace=default")["spec"]["clusterIP"]
    stack.enter_context(dropped(target, pods, [f"-s {pod.ip} -d {address}" for pod in pods]))


def wait_for_unready(target: KindTarget, names: list[str], within: float = SOON_S) -> None:
    eventually(
        lambda: [pod.name for pod in target.control.kube.pods("pgpool") if not pod.ready],
        lambda seen: seen == names,
        within=within,
    )


def warning(kubectl: Kubectl, instance: str, text: str) -> str:
    """Wait for a warning of `ha status` with this text, and return it."""
    found: list[str] = eventually(
        lambda: [one for one in status(kubectl, instance)["warnings"] if text in one], bool, within=SOON_S
    )
    return found[0]


def test_a_removed_pooler_is_reported_and_returns_when_no_pooler_answers(
    target: KindTarget, kubectl: Kubectl
) -> None:
    first, second = target.control.kube.pods("pgpool")
    with ExitStack() as stack:
        close_pooler(stack, target, first)
        wait_for_unready(target, [first.name])
        warning(kubectl, "postgres-0", f"{first.name} is out of its Services")
        of_first = f"--field-selector=involvedObject.uid={first.uid},reason=Unreachable"
        eventually(lambda: kubectl.get("events", of_first), bool, within=SOON_S)
        close_pooler(stack, target, second)
        wait_for_unready(target, [])
        eventually(
            lambda: kubectl.get("poddisruptionbudget/pgpool")["status"]["disruptionsAllowed"],
            lambda allowed: allowed == 1,
            within=SOON_S,
        )


def test_the_agents_renew_a_removal_and_it_expires_without_them(target: KindTarget, kubectl: Kubectl) -> None:
    pooler = next(pod for pod in target.control.kube.pods("pgpool") if pod.is_available)

    def ready_condition() -> dict[str, str]:
        conditions = kubectl.get("pod", pooler.name)["status"]["conditions"]
        return next(one for one in conditions if one["type"] == "Ready")

    with ExitStack() as stack:
        close_pooler(stack, target, pooler)
        wait_for_unready(target, [pooler.name])
        time.sleep(2)  # The other agents may remove it too.
        removed = ready_condition()
        renewed = eventually(
            ready_condition, lambda seen: seen["lastProbeTime"] != removed["lastProbeTime"], within=SOON_S
        )
        assert (renewed["status"], renewed["reason"]) == ("False", "Unreachable")
        close_api_server(stack, target, kubectl, target.control.kube.pods("postgres"))
        wait_for_unready(target, [], within=EXPIRY_S + SOON_S)


def test_the_printed_command_ends_the_hold_of_a_primary_without_the_api_server(
    target: KindTarget, kubectl: Kubectl
) -> None:
    name, kube = target.facts().members[-1], target.control.kube
    if primary(target).name != name:
        switch_over(target, kubectl, name)
        wait_healthy(target)
    eventually(
        lambda: kubectl.get("pod", name)["metadata"]["annotations"].get("kube-flask/replace-last"),
        lambda seen: seen == "true",
        within=SOON_S,
    )
    held, before = kube.pod(name), pod_uids(target, "postgres")
    with ExitStack() as stack:
        close_api_server(stack, target, kubectl, [held])
        warning(kubectl, name, f"{name} cannot reach the Kubernetes API server")
        command = warning(kubectl, name, f"a rollout may stop at {name}").rpartition(": ")[2]
        kubectl("rollout", "restart", "statefulset/postgres")
        # Kubernetes drops Events after many recent rollouts, so test_wrong_settings.py checks the one that quotes this.
        [refusal] = deletion_errors(kubectl, [name])
        assert f"annotate pod {name} kube-flask/replace-last-" in refusal
        time.sleep(5)  # An allowed deletion follows the restart at once.
        assert {pod.uid for pod in kube.pods("postgres") if not pod.ending} == before
        kubectl(*shlex.split(command)[1:])
        eventually(
            lambda: pod_uids(target, "postgres"),
            lambda seen: held.uid not in seen,
            within=DEADLINES.healthy,
        )
    eventually(lambda: pod_uids(target, "postgres") & before, lambda left: not left, within=ROLLOUT_S)
