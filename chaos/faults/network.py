"""Network faults: iptables rules that drop packets on the nodes.

Every fault has its own chains. Incoming packets are dropped before connection tracking (raw PREROUTING), and outgoing
packets before source NAT (mangle POSTROUTING), so rules match the pods' own addresses. Node and link faults filter only
eth0, so traffic within a node still flows.

The link `a>b` is one direction: packets from a do not reach b. They are dropped on arrival, on the node of b.
"""

from __future__ import annotations

import re
import secrets
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Literal, NamedTuple

from kube_flask.chaos.clients.scheduling import at_once
from kube_flask.chaos.faults.control import RUNNING, ClusterFault, Control, FaultError, injection_time, script
from kube_flask.chaos.kube import NodeInfo

CHAIN = "KF-CHAOS-"
"""The name prefix of all chains that faults create."""

ADD_CHAINS, REMOVE_CHAINS = script("add_chains"), script("remove_chains")
DEVICE = "eth0"


@dataclass(frozen=True)
class Rule:
    """An iptables rule that drops matching incoming or outgoing packets (DROP), or lets them through (RETURN)."""

    incoming: bool
    match: str = ""
    target: Literal["DROP", "RETURN"] = "DROP"


def chain_name() -> str:
    """Return a unique chain name, which is used in both tables. iptables allows 28 characters."""
    return CHAIN + secrets.token_hex(4)


def restore_text(chain: str, rules: Sequence[Rule], device: str = DEVICE) -> str:
    """Return the input for iptables-restore. An empty `device` means all interfaces, including loopback and pods."""
    blocks = []
    for table, hook, flag, incoming in (
        ("raw", "PREROUTING", "-i", True),
        ("mangle", "POSTROUTING", "-o", False),
    ):
        mine = [rule for rule in rules if rule.incoming == incoming]
        if mine:
            added = [f"-A {chain} {rule.match} -j {rule.target}" for rule in mine]
            jump = f"-I {hook} {flag} {device} -j {chain}" if device else f"-I {hook} -j {chain}"
            blocks += [f"*{table}", f":{chain} - [0:0]", *added, jump, "COMMIT"]
    return "\n".join(blocks)


DROP_INCOMING, DROP_OUTGOING = (Rule(incoming=True),), (Rule(incoming=False),)
"""Rules that drop all incoming packets of a node, and all its outgoing packets."""
DNS_DROPPED = (Rule(True, "-p udp --dport 53"), Rule(True, "-p tcp --dport 53"))
"""Rules that drop all DNS queries of a node's pods.

Scaling CoreDNS to zero would be a milder failure, because a Service without pods rejects queries immediately. Dropping
packets also starts and stops at an exact time, needs no API server, and does not move the CoreDNS pods.
"""
ARCHIVE_DROPPED = (Rule(True, "-p tcp --dport 8432"),)
"""Rules that drop all requests to the in-cluster backup repository (kind `volume`). The port must match synth's."""


def spared(*ports: int) -> list[Rule]:
    """Return the rules that keep connections to these TCP ports working, whichever side the node is on."""
    return [
        Rule(incoming, f"-p tcp --{end} {port}", "RETURN")
        for port in ports
        for incoming in (True, False)
        for end in ("dport", "sport")
    ]


class NodeRules(NamedTuple):
    """The rules to install on one node."""

    node: str
    rules: Sequence[Rule]
    ipv6: bool = False
    """Whether the rules also apply to IPv6."""
    device: str = DEVICE


@dataclass(eq=False)
class PacketsDropped(ClusterFault):
    """A fault that drops packets with its own iptables chains."""

    places: Callable[[Control, str], Sequence[NodeRules]]
    """Returns the rules for each node. Called at injection time."""
    isolating: bool = False
    _chain: str = field(default_factory=chain_name, init=False)

    def inject(self) -> float:
        """Install the rules on all affected nodes concurrently. Raises FaultError."""
        return min(at_once([partial(self._drop, place) for place in self.places(self.control, self.on)]))

    def _drop(self, place: NodeRules) -> float:
        """Install the rules on one node and return the injection time. A node that is not running is skipped."""
        before = time.monotonic()
        runs = self.control.nodes.states().get(place.node) == RUNNING
        if not runs or not self.register_undo(place.node, REMOVE_CHAINS, self._chain):
            return before
        text = self._rules_text(place)
        before = time.monotonic()
        return injection_time(
            self.control.sh(place.node, ADD_CHAINS, text, text if place.ipv6 else ""), before
        )

    def _rules_text(self, place: NodeRules) -> str:
        return restore_text(self._chain, [*spared(*self.control.spared_ports), *place.rules], place.device)


def cut_off(_: Control, node: str, rules: Sequence[Rule]) -> list[NodeRules]:
    """Drop a node's incoming or outgoing packets. Its pods keep running and can still reach each other."""
    return [NodeRules(node, rules, ipv6=True)]


def everywhere(control: Control, _: str, rules: Sequence[Rule]) -> list[NodeRules]:
    """Apply the rules to all interfaces of every running node."""
    return [NodeRules(node, rules, device="") for node in control.running()]


LOSS = 0.3
"""The fraction of packets that a lossy link drops. TCP still works at this loss rate, but very slowly."""
SERVER_PORT = 5432
"""The PostgreSQL port of every instance."""


def partition(
    control: Control, link: str, rules: Callable[[Control, NodeInfo, NodeInfo], Sequence[Rule]]
) -> list[NodeRules]:
    """Drop packets on the link between two instances, one way (a>b) or both (a<>b). Raises TargetError."""
    one, arrow, other = re.split("(<>|>)", link)
    sender, receiver = (control.node(control.node_of(member)) for member in (one, other))
    if sender.name == receiver.name:
        raise FaultError(f"{one} and {other} are both on {sender.name}, there is no link between them.")
    places = [NodeRules(receiver.name, rules(control, sender, receiver))]
    if arrow == "<>":
        places.append(NodeRules(sender.name, rules(control, receiver, sender)))
    return places


def between_nodes(_: Control, sender: NodeInfo, __: NodeInfo, loss: float = 1.0) -> list[Rule]:
    """Drop all packets (or the fraction `loss`) from the sender's node and its pods to the receiver's node.

    The rules also cover pods that are replaced during the fault. They affect pgpool, the application and CoreDNS on
    these nodes too, and clients that connect through the sender's NodePorts.
    """
    chance = "" if loss >= 1 else f" -m statistic --mode random --probability {loss:g}"
    return [Rule(True, f"-s {source}{chance}") for source in (sender.pod_cidr, sender.address) if source]


def between_instances(control: Control, sender: NodeInfo, receiver: NodeInfo, port: int = 0) -> list[Rule]:
    """Drop packets from the sending instance, or a pod that replaces it, to the receiving instance.

    All other pods on the two nodes are exempt, except those that start during the fault. `port` limits the rules to
    connections to that TCP port of either instance. Raises KubeError.
    """
    there = [pod for node in (sender, receiver) for pod in control.kube.pods_on(node.name)]
    others = {pod.ip for pod in there if pod.ip and pod.component != "postgres"}
    others -= {sender.address, receiver.address}
    services = [f" -p tcp --{end} {port}" for end in ("dport", "sport")] if port else [""]
    return [
        *(Rule(True, f"{flag} {address}", "RETURN") for address in sorted(others) for flag in ("-s", "-d")),
        *(Rule(True, f"-s {sender.pod_cidr} -d {receiver.pod_cidr}{service}") for service in services),
    ]
