"""Pure logic for changing the PostgreSQL volumes: quantities, claims, and the steps that replace a StatefulSet."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from kube_flask.synth.settings.quantity import memory_bytes

__all__ = [
    "MANAGER",
    "Claim",
    "ReplaceStep",
    "Template",
    "claim_of",
    "next_step",
    "number",
    "original_managed_fields",
    "resize_error",
    "size_change_error",
    "size_error",
    "size_of",
    "template_of",
    "with_template",
]

Object = dict[str, Any]
ReplaceStep = Literal["save", "delete", "create", "restore-managers", "clean-up"]

SETTING = re.compile(r"(?=[0.]*[1-9])[0-9]+(\.[0-9]+)?([kMGTP]|[KMGTP]i)")
"""The format of the setting `storage.size`, except that a unit is required: a size in bytes is surely a typo."""
MANAGER = "kube-flask-grow"
"""The field manager that `grow` uses in `managedFields`."""
CONFIGURED_SIZE = "kube-flask/configured-size"
"""A StatefulSet's annotation with `storage.size`, while `grow --class` has given its claim template a larger size."""
SERVER_FIELDS = ("uid", "resourceVersion", "generation", "creationTimestamp", "managedFields", "selfLink")
"""Metadata fields that the API server sets."""


def number(quantity: str) -> int:
    """Return the bytes in a Kubernetes quantity. Raises ValueError."""
    return memory_bytes(quantity)


@dataclass(frozen=True)
class Claim:
    """One PersistentVolumeClaim."""

    name: str
    asked: str
    """The requested size."""
    capacity: str
    """The actual size; empty while the claim is unbound."""
    storage_class: str
    reports: tuple[str, ...] = ()
    """Resize conditions and statuses reported by the storage driver and the kubelet."""

    def has(self, size: str) -> bool:
        """Return whether the volume's capacity is at least `size`."""
        return bool(self.capacity) and number(self.capacity) >= number(size)


def claim_of(item: Mapping[str, Any]) -> Claim:
    """Parse a PersistentVolumeClaim object."""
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
    """Return the size in a StatefulSet's volume claim template."""
    [template] = stateful_set["spec"]["volumeClaimTemplates"]
    return str(template["spec"]["resources"]["requests"]["storage"])


@dataclass(frozen=True)
class Template:
    """What `grow` changes in a StatefulSet's volume claim template."""

    size: str
    storage_class: str = ""
    """If empty, the class is left as it is."""
    configured_size: str = ""
    """The size to which the template must return later; empty if it keeps `size`."""

    def matches(self, stateful_set: Mapping[str, Any]) -> bool:
        """Return whether the StatefulSet has this template."""
        found = template_of(stateful_set)
        return (
            number(found.size) == number(self.size)
            and self.storage_class in ("", found.storage_class)
            and self.configured_size == found.configured_size
        )


def template_of(stateful_set: Mapping[str, Any]) -> Template:
    """Return a StatefulSet's volume claim template."""
    return Template(
        size_of(stateful_set),
        stateful_set["spec"]["volumeClaimTemplates"][0]["spec"].get("storageClassName") or "",
        stateful_set["metadata"].get("annotations", {}).get(CONFIGURED_SIZE, ""),
    )


def size_error(size: str) -> str | None:
    """Return an error message if `size` is not a valid value for `storage.size`, else None."""
    return None if SETTING.fullmatch(size) else f"{size!r} is not a valid size; use a value such as 20Gi"


def size_change_error(live: str, wanted: str) -> str | None:
    """Return an error message if applying the manifests would change the volume size, else None."""
    if not live or not wanted or number(live) == number(wanted):
        return None
    return (
        f"the StatefulSet has volumes of {live} but the manifests request {wanted}; "
        "kubectl apply cannot resize volumes"
    )


def resize_error(wanted: str, template: str, claims: Sequence[Claim], fixed: Sequence[str]) -> str | None:
    """Return an error message if the volumes cannot be resized to `wanted`, else None.

    `template` is the size in the StatefulSet. `fixed` lists the storage classes that do not allow expansion.
    """
    sizes = {"the StatefulSet": template} | {claim.name: claim.asked for claim in claims}
    holder, largest = max(sizes.items(), key=lambda one: number(one[1]))
    if number(wanted) < number(largest):
        return f"{holder} already has {largest}, and volumes cannot shrink; choose at least that size"
    rigid = sorted({claim.storage_class for claim in claims if claim.storage_class in fixed})
    if rigid and any(number(claim.asked) < number(wanted) for claim in claims):
        return (
            f"the storage class {rigid[0]} does not expand volumes (allowVolumeExpansion is not true), "
            "so nothing was changed"
        )
    return None


def with_template(stateful_set: Mapping[str, Any], template: Template) -> Object:
    """Return a copy of the StatefulSet with a new claim template, ready for `kubectl create`."""
    copy: Object = json.loads(json.dumps(stateful_set))
    copy.pop("status", None)
    for name in SERVER_FIELDS:
        copy["metadata"].pop(name, None)
    spec = copy["spec"]["volumeClaimTemplates"][0]["spec"]
    spec["resources"]["requests"]["storage"] = template.size
    if template.storage_class:
        spec["storageClassName"] = template.storage_class
    copy["metadata"].get("annotations", {}).pop(CONFIGURED_SIZE, None)
    if template.configured_size:
        copy["metadata"].setdefault("annotations", {})[CONFIGURED_SIZE] = template.configured_size
    return copy


def next_step(
    live: Mapping[str, Any] | None, saved: Mapping[str, Any] | None, template: Template
) -> ReplaceStep | None:
    """Return the next step in replacing the StatefulSet with one of this claim template, or None when finished.

    `live` is the current StatefulSet, and `saved` is the copy that `kube-flask grow` keeps in a ConfigMap meanwhile.
    The result depends only on these, so the replacement resumes after an interruption or a concurrent apply.

    Raises:
        LookupError: neither `live` nor `saved` exists, or another client is deleting the StatefulSet.

    """
    if live is None:
        if saved is None:
            raise LookupError("the StatefulSet has been deleted")
        return "create"
    meta = live["metadata"]
    saved_meta = saved["metadata"] if saved else {}
    same = saved_meta.get("uid") == meta["uid"]
    if "deletionTimestamp" in meta:
        if not same:
            raise LookupError(f"another client is deleting the StatefulSet {meta['name']}")
        return "delete"
    if saved and not same and any(one.get("manager") == MANAGER for one in meta.get("managedFields") or ()):
        return "restore-managers"
    if not template.matches(live):
        return "delete" if same and saved_meta["generation"] == meta["generation"] else "save"
    return "clean-up" if saved else None


def original_managed_fields(stateful_set: Mapping[str, Any]) -> list[Object]:
    """Return the old StatefulSet's `managedFields`, to be set on its replacement.

    The creator of an object owns all its fields, so the next `kubectl apply --server-side` would otherwise conflict.
    """
    entries = stateful_set["metadata"].get("managedFields") or ()
    entries = [one for one in entries if not one.get("subresource") and one.get("manager") != MANAGER]
    # `[{}]` clears managedFields. The API server ignores an empty list, as if the client did not know the field.
    return entries or [{}]
