"""What faults work with: the API server, and the nodes, on which they run the functions of node.sh."""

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

from chaos.clients.scheduling import at_once
from chaos.events import Eviction
from chaos.kube import Kube, NodeInfo
from chaos.targets.target import TargetError

NODE = Path(__file__).with_name("node.sh")
SCRIPTS = dict(re.findall(r"(?ms)^(\w+)\(\) {\n(.*?)^}\n", NODE.read_text()))
"""The bodies of its functions."""


def script(name: str, *called: str) -> str:
    """Return a function of node.sh as a script, led by those that it calls."""
    return "".join(f"{of}() {{\n{SCRIPTS[of]}}}\n" for of in called) + dedent(SCRIPTS[name])


ARM, DISARM = script("arm"), script("disarm")
RUNNING, PAUSED = "running", "paused"
RUN_S = 10.0
"""One command on a node, also when all cores are busy."""
TICK_S = 0.02
"""/proc/uptime counts hundredths of a second."""
ANEW = "run `kube-flask down`, then `kube-flask up`"


class FaultError(TargetError):
    """Something could not be broken or put right; one sentence says what, why, and what to do."""


class Nodes(Protocol):
    """The nodes, and what runs them: docker for kind, a cloud's API elsewhere. Every method raises FaultError."""

    def run(self, node: str, argv: Sequence[str], timeout_s: float = RUN_S) -> str:
        """Return what a command prints on a node, as root; works also when the node's network does not."""

    def states(self) -> Mapping[str, str]:
        """Return `running`, `paused`, `exited` or another word for every node there is, by name."""

    def kill(self, node: str) -> None:
        """End it at once, as if its power were cut (its disk keeps what the page cache held)."""

    def start(self, node: str) -> None:
        """Start it again with the address it had."""

    def pause(self, node: str) -> None:
        """Stop all its processes where they are; its network goes on acknowledging packets."""

    def unpause(self, node: str) -> None:
        """Let them go on."""


@dataclass(frozen=True)
class Control:
    """Access to one cluster, for faults; may be used by several threads at once."""

    kube: Kube
    nodes: Nodes
    evictions: SimpleQueue[Eviction] = field(default_factory=SimpleQueue)
    """Every eviction that a drain asked for, and its answer."""
    lease_s: float = 0.0
    """After this time a node itself undoes what was done on it, should the runner be gone; 0 = never."""
    spared_port: int = 0
    """TCP port of the nodes that no cut closes, where commands come over the network; 0 = none."""
    ready_s: float = 120.0
    """For a node that was started to be Ready."""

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
        raise FaultError(f"{pod} is on no node now; wait until it is scheduled, see `kubectl get pods`.")

    def node(self, name: str) -> NodeInfo:
        """Return a node with its addresses. Raises TargetError."""
        infos = {info.name: info for info in self.kube.node_infos()}
        if name not in infos:
            raise FaultError(f"There is no node {name}; there are {', '.join(infos)}.")
        return infos[name]


@dataclass(eq=False)
class ClusterFault:
    """What faults of a cluster have in common; the heal undoes what was noted, and nothing where that was nothing."""

    control: Control
    name: str
    on: str
    """What it hits."""
    isolating = False
    """Whether nobody elsewhere hears the members on the node that it hits."""
    isolates: tuple[str, ...] = field(default=(), init=False)
    _healed: threading.Event = field(default_factory=threading.Event, init=False)
    """Set by the heal: an injection that is still under way breaks nothing more."""
    _undo: list[tuple[str, str, tuple[str, ...]]] = field(default_factory=list, init=False)
    """Nodes, each with its timer, and the script that undoes the fault there with its arguments."""

    def __post_init__(self) -> None:
        """See whom it isolates, while that can still be asked. Raises KubeError."""
        if self.isolating:
            here = (pod.name for pod in self.control.kube.pods("postgres") if pod.node == self.on)
            self.isolates = tuple(here)

    def breaks(self, node: str, undo: str, *args: str) -> bool:
        """Note what undoes the fault on a node that is about to be broken; False when it is healed already.

        Noted first: should the run be interrupted now, the heal knows what to do. Should the runner be gone, the node
        does it by itself. Raises FaultError.
        """
        timer = f"kube-flask-chaos-{secrets.token_hex(4)}"
        self._undo.append((node, timer, (undo, *args)))
        if self._healed.is_set():
            return False
        if self.control.lease_s:
            self.control.sh(node, ARM, f"{self.control.lease_s:g}", timer, undo, *args)
        return True

    def heal(self) -> None:
        """Undo it on every node that was broken; one that was restarted has nothing of it left. Raises FaultError."""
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


def moment(lines: Sequence[str], before: float) -> float:
    """Return the monotonic moment of the line `at UPTIME` that a script printed right before it broke something.

    Falls back to `before`, the moment the script was sent, when the node's clock is not this machine's.
    """
    offset = time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic()
    stamp = next((line for line in lines if line.startswith("at ")), "at 0")
    at = float(stamp.removeprefix("at ")) - offset
    return max(at, before) if before - TICK_S <= at <= time.monotonic() else before
