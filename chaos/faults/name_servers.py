"""Control whether a node fault on kind also hits a CoreDNS pod, which changes what clients see."""

# ruff: noqa: D102  Fault documents inject and heal.

from __future__ import annotations

from contextlib import ExitStack

from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.faults.control import Control, FaultError
from kube_flask.chaos.faults.nodes import cordon, uncordon
from kube_flask.chaos.kube import PodInfo
from kube_flask.chaos.target import Fault, wait_until

NODE_CUT_SPARING_DNS = "node-cut-sparing-dns"
DNS_FAULTS = {NODE_CUT_SPARING_DNS: "CoreDNS is moved off the node, and then the node's packets are dropped"}


def place_name_server(control: Control, node: str, *, is_wanted: bool) -> None:
    """Move a CoreDNS pod onto the node, or all of them off it. Raises TargetError."""
    nodes = list(control.kube.nodes())

    def name_servers() -> list[PodInfo]:
        pods = (pod for one in nodes for pod in control.kube.pods_on(one))
        return [pod for pod in pods if pod.namespace == "kube-system" and pod.name.startswith("coredns-")]

    def is_placed() -> bool:
        now = name_servers()
        is_complete = len(now) == len(before) and all(pod.is_available for pod in now)
        return is_complete and any(pod.node == node for pod in now) == is_wanted

    before = [pod for pod in name_servers() if not pod.ending]
    if is_placed():
        return
    with ExitStack() as stack:
        for closed in (one for one in nodes if (one == node) != is_wanted):
            stack.callback(uncordon, control, closed)
            cordon(control, closed)
        for pod in before[:1] if is_wanted else [pod for pod in before if pod.node == node]:
            control.kube.evict(pod.name, namespace=pod.namespace)
        if not wait_until(is_placed, DEADLINES.drained):
            raise FaultError(f"CoreDNS did not move {'to' if is_wanted else 'off'} {node}.")


class SparingDns:
    """A node fault that first moves CoreDNS off its node."""

    name = NODE_CUT_SPARING_DNS

    def __init__(self, control: Control, fault: Fault) -> None:
        self._control, self._fault = control, fault
        self.on, self.isolates = fault.on, fault.isolates

    def inject(self) -> float:
        place_name_server(self._control, self.on, is_wanted=False)
        return self._fault.inject()

    def heal(self) -> None:
        self._fault.heal()
