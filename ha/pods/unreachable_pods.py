"""Take pooler and demo application pods that no longer answer out of their Services, and let them return.

Kubernetes marks the pods of a dead node unready after 40 to 50 s, and not at all if only the pod network is broken.
Here every voting instance tests the pods and reports the results in its status. An instance that sees a majority for
an unreachable pod sets that pod's Ready condition to false, and annotates it with its address. An admission policy
keeps a live kubelet from undoing that while the annotation is there (synth/constructs/admission/unreachable_pods.py).
The policy lets go a minute after the agents last renewed the condition, so a removal never outlasts them.
Only the kubelet makes a pod ready again. No failover depends on any of this.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from http import HTTPStatus
from typing import Any

from ha.base.names import named
from ha.base.settings import Settings
from ha.net.kubernetes import ApiError, KubernetesApi
from ha.net.reachability import PERIOD_S, Reachability
from ha.postgres.monitoring.status import Answers

__all__ = ["UNREACHABLE", "Action", "ServicePod", "UnreachablePods", "decide", "pods_of"]

log = logging.getLogger("ha.presence")
UNREACHABLE = "kube-flask/unreachable"
"""The annotation of a removed pod. Its value is the address that did not answer."""
REASON = "Unreachable"
SERVICES = {"pgpool": "agent", "todo": "http"}
"""One Service of each kind of pod, and the name of the port to test."""
REFRESH_S = 5.0
"""How often the pods' addresses are read, and how soon an action on the same pod is repeated."""
RENEW_S = 15.0
"""How often each agent renews a removal. The admission policy honours one for 60 s."""
ALERT_PERIOD_S = 0.2
"""The time between two checks while a pod does not answer."""


@dataclass(frozen=True)
class ServicePod:
    """A pod behind a Service. It gets connections only while it is ready."""

    name: str
    address: str
    port: int
    is_ready: bool
    uid: str = ""


class Action(Enum):
    """What to do with a pod. To release a pod that was never removed changes nothing."""

    REMOVE = "remove"
    RENEW = "renew"
    RELEASE = "release"


