"""Dropped packets: what is dropped where, and the chains of rules that do it.

Every fault has chains of its own. Incoming packets are dropped before connection tracking sees them (raw PREROUTING),
outgoing ones before their address is translated (mangle POSTROUTING), so the addresses in rules are the pods' own.
Except for DNS only eth0 is filtered: traffic within a node goes on.

A link `a>b` is one direction: what a sends does not reach b. It is dropped where it arrives, on the node of b.
"""

from __future__ import annotations

import re
import secrets
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Literal, NamedTuple

from chaos.clients.scheduling import at_once
from chaos.faults.control import RUNNING, ClusterFault, Control, FaultError, moment, script
from chaos.kube import NodeInfo

CHAIN = "KF-CHAOS-"
"""What the names of all our chains begin with."""

ADD_CHAINS, REMOVE_CHAINS = script("add_chains"), script("remove_chains")
DEVICE = "eth0"


@dataclass(frozen=True)
class Rule:
    """One rule: `incoming` or outgoing packets that match are dropped, or spared."""

    incoming: bool
    match: str = ""
    target: Literal["DROP", "RETURN"] = "DROP"


def chain_name() -> str:
    """Return a unique name; both tables use it. iptables allows 28 characters."""
    return CHAIN + secrets.token_hex(4)


def restore_text(chain: str, rules: Sequence[Rule], device: str = DEVICE) -> str:
    """Return what iptables-restore reads. An empty `device` means every one, loopback and pods included."""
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


DEAF, MUTE = (Rule(incoming=True),), (Rule(incoming=False),)
"""The rules of a node that receives nothing, and of one whose packets reach no other."""
DNS_DROPPED = (Rule(True, "-p udp --dport 53"), Rule(True, "-p tcp --dport 53"))
"""The rules of a node whose pods get no answer from any DNS server.

Not CoreDNS scaled to none: a Service without pods refuses at once, which is the milder failure. Dropped packets also
begin and end at one moment, need no API server, and leave CoreDNS where it is.
"""
ARCHIVE_DROPPED = (Rule(True, "-p tcp --dport 8432"),)
"""The rules of a node whose pods get no answer from the store of backups, of the kind `volume`; its port is synth's."""


def spared(port: int) -> list[Rule]:
    """Return the rules that let a TCP service of the node itself through; none for port 0."""
    if not port:
        return []
    return [Rule(True, f"-p tcp --dport {port}", "RETURN"), Rule(False, f"-p tcp --sport {port}", "RETURN")]


class Place(NamedTuple):
    """What is dropped on one node."""

    node: str
    rules: Sequence[Rule]
    ipv6: bool = False
    """Whether the rules also hold for IPv6."""
    device: str = DEVICE


@dataclass(eq=False)
class PacketsDropped(ClusterFault):
    """Packets that are dropped by rules of its own."""

    places: Callable[[Control, str], Sequence[Place]]
    """Says where and which when it is injected."""
    isolating: bool = False
    _chain: str = field(default_factory=chain_name, init=False)

    def inject(self) -> float:
        """Drop everywhere at once. Raises FaultError."""
        return min(at_once([partial(self._drop, place) for place in self.places(self.control, self.on)]))

    def _drop(self, place: Place) -> float:
        """Put rules on a node and return the moment. A node that does not run is left alone."""
        before = time.monotonic()
        runs = self.control.nodes.states().get(place.node) == RUNNING
        if not runs or not self.breaks(place.node, REMOVE_CHAINS, self._chain):
            return before
        rules = [*spared(self.control.spared_port), *place.rules]
        text = restore_text(self._chain, rules, place.device)
        before = time.monotonic()
        return moment(self.control.sh(place.node, ADD_CHAINS, text, text if place.ipv6 else ""), before)


def cut_off(_: Control, node: str, rules: Sequence[Rule]) -> list[Place]:
    """Drop a node's packets from or to elsewhere; what runs on it goes on, and on it all can talk."""
    return [Place(node, rules, ipv6=True)]


def everywhere(control: Control, _: str, rules: Sequence[Rule]) -> list[Place]:
    """Drop packets to a service on every node that runs."""
    return [Place(node, rules, device="") for node in control.running()]


LOSS = 0.3
"""Share of the packets; TCP goes on with so many lost, at a crawl."""
SERVER_PORT = 5432
"""Of PostgreSQL in every member."""


def parted(
    control: Control, link: str, rules: Callable[[Control, NodeInfo, NodeInfo], Sequence[Rule]]
) -> list[Place]:
    """Drop packets of a link between two members: one way (a>b) or both (a<>b). Raises TargetError."""
    one, arrow, other = re.split("(<>|>)", link)
    sender, receiver = (control.node(control.node_of(member)) for member in (one, other))
    if sender.name == receiver.name:
        raise FaultError(f"{one} and {other} are both on {sender.name}, there is no link between them.")
    places = [Place(receiver.name, rules(control, sender, receiver))]
    if arrow == "<>":
        places.append(Place(sender.name, rules(control, receiver, sender)))
    return places


def between_nodes(_: Control, sender: NodeInfo, __: NodeInfo, loss: float = 1.0) -> list[Rule]:
    """Drop whatever the sender's node and any pod on it send to the receiver's node, or `loss` of it.

    Holds for pods that are replaced meanwhile. It also parts the pgpools, the application and CoreDNS on the
    one node from what is on the other, and clients that come in through the sender's NodePorts.
    """
    chance = "" if loss >= 1 else f" -m statistic --mode random --probability {loss:g}"
    return [Rule(True, f"-s {source}{chance}") for source in (sender.pod_cidr, sender.address) if source]


def between_members(control: Control, sender: NodeInfo, receiver: NodeInfo, port: int = 0) -> list[Rule]:
    """Drop what the sending member and its successors send to the receiving one; every other pod there is spared.

    Pods of other kinds that come to one of both nodes during the fault are not spared. `port` limits it to one
    TCP service of either. Raises KubeError.
    """
    there = [pod for node in (sender, receiver) for pod in control.kube.pods_on(node.name)]
    others = {pod.ip for pod in there if pod.ip and pod.component != "postgres"}
    others -= {sender.address, receiver.address}
    services = [f" -p tcp --{end} {port}" for end in ("dport", "sport")] if port else [""]
    return [
        *(Rule(True, f"{flag} {address}", "RETURN") for address in sorted(others) for flag in ("-s", "-d")),
        *(Rule(True, f"-s {sender.pod_cidr} -d {receiver.pod_cidr}{service}") for service in services),
    ]
