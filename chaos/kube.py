"""The chaos suite's Kubernetes API client. It is cheap enough for several threads to poll five times a second."""

from __future__ import annotations

import base64
import math
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
import msgspec
from lightkube import Client, KubeConfig
from lightkube.core.decoders import decode_list
from lightkube.core.exceptions import ApiError, ConfigError
from lightkube.models.core_v1 import NodeStatus, PodStatus
from lightkube.models.meta_v1 import DeleteOptions, ObjectMeta, Status
from lightkube.models.policy_v1 import PodDisruptionBudgetStatus
from lightkube.resources.apps_v1 import Deployment, StatefulSet
from lightkube.resources.coordination_v1 import Lease
from lightkube.resources.core_v1 import (
    ConfigMap,
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    PodEviction,
    Secret,
    Service,
)
from lightkube.resources.discovery_v1 import EndpointSlice
from lightkube.resources.policy_v1 import PodDisruptionBudget
from lightkube.types import PatchType

from kube_flask.chaos.events import Budget
from kube_flask.chaos.target import TargetError

MANAGER = "kube-flask-chaos"
TIMEOUT_S = 5.0
"""Timeout of one request. A fault can make the API server hang, and an observer must not hang with it."""
MISSING, REFUSED = 404, 429
ALLOWED = 201
KINDS: dict[str, Any] = {"deployment": Deployment, "node": Node, "statefulset": StatefulSet}
MODELS: tuple[Any, ...] = (
    ConfigMap,
    Deployment,
    EndpointSlice,
    Lease,
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    PodDisruptionBudget,
    PodEviction,
    Secret,
    Service,
    StatefulSet,
    Status,
)
"""Every model that a response of the API server is decoded into."""


def _build_type_info() -> None:
    """Make msgspec build its type information for all models now, before any thread uses them.

    lightkube decodes responses with msgspec, which builds that information on a model's first use and caches it before
    it is complete. A second thread that decodes the same model, or one with a common part such as ObjectMeta, then
    reads a null pointer, and the process dies of a segmentation fault.
    """
    for model in MODELS:
        msgspec.json.Decoder(model)
        # lightkube defines a further model for each list, also on first use.
        decode_list(b'{"items": []}', model)


_build_type_info()


