"""Finds out whether a StorageClass provides the volumes that a move needs, before any claim is deleted.

With WaitForFirstConsumer, only a pod gets a claim bound. So a trial StatefulSet starts one small pod for each new
volume, all at once and under the instances' scheduling rules. A container is ready once it has written to its volume.
"""

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.signals import signals_ignored
from kube_flask.base.steps import duration
from kube_flask.base.volumes import Template, with_template
from kube_flask.base.waiting import attempts
from kube_flask.installation.installation import Installation

__all__ = ["Group", "Trial", "trial_stateful_set", "volumes_of"]

NAME = "app.kubernetes.io/name"
COMPONENT = "volume-trial"
PLACEMENT = (
    *("affinity", "topologySpreadConstraints", "nodeSelector", "tolerations", "schedulerName"),
    *("runtimeClassName", "securityContext", "imagePullSecrets", "serviceAccountName"),
    *("priorityClassName", "automountServiceAccountToken"),
)
"""The fields of a pod's spec that decide whether it is admitted, where it runs, and as whom it mounts a volume."""
NEVER_READY = {"conditionType": "kube-flask/never"}
"""A readiness gate that nothing sets. It keeps the pods out of a Service that selects a user's label."""
DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"
RESOURCES = {"cpu": "50m", "memory": "64Mi"}
AUTOPILOT_RESOURCES = {"cpu": "500m", "memory": "512Mi"}
"""GKE Autopilot refuses a pod with required anti-affinity that requests less. Other clusters may not have that free."""
TIMEOUT_S, POLL_S = 300.0, 2.0
"""The timeout leaves an autoscaler time to add a node."""
REMOVAL_TIMEOUT_S = 300.0
PROVISIONED = "pv.kubernetes.io/provisioned-by"
PROVISIONER = "volume.kubernetes.io/storage-provisioner"


class Group(NamedTuple):
    """The new volumes for the pods of the StatefulSet `original`."""

    original: Any
    template: Template
    replicas: int


def trial_stateful_set(original: Any, name: str, template: Template, replicas: int) -> dict[str, Any]:
    """Return a StatefulSet whose pods are placed among each other like those of the original."""
    spec = with_template(original, template)["spec"]
    pod, labels = spec["template"]["spec"], spec["selector"]["matchLabels"]
    placement = {key: _for_trial(pod[key], labels[NAME]) for key in PLACEMENT if key in pod}
    labels = _for_trial(labels, labels[NAME])
    [postgres] = (one for one in pod["containers"] if one["name"] == "postgres")
    container = {
        key: postgres[key] for key in ("image", "imagePullPolicy", "securityContext") if key in postgres
    }
    container |= {
        "name": "trial",
        "command": [
            "sh",
            "-c",
            "touch /trial/file && rm /trial/file && touch /dev/shm/ok && exec sleep infinity",
        ],
        "readinessProbe": {"exec": {"command": ["test", "-e", "/dev/shm/ok"]}, "periodSeconds": 2},
        "resources": {"requests": RESOURCES, "limits": RESOURCES},
        "volumeMounts": [{"name": "data", "mountPath": "/trial"}],
    }
    # A policy may demand the instances' labels and annotations, and they have the opt-outs of service meshes.
    given = spec["template"]["metadata"]
    annotations = given.get("annotations", {}) | {DEFAULT_CONTAINER: container["name"]}
    metadata = {"labels": given["labels"] | labels, "annotations": annotations}
    own = {"containers": [container], "readinessGates": [NEVER_READY], "terminationGracePeriodSeconds": 1}
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": name, "labels": labels},
        "spec": {
            "replicas": replicas,
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": labels},
            "template": {"metadata": metadata, "spec": placement | own},
            "volumeClaimTemplates": [
                {"metadata": {"name": "data"}, "spec": spec["volumeClaimTemplates"][0]["spec"]}
            ],
        },
    }


def _has_written(pod: Any) -> bool:
    return any(one["name"] == "trial" and one["ready"] for one in pod["status"].get("containerStatuses", ()))


def _for_trial(value: Any, component: str) -> Any:
    """Return a copy whose label selectors select the trial's pods instead of the component's."""
    if isinstance(value, dict):
        return {
            k: COMPONENT if (k, v) == (NAME, component) else _for_trial(v, component)
            for k, v in value.items()
        }
    return [_for_trial(one, component) for one in value] if isinstance(value, list) else value


def volumes_of(kubectl: Kubectl, *stateful_sets: str) -> list[Any] | None:
    """Return the PersistentVolumes of these StatefulSets' present and former claims; None if they may not be listed."""
    own = re.compile(f"data-({'|'.join(stateful_sets)})-[0-9]+")
    output = kubectl.try_run("get", "persistentvolumes", "--output=json")
    if output is None:
        return None
    claims = ((one, one["spec"].get("claimRef", {})) for one in json.loads(output)["items"])
    return [
        one
        for one, claim in claims
        if claim.get("namespace") == kubectl.namespace and own.fullmatch(claim["name"])
    ]


