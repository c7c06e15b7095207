"""Finds the address at which this machine reaches the NodePorts of the kind cluster, and checks the nodes' clock.

With Docker Engine on Linux, the nodes share this machine's kernel, and clients connect to a node's own address. Docker
Desktop runs the nodes in a virtual machine, which has its own clock. There, clients can connect only to the ports that
`kube-flask up` published at 127.0.0.1.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Mapping
from dataclasses import dataclass

from kube_flask.chaos.faults.control import RECREATE_HINT, Control
from kube_flask.chaos.faults.kind_nodes import published_ports
from kube_flask.chaos.target import TargetError

TODO_PORT = 30080
"""The demo application's NodePort, which synth sets."""
TEST_PORTS = range(30432, 30492)
"""The NodePorts that experiments and end-to-end tests may open. `up` publishes each under its own number."""
LOOPBACK = "127.0.0.1"
API_PORT = 6443
CONNECT_S = 3.0
MAX_CLOCK_ERROR_S = 1.0


@dataclass(frozen=True)
class Entry:
    """The node whose NodePorts the clients use."""

    node: str
    address: str
    """The node's own address. Containers always reach it, and pods see it as the source of the clients' connections."""
    host: str
    """The address to which clients on this machine connect."""
    todo_port: int = TODO_PORT


def find_entry(control: Control, nodes: Mapping[str, str]) -> Entry:
    """Choose among the nodes (name → address) and find the way to that node. Raises TargetError."""
    # The control plane node runs no platform pod, so a node fault never breaks the clients' way in.
    node = min(nodes, key=lambda name: "control-plane" not in name)
    require_same_time(control, node)
    if answers(nodes[node], API_PORT):
        return Entry(node, nodes[node], nodes[node])
    return through_published_ports(node, nodes[node], published_ports(node))


def answers(address: str, port: int) -> bool:
    """Return whether a TCP connection from this machine is accepted."""
    try:
        socket.create_connection((address, port), CONNECT_S).close()
    except OSError:
        return False
    return True


def through_published_ports(node: str, address: str, published: Mapping[int, int]) -> Entry:
    """Return the entry at 127.0.0.1, given the node's published ports (node → host). Raises TargetError."""
    if TODO_PORT not in published or any(published.get(port) != port for port in TEST_PORTS):
        raise TargetError(
            f"This machine cannot reach {node} at {address}, which is normal with Docker Desktop, and the cluster "
            f"was created without the ports {TEST_PORTS[0]} to {TEST_PORTS[-1]} at {LOOPBACK}. "
            f"To recreate it, which deletes its data, {RECREATE_HINT}."
        )
    return Entry(node, address, LOOPBACK, published[TODO_PORT])


def require_same_time(control: Control, node: str) -> None:
    """Raise TargetError if the node's wall clock differs from this machine's.

    Leases, node heartbeats and log lines carry the nodes' time, and the runs compare it with this machine's.
    """
    before = time.time()
    [theirs] = map(float, control.sh(node, "date +%s.%N"))
    error_s = max(before - theirs, theirs - time.time())
    if error_s > MAX_CLOCK_ERROR_S:
        raise TargetError(
            f"The clock of {node} differs from this machine's by {error_s:.1f} s, so the cluster's health cannot be "
            "judged. The clock of Docker's virtual machine can fall behind during sleep: restart Docker, then run "
            "`kube-flask up`."
        )
