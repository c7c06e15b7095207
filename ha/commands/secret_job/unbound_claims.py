"""Delete volume claims that never got a volume and no longer match their StatefulSet, so that it creates them again.

Claims outlive `kubectl delete -f` and cannot be changed, so a wrong storage class or size would block every later
start.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any

Object = Mapping[str, Any]
Call = Callable[..., tuple[int, dict[str, Any]]]
"""Sends a method, a path and an optional body to the API server, and returns the status and the response."""
HAS_SOURCE = ("volumeName", "selector", "dataSource", "dataSourceRef")
"""The fields with which a claim refers to a volume or to data."""
APPLY_S = 10
"""How long to wait for the StatefulSet, which `kubectl apply` creates after the Job."""


def is_unbound(claim: Object) -> bool:
    """Return whether a claim never had a volume, and asks for an empty one."""
    return claim["status"].get("phase") == "Pending" and not any(map(claim["spec"].get, HAS_SOURCE))


def is_outdated(claim: Object, stateful_set: Object, wanted: Object) -> bool:
    """Return whether a StatefulSet of ours created the claim with another class or size than the spec `wanted`."""
    labels = claim["metadata"].get("labels") or {}
    is_ours = stateful_set["spec"]["selector"]["matchLabels"].items() <= labels.items()
    return is_ours and _class_and_size(claim["spec"]) != _class_and_size(wanted)


def _class_and_size(spec: Object) -> tuple[str | None, str]:
    return spec.get("storageClassName"), spec["resources"]["requests"]["storage"]


def replace(call: Call, namespace: str, claims: Mapping[str, str]) -> Iterator[str]:
    """Delete the outdated ones among `claims`, which maps each to its pod. Yield lines to print. Raises OSError."""
    core = f"/api/v1/namespaces/{namespace}"
    for name, pod_name in claims.items():
        path = f"{core}/persistentvolumeclaims/{name}"
        status, claim = call("GET", path)
        if status != 200 or not is_unbound(claim):
            continue
        stateful_set = _stateful_set(call, namespace, pod_name.rpartition("-")[0])
        wanted = stateful_set and _new_claim(call, core, stateful_set)
        if not stateful_set or not wanted or not is_outdated(claim, stateful_set, wanted):
            continue
        # The precondition fails if the claim has changed since it was read, as it does when it is bound.
        version = {"resourceVersion": claim["metadata"]["resourceVersion"]}
        status, response = call("DELETE", path, {"preconditions": version})
        if status not in (200, 202):
            yield f"claim {namespace}/{name}: kept, the API server returned {status}: {response.get('message')}"
            continue
        yield f"claim {namespace}/{name}: deleted, because it never had a volume and its class or size is outdated"
        # The StatefulSet controller does not watch claims. It creates a missing one together with the pod.
        status, pod = call("GET", f"{core}/pods/{pod_name}")
        if status == 200 and not pod["spec"].get("nodeName"):
            call("DELETE", f"{core}/pods/{pod_name}", {"preconditions": {"uid": pod["metadata"]["uid"]}})


def _stateful_set(call: Call, namespace: str, name: str) -> Object | None:
    for _ in range(APPLY_S):
        status, found = call("GET", f"/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}")
        if status != 404:
            return found if status == 200 else None
        time.sleep(1)
    return None


def _new_claim(call: Call, core: str, stateful_set: Object) -> Object | None:
    """Return the spec that a new claim of the StatefulSet would have, or None if that is unknown."""
    spec: Object = stateful_set["spec"]["volumeClaimTemplates"][0]["spec"]
    if spec.get("storageClassName"):
        return spec
    # A dry run reveals the default class without the cluster-wide permission to list storage classes.
    trial = {"metadata": {"generateName": "dry-run-"}, "spec": spec}
    status, claim = call("POST", f"{core}/persistentvolumeclaims?dryRun=All", trial)
    return claim["spec"] if status == 201 else None