class Kube:
    """A client for one namespace of one cluster. It is thread-safe, and every method can raise KubeError."""

    def __init__(self, kubeconfig: Path, context: str, namespace: str) -> None:
        """Connect with the given context, never the current one, which other tools such as gcloud change."""
        self.namespace = namespace
        with _api_errors(f"use the context {context} of {kubeconfig}"):
            config = KubeConfig.from_file(kubeconfig).get(context_name=context)
            timeout = httpx2.Timeout(TIMEOUT_S)
            # trust_env=False: a proxy from the environment must not sit between the suite and the cluster.
            self._client = Client(config, namespace, timeout, field_manager=MANAGER, trust_env=False)

    def __enter__(self) -> Kube:
        return self

    def __exit__(self, *_: object) -> None:
        self._client.close()

    def _get(self, kind: Any, name: str, namespace: str | None = None) -> Any:
        with _api_errors(f"get {kind.__name__.lower()} {name}"):
            return self._client.get(kind, name, namespace=namespace)

    def pods(self, component: str | None = None) -> list[PodInfo]:
        """Return the pods of one component, or of the namespace, sorted by name. Terminating pods are included."""
        labels: dict[str, Any] = {COMPONENT: component} if component else {}
        with _api_errors(f"list the pods of {component or self.namespace}"):
            return sorted(map(pod_of, self._client.list(Pod, labels=labels)), key=lambda pod: pod.name)

    def pods_on(self, node: str) -> list[PodInfo]:
        """Return the pods of all namespaces on a node."""
        with _api_errors(f"list the pods on {node}"):
            pods = self._client.list(Pod, namespace="*", fields={"spec.nodeName": node})
            return sorted(map(pod_of, pods), key=lambda pod: (pod.namespace, pod.name))

    def pod(self, name: str) -> PodInfo:
        """Return one pod."""
        return pod_of(self._get(Pod, name))

    def delete_pod(self, name: str, grace_s: int | None = None) -> None:
        """Delete a pod. With a grace period of 0 the object is removed at once, even if its containers still run."""
        with _api_errors(f"delete pod {name}"):
            self._client.delete(Pod, name, grace_period=grace_s)

    def evict(self, pod: str, dry_run: bool = False, namespace: str | None = None) -> int:
        """Request a pod's eviction, as a drain does. Return 201 (allowed) or 429 (refused by a disruption budget)."""
        options = DeleteOptions(dryRun=["All"] if dry_run else None)
        eviction = PodEviction(metadata=ObjectMeta(name=pod), deleteOptions=options)
        try:
            with _api_errors(f"evict pod {pod}"):
                self._client.create(eviction, pod, namespace=namespace or self.namespace)
        except KubeError as error:
            if error.status == REFUSED:
                return REFUSED
            raise
        return ALLOWED

    def budget(self, name: str) -> Budget:
        """Return a PodDisruptionBudget's status, with the time of the request."""
        at = time.monotonic()
        return budget_of(self._get(PodDisruptionBudget, name), at)

    def nodes(self) -> dict[str, str]:
        """Return the internal IP address of every node."""
        addresses = {node.name: node.address for node in self.node_infos()}
        if missing := [name for name, address in addresses.items() if not address]:
            raise KubeError(f"Cannot use the nodes: {', '.join(missing)} has no InternalIP")
        return addresses

    def node_infos(self) -> list[NodeInfo]:
        """Return all nodes, sorted by name."""
        with _api_errors("list the nodes"):
            return sorted(map(node_of, self._client.list(Node)), key=lambda node: node.name)

    def cordon(self, node: str, on: bool) -> None:
        """Cordon or uncordon a node."""
        with _api_errors(f"{'cordon' if on else 'uncordon'} node {node}"):
            self._client.patch(Node, node, {"spec": {"unschedulable": on}})

    def counts(self, kind: str, name: str) -> dict[str, int]:
        """Return the pod counts (wanted, replicas, ready, updated) of a `deployment` or `statefulset`."""
        found = self._get(KINDS[kind], name)
        spec, status = found.spec, found.status
        return {
            "wanted": spec.replicas,
            "replicas": status.replicas or 0,
            "ready": status.readyReplicas or 0,
            "updated": status.updatedReplicas or 0,
        }

    def renewed_at(self, lease: str, namespace: str) -> float:
        """Return the Unix time at which a Lease was last renewed, or 0.0 if it never was."""
        spec = self._get(Lease, lease, namespace).spec
        return spec.renewTime.timestamp() if spec and spec.renewTime else 0.0

    def annotate(self, kind: str, name: str, annotations: Mapping[str, str | None]) -> None:
        """Set annotations of a `node`, `deployment` or `statefulset`; None removes one."""
        patch = {"metadata": {"annotations": dict(annotations)}}
        with _api_errors(f"annotate {kind} {name}"):
            self._client.patch(KINDS[kind], name, patch, patch_type=PatchType.MERGE)

    def annotations(self, kind: str, name: str) -> dict[str, str]:
        """Return the annotations of a `node`, `deployment` or `statefulset`."""
        return dict(self._get(KINDS[kind], name).metadata.annotations or {})

    def local_volume(self, claim: str) -> tuple[str, str]:
        """Return the node and the directory of a claim's volume."""
        spec = self._get(PersistentVolume, self._get(PersistentVolumeClaim, claim).spec.volumeName).spec
        if not (source := spec.hostPath or spec.local) or not spec.nodeAffinity:
            raise KubeError(f"Cannot use the volume of {claim}: it is not a directory of one node")
        return spec.nodeAffinity.required.nodeSelectorTerms[0].matchExpressions[0].values[0], source.path

    def secret(self, name: str) -> dict[str, str]:
        """Return the decoded values of a Secret."""
        data = self._get(Secret, name).data or {}
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def config_map(self, name: str) -> dict[str, str]:
        """Return the values of a ConfigMap."""
        return dict(self._get(ConfigMap, name).data or {})

    def config_map_labels(self, name: str) -> dict[str, str]:
        """Return the labels of a ConfigMap."""
        return dict(self._get(ConfigMap, name).metadata.labels or {})

    def traffic_distribution(self, service: str) -> str:
        """Return a Service's `trafficDistribution`, or an empty string."""
        return str(self._get(Service, service).spec.trafficDistribution or "")

    def images(self, kind: str, name: str) -> list[str]:
        """Return the images of the containers of a `deployment` or `statefulset`."""
        template = self._get(KINDS[kind], name).spec.template
        return [str(container.image) for container in template.spec.containers]

    def apply(self, *objects: Any) -> None:
        """Create or change objects by server-side apply."""
        for item in objects:
            with _api_errors(f"apply {type(item).__name__.lower()} {item.metadata.name}"):
                self._client.apply(item, force=True)

    def delete_service(self, name: str) -> None:
        """Delete a Service, if it exists."""
        with _api_errors(f"delete service {name}"):
            self._delete_if_present(Service, name)

    def _delete_if_present(self, kind: Any, name: str) -> None:
        try:
            self._client.delete(kind, name)
        except ApiError as error:
            if error.status.code != MISSING:
                raise

    def delete_labelled(self, labels: Mapping[str, str]) -> list[str]:
        """Delete the Services, EndpointSlices and pods that carry all labels; return their names."""
        gone = []
        kinds: tuple[Any, ...] = (Service, EndpointSlice, Pod)
        for kind in kinds:
            with _api_errors(f"delete the {kind.__name__}s of {labels}"):
                for item in list(self._client.list(kind, labels=dict(labels))):
                    gone.append(str(item.metadata.name))
                    self._delete_if_present(kind, gone[-1])
        return gone

    def log(self, pod: str, last_s: float, most: int) -> list[str]:
        """Return a pod's log of the last `last_s` seconds, at most `most` lines, with the kubelet's timestamps."""
        with _api_errors(f"read the log of {pod}"):
            since = math.ceil(last_s)
            return list(self._client.log(pod, since=since, tail_lines=most, timestamps=True, newlines=False))


