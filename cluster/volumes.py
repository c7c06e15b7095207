"""The volumes of the PostgreSQL instances as Kubernetes describes them, and what may be done with them."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Literal

__all__ = [
    "MANAGER",
    "Claim",
    "Due",
    "claim_of",
    "due",
    "misspelt",
    "number",
    "owners",
    "refusal",
    "renewed",
    "size_of",
]

Object = dict[str, Any]
Due = Literal["save", "remove", "create", "own", "forget"]

UNITS = {"n": Decimal(10) ** -9, "u": Decimal(10) ** -6, "m": Decimal(10) ** -3, "": Decimal(1)}
UNITS |= {unit: Decimal(1000) ** power for power, unit in enumerate("kMGTPE", 1)}
UNITS |= {f"{unit}i": Decimal(1024) ** power for power, unit in enumerate("KMGTPE", 1)}
QUANTITY = re.compile(r"(\d+\.?\d*|\.\d+)(?:([eE][+-]?\d+)|(" + "|".join(UNITS) + "))")
SETTING = re.compile(r"[1-9][0-9]*([kMGT]|[KMGT]i)")
"""What `storage.size` takes (synth/settings/quantity.py), a bare number left out: bytes are never meant."""
MANAGER = "kube-flask-grow"
"""Who has written what, in `managedFields`."""
WRITTEN = ("uid", "resourceVersion", "generation", "creationTimestamp", "managedFields", "selfLink")
"""What the API server writes itself."""


def number(quantity: str) -> Decimal:
    """Return the bytes in a quantity as the API server writes it. Raises ValueError."""
    found = QUANTITY.fullmatch(quantity)
    if not found:
        raise ValueError(f"{quantity!r} is no quantity")
    return Decimal(found[1] + found[2]) if found[2] else Decimal(found[1]) * UNITS[found[3]]


@dataclass(frozen=True)
class Claim:
    """One PersistentVolumeClaim."""

    name: str
    asked: str
    """The size that it asks for."""
    capacity: str
    """The size that it has; empty while it has no volume."""
    storage_class: str
    reports: tuple[str, ...] = ()
    """What the storage driver and the kubelet say of a resize."""

    def has(self, size: str) -> bool:
        """Tell whether the volume is as large as that."""
        return bool(self.capacity) and number(self.capacity) >= number(size)


def claim_of(item: Mapping[str, Any]) -> Claim:
    """Return a claim from its JSON."""
    spec, status = item["spec"], item.get("status", {})
    reports = [
        f"{one['type']}: {one['message']}" if one.get("message") else one["type"]
        for one in status.get("conditions") or ()
        if one.get("status") == "True"
    ]
    reports += [str(state) for state in (status.get("allocatedResourceStatuses") or {}).values()]
    return Claim(
        name=item["metadata"]["name"],
        asked=spec["resources"]["requests"]["storage"],
        capacity=(status.get("capacity") or {}).get("storage", ""),
        storage_class=spec.get("storageClassName") or "",
        reports=tuple(reports),
    )


def size_of(stateful_set: Mapping[str, Any]) -> str:
    """Return the size that a StatefulSet gives to new volumes."""
    [template] = stateful_set["spec"]["volumeClaimTemplates"]
    return str(template["spec"]["resources"]["requests"]["storage"])


def misspelt(size: str) -> str | None:
    """Return what is wrong with a size that the settings would not take either, None when nothing is."""
    return None if SETTING.fullmatch(size) else f"{size!r} is no size; write one such as 20Gi"


def refusal(wanted: str, template: str, claims: Sequence[Claim], fixed: Sequence[str]) -> str | None:
    """Return why the volumes cannot get this size, None when they can.

    `fixed` are the storage classes that do not expand volumes.
    """
    sizes = {"the StatefulSet": template} | {claim.name: claim.asked for claim in claims}
    holder, largest = max(sizes.items(), key=lambda one: number(one[1]))
    if number(wanted) < number(largest):
        return f"{holder} has {largest} already, and volumes never shrink; choose that or more"
    rigid = sorted({claim.storage_class for claim in claims if claim.storage_class in fixed})
    if rigid and any(number(claim.asked) < number(wanted) for claim in claims):
        return (
            f"the storage class {rigid[0]} does not expand volumes (allowVolumeExpansion is not true), "
            "so nothing was changed"
        )
    return None


def renewed(stateful_set: Mapping[str, Any], size: str) -> Object:
    """Return the StatefulSet to create in the place of this one: the same but for the size of its volumes."""
    copy: Object = json.loads(json.dumps(stateful_set))
    copy.pop("status", None)
    for name in WRITTEN:
        copy["metadata"].pop(name, None)
    copy["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] = size
    return copy


def due(live: Mapping[str, Any] | None, saved: Mapping[str, Any] | None, size: str) -> Due | None:
    """Return the next thing to do until the StatefulSet gives new volumes this size, None when all is done.

    Whatever was interrupted, and whoever applied other manifests meanwhile, what is there decides. Raises LookupError
    when there is nothing to go on with.
    """
    if live is None:
        if saved is None:
            raise LookupError("there is no StatefulSet postgres")
        return "create"
    meta = live["metadata"]
    kept = saved["metadata"] if saved else {}
    same = kept.get("uid") == meta["uid"]
    if "deletionTimestamp" in meta:
        if not same:
            raise LookupError("somebody is deleting the StatefulSet postgres")
        return "remove"
    if saved and not same and any(one.get("manager") == MANAGER for one in meta.get("managedFields") or ()):
        return "own"
    if number(size_of(live)) != number(size):
        return "remove" if same and kept["generation"] == meta["generation"] else "save"
    return "forget" if saved else None


def owners(stateful_set: Mapping[str, Any]) -> list[Object]:
    """Return who has written which of its fields, for the one that took its place.

    Whoever creates an object owns all of it, and the next `kubectl apply --server-side` would be refused for that.
    """
    entries = stateful_set["metadata"].get("managedFields") or ()
    kept = [one for one in entries if not one.get("subresource") and one.get("manager") != MANAGER]
    # One that is empty means none; an empty list would be taken for a client that knows no such field.
    return kept or [{}]
