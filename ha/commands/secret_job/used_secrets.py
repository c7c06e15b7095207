"""Record on the volume claims which Secrets their data is used with, so that a deleted one is not generated again.

A new passphrase cannot decrypt the backups, and new internal passwords lock out the running pods. The record lasts as
long as the data, so a reinstall without the volumes starts afresh.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any

Call = Callable[..., tuple[int, dict[str, Any]]]
"""Sends a method, a path and an optional body to the API server, and returns the status and the response."""
ANNOTATION = "kube-flask/secrets"
CLAIMS = "persistentvolumeclaims"
APPLY_S = 20
"""How long to wait for the first claim, whose StatefulSet `kubectl apply` creates after the Job."""
REFUSED = (400, 403, 422)
"""The statuses with which a cluster's own admission rules deny a change to a claim. Retrying would not help."""


def refusals(call: Call, namespace: str, claims: Collection[str]) -> dict[str, str]:
    """Return, by Secret, why it must not be generated. Raises SystemExit and OSError."""
    recover = "restore it as `kube-flask status` says"
    found = _existing(call, namespace, claims)
    marked = " ".join(name for name, claim in found.items() if _recorded(claim))
    return {
        secret: f"the data on {name} was used with it; {recover}. If its values are lost, allow new ones with "
        f"`kubectl -n {namespace} annotate pvc {marked} {ANNOTATION}-`"
        for name, claim in found.items()
        for secret in _recorded(claim)
    }


def record(
    call: Call, namespace: str, claims: Collection[str], secrets: Collection[str], passphrase: str
) -> Iterator[str]:
    """Write the Secrets' names to the claims, and yield lines to print. Raises SystemExit and OSError."""
    for _ in range(APPLY_S):
        if any(map(_has_data, found := _existing(call, namespace, claims))):
            break
        time.sleep(1)
    else:
        yield "no volume claim exists yet, so a later Job would generate a deleted Secret again"
    for name, claim in found.items():
        # Backups outlast the setting that enables them, and their volume depends on no other Secret.
        wanted = {passphrase} & {*secrets, *_recorded(claim)} | set(secrets if _has_data(name) else ())
        if wanted != _recorded(claim):
            change = {"metadata": {"annotations": {ANNOTATION: ",".join(sorted(wanted))}}}
            status, response = call("PATCH", f"/api/v1/namespaces/{namespace}/{CLAIMS}/{name}", change)
            why = f"claim {namespace}/{name}: the API server returned {status}: {response.get('message')}"
            if status in REFUSED:
                yield f"{why}; a later Job may generate a deleted Secret again"
            elif status not in (200, 404):
                raise SystemExit(why)


def _has_data(claim: str) -> bool:
    return claim.startswith("data-")


def _recorded(claim: Mapping[str, Any]) -> set[str]:
    return set(filter(None, (claim["metadata"].get("annotations") or {}).get(ANNOTATION, "").split(",")))


def _existing(call: Call, namespace: str, names: Collection[str]) -> dict[str, dict[str, Any]]:
    found = {name: _get(call, f"/api/v1/namespaces/{namespace}/{CLAIMS}/{name}") for name in names}
    return {name: one for name, one in found.items() if one and "deletionTimestamp" not in one["metadata"]}


def _get(call: Call, path: str) -> dict[str, Any]:
    """Return the object, or nothing if it does not exist. Any other failure must not pass for an absent record."""
    status, response = call("GET", path)
    if status not in (200, 404):
        raise SystemExit(f"GET {path}: the API server returned {status}: {response.get('message')}")
    return response if status == 200 else {}
