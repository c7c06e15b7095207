"""Faults of whole nodes (killed, paused, drained, CPU overload) and of the API server.

The runner is the process that runs the experiment. To heal a fault is to undo it.
"""

# ruff: noqa: D102  Fault documents inject and heal.

from __future__ import annotations

import time
from collections.abc import Iterable

from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import Eviction
from kube_flask.chaos.faults.control import (
    PAUSED,
    RECREATE_HINT,
    RUNNING,
    ClusterFault,
    Control,
    FaultError,
    injection_time,
    script,
)
from kube_flask.chaos.kube import KubeError, PodInfo
from kube_flask.chaos.target import wait_until

HOG, HOG_END = script("hog"), script("hog_end")
HOG_S = 600
"""The busy loops exit by themselves after this time, in case the runner has died."""


class NodeKilled(ClusterFault):
    """Kills all processes of a node at once. The page cache survives, so this is not a power loss."""

    def inject(self) -> float:
        at = time.monotonic()
        self.control.nodes.kill(self.on)
        return at

    def heal(self) -> None:
        """Start the node if it is down, and wait until its kubelet reports Ready. Raises FaultError."""
        if self.control.nodes.states().get(self.on) in (RUNNING, PAUSED):
            return
        began = time.time()
        self.control.nodes.start(self.on)
        wait_ready(self.control, {self.on: began})


class NodePaused(ClusterFault):
    """Freezes all processes of a node. The heal resumes them."""

    isolating = True

    def inject(self) -> float:
        at = time.monotonic()
        self.control.nodes.pause(self.on)
        return at

    def heal(self) -> None:
        if self.control.nodes.states().get(self.on) == PAUSED:
            self.control.nodes.unpause(self.on)


class CpuHog(ClusterFault):
    """Keeps every core of a node busy. On kind, all nodes share the machine's cores."""

    def inject(self) -> float:
        before = time.monotonic()
        return injection_time(self.control.sh(self.on, HOG, str(HOG_S)), before)

    def heal(self) -> None:
        if self.control.nodes.states().get(self.on) == RUNNING:
            self.control.sh(self.on, HOG_END)


def wait_ready(control: Control, since: dict[str, float]) -> None:
    """Wait until each node is Ready with a kubelet heartbeat no older than its wall-clock time in `since`.

    The heartbeat matters because the API server reports a dead node as Ready for about 40 s. Raises FaultError after
    `control.ready_s`.
    """

    def ready() -> bool:
        try:
            infos = {info.name: info for info in control.kube.node_infos()}
        except KubeError:
            return False
        return all(n in infos and infos[n].ready and infos[n].heartbeat >= int(at) for n, at in since.items())

    if not wait_until(ready, control.ready_s):
        names = ", ".join(since)
        raise FaultError(
            f"{names} are not Ready {control.ready_s:g} s after their start; see `kubectl get nodes`."
        )


CORDONED = "kube-flask.dev/chaos-cordoned"
"""Marks the nodes that a fault cordoned. A heal uncordons only these."""
REFUSED = 429
FINISHED = ("Succeeded", "Failed")
NOT_EVICTED_OWNERS = ("DaemonSet", "Node")
"""Owner kinds whose pods a drain skips: DaemonSet pods would be recreated, and static pods cannot be evicted."""