def decide(
    pods: Sequence[ServicePod], reports: Sequence[Mapping[str, bool]]
) -> Iterator[tuple[Action, ServicePod]]:
    """Yield the actions for the pods of one Service. At most half of them are kept out.

    reports: for each voting instance, whether each address answers it. The report of an instance that is down is empty.
    """

    def majority(pod: ServicePod, answers: bool) -> bool:
        return 2 * sum(report.get(pod.address) is answers for report in reports) > len(reports)

    ready = [pod for pod in pods if pod.is_ready]
    has_survivor = any(majority(pod, answers=True) for pod in ready)
    # If no ready pod answers, the instances may be the ones that are cut off, for example by a network policy. That
    # too needs a majority, so that an isolated instance releases nothing.
    are_cut_off = all(majority(pod, answers=False) for pod in ready)
    silent = [pod for pod in pods if majority(pod, answers=False)]
    # All agents choose the same pods, and prefer those that are out already.
    out = sorted(silent, key=lambda pod: (pod.is_ready, pod.name))[: len(pods) // 2]
    for pod in pods:
        if has_survivor and pod in out:
            yield Action.REMOVE if pod.is_ready else Action.RENEW, pod
        elif not pod.is_ready and (
            are_cut_off or majority(pod, answers=True) or (pod in silent and pod not in out)
        ):
            yield Action.RELEASE, pod


def pods_of(endpoints: Mapping[str, Any], port_name: str) -> list[ServicePod]:
    """Return the pods in an Endpoints object, which omits terminating pods; none if it is a user's own Service."""
    labels = endpoints.get("metadata", {}).get("labels", {})
    # Helm overwrites the label managed-by.
    is_part = labels.get("app.kubernetes.io/part-of", "").endswith("kube-flask")
    if labels.get("app.kubernetes.io/managed-by") != "kube-flask" and not is_part:
        return []
    return [
        ServicePod(pod["name"], one["ip"], port["port"], key == "addresses", pod.get("uid", ""))
        for subset in endpoints.get("subsets") or ()
        for port in subset.get("ports") or ()
        if port.get("name") == port_name
        for key in ("addresses", "notReadyAddresses")
        for one in subset.get(key) or ()
        if (pod := one.get("targetRef"))
    ]


class UnreachablePods:
    """Tests the pods and acts on `decide`. statuses: the other voting instances' latest; none if this does not vote."""

    def __init__(
        self, settings: Settings, own: Reachability, statuses: Callable[[], Answers], api: KubernetesApi
    ) -> None:
        self._settings, self._own, self._statuses, self._api = settings, own, statuses, api
        self._services: list[list[ServicePod]] = []
        self._read_at = -REFRESH_S
        self._acted_at: dict[tuple[Action, ServicePod], float] = {}
        self._warned = False
        self.removed: tuple[ServicePod, ...] = ()
        """The pods that are kept out of their Services. Any thread may read this."""

    def probe(self) -> float:
        """Test the pods without calling the API server. Return the seconds until the next call. Raises OSError."""
        self._own.check({pod.address: pod.port for pods in self._services for pod in pods})
        return self._pause_s()

    def run_once(self) -> float:
        """Read which pods exist, act if a majority agrees, and return the seconds until the next call."""
        try:
            if time.monotonic() - self._read_at >= REFRESH_S:
                self._read()
            if due := self._due():
                self._acted_at |= dict.fromkeys(due, time.monotonic())
                # A pod may have been deleted, or removed by another instance, since the last read.
                self._read()
                confirmed = self._decide() & due
                for action, pod in confirmed:
                    self._act(action, pod)
                # The Events come last, so that they delay no removal.
                for pod in (pod for action, pod in confirmed if action is Action.REMOVE):
                    self._record_event(pod)
        except ApiError as error:
            if not self._warned:
                log.warning("an unreachable pod may stay in its Services until Kubernetes notices: %s", error)
            self._warned = True
        kept_out = (pod for action, pod in self._decide() if action is Action.RENEW)
        self.removed = tuple(sorted(kept_out, key=lambda pod: pod.name))
        return self._pause_s()

    def _pause_s(self) -> float:
        is_alert = self._own.is_waiting or not all(self._own.results.values())
        return ALERT_PERIOD_S if is_alert else PERIOD_S

    def _read(self) -> None:
        self._read_at = time.monotonic()
        self._services = [self._pods(service, port) for service, port in SERVICES.items()]

    def _pods(self, service: str, port_name: str) -> list[ServicePod]:
        try:
            return pods_of(self._api.endpoints(named(self._settings, service)), port_name)
        except ApiError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return []

    def _decide(self) -> set[tuple[Action, ServicePod]]:
        others = [status.reaches if status else {} for status in self._statuses().values()]
        if not others or self._settings.failpoints.on("removal-off"):
            return set()
        return {one for pods in self._services for one in decide(pods, [self._own.results, *others])}

    def _due(self) -> set[tuple[Action, ServicePod]]:
        now = time.monotonic()
        self._acted_at = {
            (action, pod): at
            for (action, pod), at in self._acted_at.items()
            if now - at < (RENEW_S if action is Action.RENEW else REFRESH_S)
        }
        return self._decide() - self._acted_at.keys()

    def _record_event(self, pod: ServicePod) -> None:
        message = f"Removed from its Services: most PostgreSQL instances cannot reach its port {pod.port}"
        try:
            self._api.warn(pod.name, pod.uid, REASON, message)
        except ApiError as error:
            log.warning("cannot record the removal of %s as an Event: %s", pod.name, error)

    def _act(self, action: Action, pod: ServicePod) -> None:
        if action is Action.RELEASE:
            self._api.annotate(pod.name, {UNREACHABLE: None})
            return
        why = f"{pod.address} accepts no TCP connection from a majority of the PostgreSQL instances"
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        condition = {
            "type": "Ready",
            "status": "False",
            "reason": REASON,
            "message": why,
            "lastProbeTime": now,
        }
        if action is Action.REMOVE:
            condition["lastTransitionTime"] = now
        self._api.patch_pod_status(
            pod.name,
            {"metadata": {"annotations": {UNREACHABLE: pod.address}}, "status": {"conditions": [condition]}},
        )
        self._warned = False
        if action is Action.REMOVE:
            log.warning("decision remove: %s leaves its Services, because %s", pod.name, why)
