"""Identifies the Kubernetes objects of the manifests, and passes them to kubectl."""

import json
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from kube_flask.base.kubectl import Kubectl

__all__ = ["WORKLOADS", "Key", "Object", "by_key", "key", "live", "send"]

Object = Mapping[str, Any]
WORKLOADS = ("StatefulSet", "Deployment")
TIMEOUT_S = 300
"""kubectl makes one request per object, and an API server's admission webhooks can make each take seconds."""


class Key(NamedTuple):
    """The identity of an object. The namespace of a cluster-scoped object is empty."""

    kind: str
    name: str
    namespace: str = ""

    def __str__(self) -> str:
        return f"{self.kind}/{self.name}"


def key(one: Object) -> Key:
    """Return the identity of an object."""
    return Key(one["kind"], one["metadata"]["name"], one["metadata"].get("namespace", ""))


def by_key(objects: Iterable[Object]) -> dict[Key, Object]:
    """Index objects by their identity."""
    return {key(one): one for one in objects}


def send(kubectl: Kubectl, objects: Iterable[Object], *command: str) -> list[Object]:
    """Run a kubectl command on these objects, and return the objects that it prints. Raises KubectlError."""
    if not (items := list(objects)):
        return []
    stdin = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    output = kubectl.run(*command, "--filename=-", "--output=json", stdin=stdin, timeout_s=TIMEOUT_S)
    found: list[Object] = []
    # `kubectl create` prints one JSON document per object, and other commands print one List.
    while output := output.lstrip():
        one, end = json.JSONDecoder().raw_decode(output)
        found += one["items"] if one["kind"] == "List" else [one]
        output = output[end:]
    return found


def live(kubectl: Kubectl, objects: Iterable[Object]) -> dict[Key, Object]:
    """Return the current state of those objects that exist. Raises KubectlError."""
    return by_key(send(kubectl, objects, "get", "--ignore-not-found", "--show-managed-fields"))
