"""The API server and the StatefulSet controller, with the admission policies and the PodDisruptionBudget."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from ha.net.kubernetes import ApiError
from ha.pods import rollout_order
from ha.pods.absent_instances import AWAY
from ha.pods.rollout_order import LAST, Pod
from ha.tests.simulation.fakes import take
from ha.tests.simulation.network import here
from ha.tests.simulation.scheduler import Scheduler

if TYPE_CHECKING:
    from ha.tests.simulation.cluster import Cluster, Node

MIN_READY_S = 5.0


def is_ready(node: Node) -> bool:
    """Run the readiness probe."""
    answer = None if node.is_terminating else node.request("GET /readyz")
    return answer is not None and answer.status == HTTPStatus.OK


class Pods(rollout_order.Pods):
    """An agent's client for the API server."""

    def __init__(self) -> None:
        self._cluster = here().cluster

    def patch_pod_status(self, name: str, patch: Mapping[str, Any]) -> None:
        """Write annotations."""
        take(0.005, 0.05)
        self._cluster.named(name).annotations.update(patch["metadata"]["annotations"])

    def stateful_set(self, name: str) -> Mapping[str, Any]:
        """Return the StatefulSet."""
        return {
            "metadata": {"generation": 1},
            "spec": {
                "replicas": self._cluster.members,
                "updateStrategy": {"rollingUpdate": {"partition": 0}},
            },
            "status": {"updateRevision": self._cluster.revision, "observedGeneration": 1},
        }

    def pod(self, name: str) -> Pod:
        """Return a pod."""
        node = self._cluster.named(name)
        return Pod(name) if node.is_terminating else Pod(name, node.revision, is_ready(node), str(node.uid))

    def evict(self, pod: Pod) -> None:
        """Delete a pod, unless that would leave too few ready ones."""
        node, cluster = self._cluster.named(pod.name), self._cluster
        if sum(not is_ready(other) for other in cluster.nodes if other is not node) >= cluster.members // 2:
            raise ApiError("disruption budget", answered=True, status=HTTPStatus.TOO_MANY_REQUESTS)
        if pod.uid != str(node.uid):
            raise ApiError("another pod", answered=True, status=HTTPStatus.CONFLICT)
        node.terminate()


def roll_out(cluster: Cluster) -> None:
    """Replace the pods from the highest ordinal down. Each waits until those above it have been ready for a while."""
    scheduler = Scheduler.active
    scheduler.note("operator", "rollout")
    cluster.revision = "new"
    for node in reversed(cluster.nodes):
        while node.revision != cluster.revision:
            is_protected = node.annotations.get(AWAY) or node.annotations.get(LAST) == "true"
            if not (is_protected and is_ready(node)):
                node.terminate()
            scheduler.block(0.5)
        ready_since = scheduler.now
        while scheduler.now - ready_since < MIN_READY_S and node.ordinal > 0:
            scheduler.block(1.0)
            ready_since = ready_since if is_ready(node) else scheduler.now
