"""The base class of faults, and their access to the API server and to the nodes, where they run node.sh.

The runner is the process that runs the experiment. To heal a fault is to undo it.
"""

from __future__ import annotations

import re
import secrets
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from textwrap import dedent
from typing import Protocol

from kube_flask.chaos.clients.scheduling import at_once
from kube_flask.chaos.events import Eviction
from kube_flask.chaos.kube import Kube, NodeInfo
from kube_flask.chaos.target import TargetError

NODE = Path(__file__).with_name("node.sh")
SCRIPTS = dict(re.findall(r"(?ms)^(\w+)\(\) {\n(.*?)^}\n", NODE.read_text()))
"""The bodies of the functions in node.sh, by name."""


def script(name: str, *called: str) -> str:
    """Return a function of node.sh as a script, preceded by the definitions of the functions that it calls."""
    return "".join(f"{of}() {{\n{SCRIPTS[of]}}}\n" for of in called) + dedent(SCRIPTS[name])


ARM, DISARM = script("arm"), script("disarm")
RUNNING, PAUSED = "running", "paused"
RUN_S = 10.0
"""Timeout for one command on a node; long enough when all cores are busy."""
TICK_S = 0.02
"""The resolution of /proc/uptime."""
RECREATE_HINT = "run `kube-flask down`, then `kube-flask up`"


class FaultError(TargetError):
    """A fault could not be injected or healed. The message says what failed, why, and what to do."""


class Nodes(Protocol):
    """Controls the nodes: through docker on kind, otherwise through a cloud API. Every method raises FaultError."""

    def run(self, node: str, argv: Sequence[str], timeout_s: float = RUN_S) -> str:
        """Run a command on a node as root and return its output. Works even when the node's network is cut."""

    def states(self) -> Mapping[str, str]:
        """Return each node's state by node name: `running`, `paused`, `exited` or another word."""

    def kill(self, node: str) -> None:
        """Kill the node abruptly. Unlike in a power cut, unflushed writes in the page cache survive."""

    def start(self, node: str) -> None:
        """Start the node again with its previous address."""

    def pause(self, node: str) -> None:
        """Freeze all processes of the node. Its network stack still acknowledges packets."""

    def unpause(self, node: str) -> None:
        """Resume the processes of a paused node."""


@dataclass(frozen=True)
class Control:
    """The access to one cluster that faults use. Thread-safe."""

    kube: Kube
    nodes: Nodes
    evictions: SimpleQueue[Eviction] = field(default_factory=SimpleQueue)
    """Every eviction that a drain requested, with the API server's response."""
    lease_s: float = 0.0
    """A node undoes a fault by itself after this time, in case the runner has died; 0 = never."""
    spared_ports: tuple[int, ...] = ()
    """The TCP ports that network faults leave open, because commands travel through them."""
    ready_s: float = 120.0
    """Time for a restarted node to become Ready."""

    def sh(self, node: str, script: str, *args: str) -> list[str]:
        """Run a script on a node and return the lines it prints. Raises FaultError."""
        return self.nodes.run(node, ["sh", "-c", script, "sh", *args]).splitlines()

    def running(self) -> list[str]:
        """Return the nodes on which commands can be run now. Raises FaultError."""
        return sorted(node for node, state in self.nodes.states().items() if state == RUNNING)

    def on_every_node(self, script: str, *args: str) -> dict[str, list[str]]:
        """Run a script on all running nodes at the same time; return the lines by node. Raises FaultError."""
        nodes = self.running()
        calls = [partial(self.sh, node, script, *args) for node in nodes]
        return dict(zip(nodes, at_once(calls), strict=True))

    def node_of(self, pod: str) -> str:
        """Return the name of a pod's node. Raises TargetError."""
        if node := self.kube.pod(pod).node:
            return node
        raise FaultError(f"{pod} is not on a node; wait until it is scheduled, see `kubectl get pods`.")

    def node(self, name: str) -> NodeInfo:
        """Return a node with its addresses. Raises TargetError."""
        infos = {info.name: info for info in self.kube.node_infos()}
        if name not in infos:
            raise FaultError(f"There is no node {name}; there are {', '.join(infos)}.")
        return infos[name]


@dataclass(eq=False)
class ClusterFault:
    """Base class of cluster faults. `heal` runs the undo scripts that the injection registered, if there are any."""

    control: Control
    name: str
    on: str
    """The pod, node or link that the fault targets, or `cluster`."""
    isolating = False
    """Whether the fault makes the instances on the targeted node unreachable from outside."""
    isolates: tuple[str, ...] = field(default=(), init=False)
    _healed: threading.Event = field(default_factory=threading.Event, init=False)
    """Set by `heal`, so that an injection that is still running stops."""
    _undo: list[tuple[str, str, tuple[str, ...]]] = field(default_factory=list, init=False)
    """For each affected node: its name, the name of its undo timer, and the undo script with its arguments."""

    def __post_init__(self) -> None:
        """Record which instances the fault will isolate, before it is injected. Raises KubeError."""
        if self.isolating:
            here = (pod.name for pod in self.control.kube.pods("postgres") if pod.node == self.on)
            self.isolates = tuple(here)

    def register_undo(self, node: str, undo: str, *args: str) -> bool:
        """Register the undo script for a node before the fault is injected there. Return False if already healed.

        Registering first lets `heal` clean up after an interrupted injection. With a lease, a timer on the node also
        runs the script, in case the runner dies. Raises FaultError.
        """
        timer = f"kube-flask-chaos-{secrets.token_hex(4)}"
        self._undo.append((node, timer, (undo, *args)))
        if self._healed.is_set():
            return False
        if self.control.lease_s:
            self.control.sh(node, ARM, f"{self.control.lease_s:g}", timer, undo, *args)
        return True

    def heal(self) -> None:
        """Undo the fault on every affected node. Skip stopped nodes, as a restart clears it. Raises FaultError."""
        self._healed.set()
        while self._undo:
            node, timer, undo = self._undo[-1]
            state = self.control.nodes.states().get(node)
            if state == PAUSED:
                raise FaultError(f"Nothing can be healed on {node} while it is paused.")
            if state == RUNNING:
                self.control.sh(node, *undo)
                if self.control.lease_s:
                    self.control.sh(node, DISARM, timer)
            self._undo.pop()


def injection_time(lines: Sequence[str], before: float) -> float:
    """Return the monotonic time of the line `at UPTIME`, which a script prints right before it injects a fault.

    If the node does not share this machine's clock, return `before`, the time at which the script was sent.
    """
    if not hasattr(time, "CLOCK_BOOTTIME"):  # Only Linux has this clock, on which /proc/uptime is based.
        return before
    offset = time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic()
    stamp = next((line for line in lines if line.startswith("at ")), "at 0")
    at = float(stamp.removeprefix("at ")) - offset
    return max(at, before) if before - TICK_S <= at <= time.monotonic() else before
