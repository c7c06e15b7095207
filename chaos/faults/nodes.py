"""Faults of whole nodes (killed, paused, drained, kept busy), and of the API server."""

# ruff: noqa: D102  What inject and heal are for stands at Fault.

from __future__ import annotations

import time
from collections.abc import Iterable

from chaos.deadlines import DEADLINES
from chaos.events import Eviction
from chaos.faults.control import ANEW, PAUSED, RUNNING, ClusterFault, Control, FaultError, moment, script
from chaos.kube import KubeError, PodInfo
from chaos.targets.target import wait_until

HOG, HOG_END = script("hog"), script("hog_end")
HOG_S = 600
"""A hog ends by itself after this time, should the runner be gone."""


class NodeKilled(ClusterFault):
    """A node whose processes all end at once. The page cache stays, so it is no power loss."""

    def inject(self) -> float:
        at = time.monotonic()
        self.control.nodes.kill(self.on)
        return at

    def heal(self) -> None:
        """Start it unless it runs, and wait until its kubelet says that it is Ready. Raises FaultError."""
        if self.control.nodes.states().get(self.on) in (RUNNING, PAUSED):
            return
        began = time.time()
        self.control.nodes.start(self.on)
        wait_ready(self.control, {self.on: began})


class NodePaused(ClusterFault):
    """A node whose processes all stop where they are, and later go on as if nothing had happened."""

    isolating = True

    def inject(self) -> float:
        at = time.monotonic()
        self.control.nodes.pause(self.on)
        return at

    def heal(self) -> None:
        if self.control.nodes.states().get(self.on) == PAUSED:
            self.control.nodes.unpause(self.on)


class CpuHog(ClusterFault):
    """A node on which every core is kept busy; on kind the nodes share the machine's cores."""

    def inject(self) -> float:
        before = time.monotonic()
        return moment(self.control.sh(self.on, HOG, str(HOG_S)), before)

    def heal(self) -> None:
        if self.control.nodes.states().get(self.on) == RUNNING:
            self.control.sh(self.on, HOG_END)


def wait_ready(control: Control, since: dict[str, float]) -> None:
    """Wait until nodes are Ready by a word of their kubelets after a moment of the wall clock.

    The API server calls a dead node Ready for some 40 s. Raises FaultError after `control.ready_s`.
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
"""Annotation of nodes that a fault cordoned: only these are uncordoned."""
REFUSED = 429
FINISHED = ("Succeeded", "Failed")
STAYING = ("DaemonSet", "Node")
"""Controllers whose pods a drain leaves: evicted ones would come back, static ones cannot be evicted."""


class NodeDrained(ClusterFault):
    """A node that is drained while it is injected; the heal lets pods come back."""

    def inject(self) -> float:
        """Cordon, and evict until all are gone; a refused eviction is asked again, as often as it takes.

        Returns the moment of the first eviction. Raises FaultError when pods stay for DEADLINES.drained.
        """
        try:
            cordon(self.control, self.on)
            asked: set[str] = set()
            at = time.monotonic()
            emptied = wait_until(lambda: self._emptied(asked), DEADLINES.drained, self._healed)
            left = [] if emptied else to_evict(self.control.kube.pods_on(self.on))
        except KubeError as error:
            raise FaultError(f"{self.on} cannot be drained: {error}") from error
        if left and not self._healed.is_set():
            names = ", ".join(pod.name for pod in left)
            raise FaultError(f"{self.on} was not drained within {DEADLINES.drained:g} s, {names} stayed.")
        return at

    def _emptied(self, asked: set[str]) -> bool:
        """Ask for every pod that is left and was not yet promised to go; return whether all are gone."""
        try:
            left = to_evict(self.control.kube.pods_on(self.on))
            for pod in left:
                is_due = pod.uid not in asked and not pod.ending and not self._healed.is_set()
                if is_due and self._ask(pod) != REFUSED:
                    asked.add(pod.uid)
            return not left
        except KubeError as error:
            if error.status:
                raise
            return False  # No answer: another fault may have hit the API server.

    def _ask(self, pod: PodInfo) -> int:
        alike = self.control.kube.pods(pod.component) if pod.component else []
        ready, at = sum(other.stands for other in alike), time.monotonic()
        try:
            status = self.control.kube.evict(pod.name, namespace=pod.namespace)
        except KubeError as error:
            if not error.is_missing:
                raise
            return error.status
        self.control.evictions.put(Eviction(pod.name, at, status, dry_run=False, ready=ready))
        return status

    def heal(self) -> None:
        """Stop evicting, and let pods come to the node again if it was us who kept them off. Raises FaultError."""
        self._healed.set()
        uncordon(self.control, self.on)


def to_evict(pods: Iterable[PodInfo]) -> list[PodInfo]:
    """Return the pods that a drain makes go."""
    return [pod for pod in pods if pod.owner not in STAYING and pod.phase not in FINISHED]


def cordon(control: Control, node: str) -> None:
    """Cordon a node unless it is cordoned, and mark it for `uncordon`. Raises TargetError."""
    if control.node(node).schedulable:
        # The mark first: a cordoned node without it would stay cordoned.
        control.kube.annotate("node", node, {CORDONED: "yes"})
        control.kube.cordon(node, on=True)


def uncordon(control: Control, node: str) -> bool:
    """Uncordon a node that we cordoned; return whether it was one. Raises FaultError."""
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
SILENT_S = 30.0
ANSWERS_S = 120.0
"""A kubelet looks for manifests every 20 s should it miss a change; then the API server starts."""


class ApiServerStopped(ClusterFault):
    """The API server alone; its store, the scheduler and all kubelets go on."""

    def __post_init__(self) -> None:
        """Find the node of the API server by the name that kind gives it. Raises FaultError."""
        found = sorted(node for node in self.control.nodes.states() if node.endswith("-control-plane"))
        if not found:
            raise FaultError(
                "No node is called ...-control-plane, so the API server's manifest is not in our reach."
            )
        self._node = found[0]

    def inject(self) -> float:
        """Take its static pod away and kill it. Raises FaultError when it goes on answering."""
        before = time.monotonic()
        if not self.breaks(self._node, MANIFEST_BACK, MANIFESTS):
            return before
        at = moment(self.control.sh(self._node, MANIFEST_ASIDE, MANIFESTS, API_SERVER), before)
        if not wait_until(lambda: not answers(self.control), SILENT_S):
            raise FaultError(
                f"The API server still answers {SILENT_S:g} s after its manifest was moved aside."
            )
        return at

    def heal(self) -> None:
        """Put its manifest back if it is away, and wait until it answers. Raises FaultError."""
        super().heal()
        wait_for_api(self.control)


def answers(control: Control) -> bool:
    """Return whether the API server answers."""
    try:
        control.kube.node_infos()
    except KubeError:
        return False
    return True


def wait_for_api(control: Control) -> None:
    """Wait until the API server answers. Raises FaultError after ANSWERS_S."""
    if not wait_until(lambda: answers(control), ANSWERS_S):
        raise FaultError(f"The API server did not answer within {ANSWERS_S:g} s; {ANEW}.")
