"""What `kube-flask uninstall` does with the Namespace: guard it while it has data, and delete it once it is empty."""

import json
from collections.abc import Sequence
from typing import Any

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.commands.deploy import objects
from kube_flask.commands.deploy.objects import Object
from kube_flask.commands.uninstall.plan import COMPONENT, MANAGED_BY, WEBHOOK, cluster_name
from kube_flask.installation.installation import Installation
from kube_flask.synth.namespace_guard import ANNOTATION, DELETE, FINALIZER, NAME, webhook

__all__ = ["delete_if_empty", "is_generated", "protect", "release"]

AUTOMATIC = {"serviceaccount/default", "configmap/kube-root-ca.crt"}
"""What Kubernetes creates in every namespace."""
DERIVED = ("events", "events.events.k8s.io", "endpoints", "controllerrevisions.apps", "pods.metrics.k8s.io")
"""These only describe other objects, and can outlast them."""


def is_generated(installation: Installation, kubectl: Kubectl) -> bool:
    """Return whether the manifests contain the Namespace, as far as the user may know. Raises KubectlError."""
    try:
        labels = kubectl.get("namespace", installation.namespace)["metadata"].get("labels", {})
    except KubectlError as error:
        if "(Forbidden)" not in error.stderr:
            raise
        return False
    return bool(labels.get(MANAGED_BY) == "kube-flask")


def protect(installation: Installation, kubectl: Kubectl, guard: Sequence[Object]) -> None:
    """Make sure that no `kubectl delete -f`, however often it runs, deletes the Namespace. Raises KubectlError."""
    kubectl.run("annotate", "namespace", installation.namespace, f"{ANNOTATION}-")
    if any(FINALIZER in one["metadata"].get("finalizers", ()) for one in guard):
        return
    name = cluster_name(installation, NAME)
    if any(one["kind"] == WEBHOOK for one in guard):
        _set_finalizers(kubectl, name, [FINALIZER])
        return
    labels = {**installation.labels, COMPONENT: "kube-flask", MANAGED_BY: "kube-flask"}
    configuration = {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": WEBHOOK,
        "metadata": {"name": name, "labels": labels, "finalizers": [FINALIZER]},
        "webhooks": [webhook(installation.namespace)],
    }
    objects.send(kubectl, [configuration], "apply", "--server-side")


def release(kubectl: Kubectl, guard: Sequence[Object]) -> None:
    """Allow the deletion of the guard. Raises KubectlError."""
    for one in guard:
        if one["kind"] == WEBHOOK:
            _set_finalizers(kubectl, one["metadata"]["name"], None)


def _set_finalizers(kubectl: Kubectl, name: str, finalizers: Any) -> None:
    patch = json.dumps({"metadata": {"finalizers": finalizers}})
    kubectl.run("patch", WEBHOOK, name, "--type=merge", f"--patch={patch}")


def delete_if_empty(installation: Installation, kubectl: Kubectl) -> str:
    """Delete the Namespace unless it holds anything else. Return why it stays, or "". Raises KubectlError."""
    try:
        kinds = kubectl.run("api-resources", "--namespaced", "--verbs=list", "--output=name").split()
        listed = ",".join(kind for kind in kinds if kind not in DERIVED)
        names = kubectl.run("get", listed, "--output=name", timeout_s=objects.TIMEOUT_S).split()
    except KubectlError as error:
        return f"its contents cannot be listed ({error.reason})"
    if left := sorted(set(names) - AUTOMATIC):
        return f"it still holds {', '.join(left[:5])}" + (f" and {len(left) - 5} more" if left[5:] else "")
    # The API server may still evaluate the guard, a moment after its deletion.
    kubectl.run("annotate", "namespace", installation.namespace, f"{ANNOTATION}={DELETE}", "--overwrite")
    kubectl.run("delete", "namespace", installation.namespace, timeout_s=objects.TIMEOUT_S)
    return ""
