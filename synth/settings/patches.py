"""The setting `patches`: its type, and how a patch is merged into a generated object."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from typing import Annotated, Any

from pydantic import AfterValidator, BeforeValidator

from kube_flask.synth.settings.value_types import SettingsError, Text, require

__all__ = ["ALL", "DELETE", "Patches", "entries", "merge", "merge_key", "pod_patch", "value_at"]

ALL = "*"
"""The key of the patch that adds labels and annotations to every object."""
DELETE = "$patch"
"""`$patch: delete` removes a list entry, as in kubectl's strategic merge patches."""
KEY = re.compile(r"\*|[A-Z][A-Za-z]*/[a-z0-9]([-a-z0-9.]*[a-z0-9])?")
MERGE_KEYS = {
    **dict.fromkeys(("containers", "initContainers", "env", "volumes", "imagePullSecrets"), "name"),
    **dict.fromkeys(("resourceClaims", "schedulingGates", "secrets", "sysctls", "options", "groups"), "name"),
    "volumeMounts": "mountPath",
    "volumeDevices": "devicePath",
    "hostAliases": "ip",
    "topologySpreadConstraints": "topologyKey",
    "ownerReferences": "uid",
    "podMetricsEndpoints": "port",
}
"""The field that identifies an entry, by the name of the list."""


def _plain(value: Any, path: str = "") -> Any:
    """Return a copy that consists of JSON's types. YAML also has dates, and keys that are not strings."""
    if isinstance(value, Mapping):
        for key in value:
            require(isinstance(key, str), f"{path}.{key}", "is a key that is not text; put it in quotes")
        return {key: _plain(one, f"{path}.{key}") for key, one in value.items()}
    if isinstance(value, list | tuple):
        require(None not in value, path, "has an empty entry; remove it")
        return [_plain(one, f"{path}.{index}") for index, one in enumerate(value)]
    if value is None or isinstance(value, bool | str):
        return value
    if isinstance(value, int):
        return int(value)
    if isinstance(value, float) and math.isfinite(value):
        return float(value)
    raise SettingsError(path, f"is {value}, which YAML does not read as text; put it in quotes")


def _patch(value: Any) -> Any:
    if not isinstance(value, Mapping):
        raise ValueError(
            "is not a map; write a part of the object, such as {metadata: {labels: {team: shop}}}"
        )
    try:
        return _plain(value)
    except SettingsError as error:
        raise SettingsError(error.setting.lstrip("."), str(error)) from None


def _patchable(key: str) -> str:
    if key.startswith("Job/"):
        raise ValueError(
            "is a Job, which cannot be patched because its name is a hash of its spec; "
            'use the `pods` settings, or "*" for labels'
        )
    if key.startswith("Secret/"):
        raise ValueError(
            "is a Secret, which is not in the manifests because it is created in the cluster; for other metadata, "
            f"create {key.partition('/')[2]} yourself, and for copies use roles.NAME.namespaces (docs/how-to/roles.md)"
        )
    return key


Key = Annotated[str, Text(KEY, 'Kind/name, such as Deployment/pgpool, or "*"'), AfterValidator(_patchable)]
Patches = dict[Key, Annotated[dict[str, Any], BeforeValidator(_patch)]]
"""Partial objects by `Kind/name`. The names are those without the prefix `name`."""


def value_at(value: Any, *steps: str) -> Any:
    """Return the value at a path of keys, or None if a step is missing or not a map."""
    for step in steps:
        value = value.get(step) if isinstance(value, Mapping) else None
    return value


def entries(value: Any, name: str) -> list[Mapping[str, Any]]:
    """Return the maps in the list `value[name]`, whatever types an unchecked patch has."""
    found = value_at(value, name)
    return [one for one in found if isinstance(one, Mapping)] if isinstance(found, list) else []


def pod_patch(patch: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the part of a workload's patch that changes the spec of its pods."""
    pod = value_at(value_at(patch, "spec", "jobTemplate") or patch, "spec", "template", "spec")
    return pod if isinstance(pod, Mapping) else {}


def merge_key(path: str, entries: list[Any]) -> str:
    """Return the field by which the entries of a list merge, or an empty string if a patch replaces the list."""
    field = path.rpartition(".")[2]
    if field == "ports":
        return "containerPort" if any("containerPort" in one for one in entries) else "port"
    if field == "rules" and any("alert" in one for one in entries):
        return "alert"
    return MERGE_KEYS.get(field, "")


def merge(base: Any, patch: Any, path: str) -> Any:
    """Return `base` with the patch applied, and change neither. `path` names the place in error messages.

    Maps merge, and null deletes a key. Lists with a merge key merge by it. Everything else is replaced.
    """
    if isinstance(patch, Mapping):
        require(DELETE not in patch, f"{path}.{DELETE}", "can only delete a generated list entry; use null")
        merged = dict(base) if isinstance(base, Mapping) else {}
        for name, value in patch.items():
            if value is None:
                merged.pop(name, None)
            else:
                merged[name] = merge(merged.get(name), value, f"{path}.{name}")
        return merged
    if not isinstance(patch, list):
        return patch
    if isinstance(base, list) and (key := merge_key(path, base)):
        return _merge_entries(base, patch, key, path)
    return [merge(None, one, f"{path}[{index}]") for index, one in enumerate(patch)]


def _merge_entries(base: list[Any], patch: list[Any], key: str, path: str) -> list[Any]:
    """Append new entries, so that the main container stays first and a new variable can use `$(EXISTING)`."""
    merged, seen = list(base), []
    for entry in patch:
        has_key = isinstance(entry, Mapping) and entry.get(key) is not None
        require(has_key, path, f"has an entry without `{key}`, by which this list merges; add it")
        place = f"{path}[{entry[key]}]"
        require(entry[key] not in seen, place, "is given twice; keep one")
        seen.append(entry[key])
        index = next((at for at, one in enumerate(merged) if one.get(key) == entry[key]), None)
        if DELETE in entry:
            require(entry[DELETE] == "delete", f"{place}.{DELETE}", "supports only the value delete")
            if index is None:
                names = ", ".join(str(one.get(key)) for one in base)
                raise SettingsError(place, f"cannot be deleted because it does not exist; there are {names}")
            del merged[index]
        elif index is None:
            merged.append(merge(None, entry, place))
        else:
            merged[index] = merge(merged[index], entry, place)
    return merged
