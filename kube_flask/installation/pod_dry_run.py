"""Ask the API server whether it would admit a pod of a workload, without creating one."""

import json
import re
from collections.abc import Collection, Mapping
from typing import Any

from kube_flask.base.kubectl import Kubectl, KubectlError

__all__ = ["CONTROLLERS", "UNCHECKED", "account_of", "pod_of", "refusal"]

Object = Mapping[str, Any]
CONTROLLERS = {
    "StatefulSet": ("apps/v1", "StatefulSet"),
    "Deployment": ("apps/v1", "ReplicaSet"),
    "Job": ("batch/v1", "Job"),
    "CronJob": ("batch/v1", "Job"),
}
"""The owner of each workload's pods. A common policy refuses a pod that has none."""
NO_UID = "00000000-0000-0000-0000-000000000000"
ANSWER = re.compile(r"^(?:Error from server|The [Pp]ods? )", re.MULTILINE)
PREAMBLE = re.compile(
    r'^(Error from server[^:]*: )?(error when creating "STDIN": )?((The )?[Pp]ods? "[^"]*" is \w+: (: )?)?'
)
UNCHECKED = {
    r'namespaces "[^"]*" not found|serviceaccount "default" not found': "the namespace does not exist yet",
    r'cannot create resource "pods"': "you may not create pods",
}
"""The answers that say nothing about the pod, with the reason to print."""


def _template(workload: Object) -> Any:
    return workload["spec"].get("jobTemplate", workload)["spec"]["template"]


def account_of(workload: Object) -> str:
    """Return the ServiceAccount that the workload's pods name, or ""."""
    return str(_template(workload)["spec"].get("serviceAccountName", ""))


def pod_of(workload: Object, accounts: Collection[str], new_classes: Collection[str] = ()) -> dict[str, Any]:
    """Return a pod like those of the workload.

    `accounts` are the ServiceAccounts that exist, and `new_classes` the PriorityClasses that the apply will create.
    """
    name, spec = workload["metadata"]["name"], workload["spec"]
    template = _template(workload)
    pod = dict(template["spec"])
    if account_of(workload) not in accounts:
        # The API server refuses a pod whose account is missing before any policy sees it.
        pod.pop("serviceAccountName", None)
    if pod.get("priorityClassName") in new_classes:
        del pod["priorityClassName"]
    claims = [one["metadata"]["name"] for one in spec.get("volumeClaimTemplates", ())]
    pod["volumes"] = [
        *pod.get("volumes", ()),
        *({"name": one, "persistentVolumeClaim": {"claimName": f"{one}-{name}-0"}} for one in claims),
    ]
    version, kind = CONTROLLERS[workload["kind"]]
    owner = {"apiVersion": version, "kind": kind, "name": name, "uid": NO_UID, "controller": True}
    identity = {"generateName": f"{name}-", "namespace": workload["metadata"].get("namespace", "")}
    labels = _controllers_labels(kind, name) | template["metadata"].get("labels", {})
    metadata = {**template["metadata"], **identity, "labels": labels, "ownerReferences": [owner]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod}


def _controllers_labels(kind: str, name: str) -> dict[str, str]:
    """Return the labels that a controller adds to its pods. Policies use them to exempt Jobs, for example."""
    if kind == "Job":
        own = {"job-name": name, "controller-uid": NO_UID}
        return own | {f"batch.kubernetes.io/{key}": value for key, value in own.items()}
    if kind == "StatefulSet":
        own = {"statefulset.kubernetes.io/pod-name": f"{name}-0", "apps.kubernetes.io/pod-index": "0"}
        return own | {"controller-revision-hash": f"{name}-0"}
    return {"pod-template-hash": "0"}


def refusal(kubectl: Kubectl, pod: Object) -> str:
    """Return the API server's reason in one line, or "" if it admits the pod."""
    try:
        kubectl.run("create", "--dry-run=server", "--validate=false", "--filename=-", stdin=json.dumps(pod))
    except KubectlError as error:
        # Warnings come before the answer.
        if not (answer := ANSWER.search(error.stderr)):
            raise
        return PREAMBLE.sub("", " ".join(error.stderr[answer.start() :].split()))
    return ""