class KubeError(TargetError):
    """An API request failed. The message names the request and the reason."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status
        """The HTTP status of the response, or 0 if there was none."""
        self.is_missing = status == MISSING


@contextmanager
def _api_errors(action: str) -> Iterator[None]:
    """Turn any failure of a request into a KubeError that says "Cannot <action>: <reason>"."""
    try:
        yield
    except ConfigError as error:
        raise KubeError(f"Cannot {action}: {error}. Run `kube-flask up`.") from error
    except httpx2.HTTPStatusError as error:
        code = error.response.status_code if error.response else 0
        # ApiError carries the API server's message. Responses of a proxy or kubelet have only a status code.
        message = isinstance(error, ApiError) and error.status.message
        raise KubeError(f"Cannot {action}: {message or f'HTTP {code}'}", code) from error
    except (httpx2.HTTPError, OSError) as error:
        why = " ".join(f"{type(error).__name__} {error}".split())
        raise KubeError(f"Cannot {action}: the API server did not answer ({why})") from error


COMPONENT = "app.kubernetes.io/name"
"""The label that says what a pod is: `postgres`, `pgpool`, `todo`."""


@dataclass(frozen=True)
class PodInfo:
    """A snapshot of a pod. Fields that Kubernetes has not set yet are empty strings."""

    name: str
    node: str
    ip: str
    ready: bool
    ending: bool
    """Whether the pod is terminating. It may still be running."""
    container_id: str
    """The ID of its first container, as `ctr --namespace=k8s.io tasks` lists it."""
    uid: str
    component: str
    namespace: str = ""
    owner: str = ""
    """The kind of its controller: `StatefulSet`, `ReplicaSet`, `DaemonSet`, `Job`, `Node`, ..."""
    phase: str = ""
    """`Pending`, `Running`, `Succeeded`, `Failed`."""

    @property
    def is_available(self) -> bool:
        """Whether a PodDisruptionBudget counts the pod as healthy: it is Ready and not terminating."""
        return self.ready and not self.ending


def pod_of(pod: Pod) -> PodInfo:
    """Convert a Pod of the API to a PodInfo."""
    meta, status = pod.metadata or ObjectMeta(), pod.status or PodStatus()
    # A sidecar may come first, both in the spec and among the statuses.
    names = [one.name for one in pod.spec.containers] if pod.spec and pod.spec.containers else []
    own = (meta.labels or {}).get(COMPONENT, "").removesuffix("-reader")
    main = own if own in names else next(iter(names), None)
    container = next((one for one in status.containerStatuses or [] if main in (None, one.name)), None)
    return PodInfo(
        name=meta.name or "",
        node=(pod.spec.nodeName if pod.spec else None) or "",
        ip=status.podIP or "",
        ready=any(c.type == "Ready" and c.status == "True" for c in status.conditions or []),
        ending=meta.deletionTimestamp is not None,
        container_id=((container and container.containerID) or "").rpartition("//")[2],
        uid=meta.uid or "",
        component=(meta.labels or {}).get(COMPONENT, ""),
        namespace=meta.namespace or "",
        owner=next((owner.kind for owner in meta.ownerReferences or [] if owner.controller), ""),
        phase=status.phase or "",
    )


def budget_of(budget: PodDisruptionBudget, at: float) -> Budget:
    """Convert a PodDisruptionBudget that was read at `at`. Counts that its controller has not set are 0."""
    status = budget.status or PodDisruptionBudgetStatus()
    return Budget(
        (budget.metadata or ObjectMeta()).name or "",
        at,
        current=status.currentHealthy or 0,
        desired=status.desiredHealthy or 0,
        allowed=status.disruptionsAllowed or 0,
        expected=status.expectedPods or 0,
    )


@dataclass(frozen=True)
class NodeInfo:
    """A snapshot of a node. Fields that Kubernetes has not set yet are empty strings."""

    name: str
    address: str
    pod_cidr: str
    ready: bool
    """The node's Ready condition. It can stay true for 40 s after the node has failed."""
    heartbeat: float
    """The Unix time of that condition's last heartbeat, in whole seconds, or 0 if there was none."""
    schedulable: bool


def node_of(node: Node) -> NodeInfo:
    """Convert a Node of the API to a NodeInfo."""
    status = node.status or NodeStatus()
    ready = next((condition for condition in status.conditions or [] if condition.type == "Ready"), None)
    return NodeInfo(
        name=str(node.metadata.name) if node.metadata else "",
        address=next((one.address for one in status.addresses or [] if one.type == "InternalIP"), ""),
        pod_cidr=(node.spec.podCIDR if node.spec else None) or "",
        ready=ready is not None and ready.status == "True",
        heartbeat=ready.lastHeartbeatTime.timestamp() if ready and ready.lastHeartbeatTime else 0.0,
        schedulable=not (node.spec and node.spec.unschedulable),
    )
