"""Keeps `deploy` from changing what belongs to others: objects of the same name, and a Namespace's metadata.

A field manager of its own would not do that. It would conflict with `kubectl apply --server-side`, which installed
earlier releases and rolls back to them, and it would still take over every field that has no other value.
"""

from collections.abc import Mapping, Sequence

from kube_flask.commands.deploy import objects
from kube_flask.commands.deploy.objects import Key, Object
from kube_flask.installation.installation import HELM_RELEASE

__all__ = ["KUBECTL", "MANAGED_BY", "PART_OF", "foreign", "helm_release", "with_foreign_metadata"]

RECOMMENDED = "app.kubernetes.io/"
PART_OF = f"{RECOMMENDED}part-of"
"""The label that names an object's installation in every release."""
MANAGED_BY, VERSION = f"{RECOMMENDED}managed-by", f"{RECOMMENDED}version"
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
KUBECTL = ("kubectl", "kubectl-client-side-apply")


def foreign(wanted: Sequence[Object], live: Mapping[Key, Object]) -> list[Key]:
    """Return the existing objects that an apply would take over. A Namespace may be shared."""
    return [
        key
        for key, one in objects.by_key(wanted).items()
        if key in live
        and key.kind != "Namespace"
        and _labels(live[key]).get(PART_OF) != _labels(one).get(PART_OF)
    ]


def helm_release(live: Mapping[Key, Object]) -> str:
    """Return the Helm release that manages the installation's objects, or ''. A Namespace may be an application's."""
    ours = (one for key, one in live.items() if key.kind != "Namespace")
    return next(filter(None, (one["metadata"].get("annotations", {}).get(HELM_RELEASE) for one in ours)), "")


def with_foreign_metadata(wanted: Object, live: Object | None) -> Object:
    """Return the object to apply. A Namespace keeps the labels and annotations that others gave it."""
    if live is None or wanted["kind"] != "Namespace":
        return wanted
    ours, present = _labels(wanted), _labels(live)
    labels = _removable(live, "labels") | ours
    # Of the recommended labels that exist, only the version that an earlier release wrote may change.
    others = {key: present[key] for key in ours if key in present and key.startswith(RECOMMENDED)}
    if present.get(MANAGED_BY) == ours.get(MANAGED_BY):
        others.pop(VERSION, None)
    labels |= others
    annotations = _removable(live, "annotations") | wanted["metadata"].get("annotations", {})
    return {**wanted, "metadata": {**wanted["metadata"], "labels": labels, "annotations": annotations}}


def _removable(live: Object, part: str) -> dict[str, str]:
    """Return the labels or annotations of others that a server-side apply would remove unless it repeats them.

    These are the ones of any earlier `kubectl apply`. Repeating the rest would make their own managers conflict.
    """
    applied = set[str]()
    for entry in live["metadata"].get("managedFields", ()):
        fields = entry.get("fieldsV1", {}).get("f:metadata", {})
        if entry.get("manager") in KUBECTL or f"f:{LAST_APPLIED}" in fields.get("f:annotations", {}):
            applied |= fields.get(f"f:{part}", {}).keys()
    return {
        key: value
        for key, value in live["metadata"].get(part, {}).items()
        if f"f:{key}" in applied and key != LAST_APPLIED and not key.startswith("kube-flask/")
    }


def _labels(one: Object) -> dict[str, str]:
    return dict(one["metadata"].get("labels", {}))