class NodeDrained(ClusterFault):
    """Drains a node. The heal uncordons it."""

    def inject(self) -> float:
        """Cordon the node and evict its pods, retrying refused evictions.

        Returns the time of the first eviction. Raises FaultError if pods remain after DEADLINES.drained.
        """
        try:
            cordon(self.control, self.on)
            accepted: set[str] = set()
            at = time.monotonic()
            emptied = wait_until(lambda: self._evict_remaining(accepted), DEADLINES.drained, self._healed)
            left = [] if emptied else to_evict(self.control.kube.pods_on(self.on))
        except KubeError as error:
            raise FaultError(f"{self.on} cannot be drained: {error}") from error
        if left and not self._healed.is_set():
            names = ", ".join(pod.name for pod in left)
            raise FaultError(f"{self.on} was not drained within {DEADLINES.drained:g} s; {names} remained.")
        return at

    def _evict_remaining(self, accepted: set[str]) -> bool:
        """Request the eviction of every remaining pod that has no accepted one yet. Return whether all are gone."""
        try:
            left = to_evict(self.control.kube.pods_on(self.on))
            for pod in left:
                is_due = pod.uid not in accepted and not pod.ending and not self._healed.is_set()
                if is_due and self._evict(pod) != REFUSED:
                    accepted.add(pod.uid)
            return not left
        except KubeError as error:
            if error.status:
                raise
            return False  # No response: another fault may have stopped the API server.

    def _evict(self, pod: PodInfo) -> int:
        alike = self.control.kube.pods(pod.component) if pod.component else []
        ready, at = sum(other.is_available for other in alike), time.monotonic()
        try:
            status = self.control.kube.evict(pod.name, namespace=pod.namespace)
        except KubeError as error:
            if not error.is_missing:
                raise
            return error.status
        self.control.evictions.put(Eviction(pod.name, at, status, dry_run=False, ready=ready))
        return status

    def heal(self) -> None:
        """Stop evicting, and uncordon the node if a fault cordoned it. Raises FaultError."""
        self._healed.set()
        uncordon(self.control, self.on)


def to_evict(pods: Iterable[PodInfo]) -> list[PodInfo]:
    """Return the pods that a drain evicts."""
    return [pod for pod in pods if pod.owner not in NOT_EVICTED_OWNERS and pod.phase not in FINISHED]


def cordon(control: Control, node: str) -> None:
    """Cordon a node unless it is cordoned, and mark it for `uncordon`. Raises TargetError."""
    if control.node(node).schedulable:
        # Annotate first: after an interruption, a cordoned node without the annotation would stay cordoned.
        control.kube.annotate("node", node, {CORDONED: "yes"})
        control.kube.cordon(node, on=True)


def uncordon(control: Control, node: str) -> bool:
    """Uncordon a node if a fault cordoned it, and return whether that was the case. Raises FaultError."""
    try:
        if CORDONED not in control.kube.annotations("node", node):
            return False
        control.kube.cordon(node, on=False)
        control.kube.annotate("node", node, {CORDONED: None})
    except KubeError as error:
        raise FaultError(f"{node} cannot be uncordoned: {error}") from error
    return True


# -- the API server --------------------------------------------------------------------------------

MANIFEST_ASIDE, MANIFEST_BACK = script("manifest_aside"), script("manifests_back")
MANIFESTS = "/etc/kubernetes/manifests"
API_SERVER = "kube-apiserver"
API_STOP_S = 30.0
API_START_S = 120.0
"""A kubelet that misses a manifest change rescans within 20 s; after that, the API server has to start."""


class ApiServerStopped(ClusterFault):
    """Stops only the API server. etcd, the scheduler and the kubelets keep running."""

    def __post_init__(self) -> None:
        """Find the node of the API server by the name that kind gives it. Raises FaultError."""
        found = sorted(node for node in self.control.nodes.states() if node.endswith("-control-plane"))
        if not found:
            raise FaultError(
                "No node is named *-control-plane, so the API server's manifest cannot be found."
            )
        self._node = found[0]

    def inject(self) -> float:
        """Move the API server's static pod manifest away and kill it. Raises FaultError if it still responds."""
        before = time.monotonic()
        if not self.register_undo(self._node, MANIFEST_BACK, MANIFESTS):
            return before
        at = injection_time(self.control.sh(self._node, MANIFEST_ASIDE, MANIFESTS, API_SERVER), before)
        if not wait_until(lambda: not api_responds(self.control), API_STOP_S):
            raise FaultError(
                f"The API server still answers {API_STOP_S:g} s after its manifest was moved aside."
            )
        return at

    def heal(self) -> None:
        """Restore the manifest if it was moved, and wait until the API server responds. Raises FaultError."""
        super().heal()
        wait_for_api(self.control)


def api_responds(control: Control) -> bool:
    """Return whether the API server responds."""
    try:
        control.kube.node_infos()
    except KubeError:
        return False
    return True


def wait_for_api(control: Control) -> None:
    """Wait until the API server responds. Raises FaultError after API_START_S."""
    if not wait_until(lambda: api_responds(control), API_START_S):
        raise FaultError(f"The API server did not answer within {API_START_S:g} s; {RECREATE_HINT}.")