@dataclass(frozen=True)
class Trial:
    """An installation's trial. Methods raise KubectlError and StepFailed."""

    installation: Installation
    kubectl: Kubectl
    shell: Shell

    @property
    def _names(self) -> list[str]:
        """The StatefulSets' names. There are at most two groups: the voting instances and the read replicas."""
        return [self.installation.named(one) for one in (COMPONENT, f"{COMPONENT}-2")]

    def run(self, groups: Sequence[Group]) -> None:
        """Bind and mount the volumes of each group, and give them all back.

        A group's claims stay while the next one is tried, so that no static volume counts twice.
        """
        try:
            for name, group in zip(self._names, groups, strict=False):
                self._delete_stateful_sets()
                self._create(trial_stateful_set(group.original, name, group.template, group.replicas))
                self._wait(group.template, group.replicas)
        finally:
            self.shell.say("removing the trial volumes")
            with signals_ignored():
                self.remove()

    def _create(self, manifest: dict[str, Any]) -> None:
        try:
            self.kubectl.run("create", "--filename=-", stdin=json.dumps(manifest))
        except KubectlError as refusal:
            if "autopilot" not in refusal.stderr.lower():
                raise
            [container] = manifest["spec"]["template"]["spec"]["containers"]
            container["resources"] = {"requests": AUTOPILOT_RESOURCES, "limits": AUTOPILOT_RESOURCES}
            self.kubectl.run("create", "--filename=-", stdin=json.dumps(manifest))

    def _wait(self, template: Template, replicas: int) -> None:
        shown = ""
        for _ in attempts(TIMEOUT_S, POLL_S):
            ready = sum(
                map(_has_written, self.kubectl.get("pods", self.installation.selector(COMPONENT))["items"])
            )
            if ready == replicas:
                return
            text = f"{ready} of {replicas} trial volumes of {template.size} work{self._latest_event()}"
            if text != shown:
                self.shell.say(shown := text)
        raise StepFailed(
            f"the volumes of the StorageClass {template.storage_class} cannot be bound: after "
            f"{duration(TIMEOUT_S)}, {shown}",
            "correct the StorageClass or the quota, or choose another class; no claim was deleted",
            has_explained=True,
        )

    def _latest_event(self) -> str:
        """Return the latest warning about the trial's present objects, or else their latest event."""
        found = self.kubectl.get(
            "statefulsets,pods,persistentvolumeclaims", self.installation.selector(COMPONENT)
        )
        uids = {one["metadata"]["uid"] for one in found["items"]}
        output = self.kubectl.try_run(
            "get", "events", "--sort-by=.metadata.creationTimestamp", "--output=json"
        )
        events = [
            one
            for one in json.loads(output or "{}").get("items", ())
            if one["involvedObject"].get("uid") in uids
        ]
        events.sort(key=lambda one: (one["type"] == "Warning", one["reason"] == "ExternalProvisioning"))
        return f"; {events[-1]['reason']}: {events[-1].get('message', '')}" if events else ""

    def _delete_stateful_sets(self) -> None:
        selector = self.installation.selector(COMPONENT)
        self.kubectl.run(
            "delete", "statefulsets", selector, "--cascade=foreground", timeout_s=REMOVAL_TIMEOUT_S
        )

    def remove(self) -> None:
        """Remove what a trial has left. Volumes that their reclaim policy would retain are deleted or freed."""
        kubectl, selector = self.kubectl, self.installation.selector(COMPONENT)
        self._delete_stateful_sets()
        claims = kubectl.get("persistentvolumeclaims", selector)["items"]
        kubectl.run("delete", "persistentvolumeclaims", selector, timeout_s=REMOVAL_TIMEOUT_S)
        found = volumes_of(kubectl, *self._names)
        if found is None:
            self._report_unknown([one for one in claims if one["spec"].get("volumeName")])
        for volume in found or ():
            if volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain":
                # An administrator's volume must become available again, because an instance may need it next.
                is_dynamic = PROVISIONED in volume["metadata"].get("annotations", {})
                spec = {"persistentVolumeReclaimPolicy": "Delete"} if is_dynamic else {"claimRef": None}
                patch = f"--patch={json.dumps({'spec': spec})}"
                kubectl.run("patch", "persistentvolume", volume["metadata"]["name"], "--type=merge", patch)

    def _report_unknown(self, claims: list[Any]) -> None:
        names = ", ".join(one["spec"]["volumeName"] for one in claims)
        if any(PROVISIONER not in one["metadata"].get("annotations", {}) for one in claims):
            raise StepFailed(
                f"the trial has used the PersistentVolumes {names}, and you lack the permission to free them",
                "have an administrator run the same command",
            )
        if claims:
            self.shell.announce(f"if the class retains volumes, have an administrator delete {names}")
