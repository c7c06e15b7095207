"""The Kubernetes API as the classes of cdk8s-plus describe it: check fields and types, and convert JSON for them."""

from __future__ import annotations

import difflib
import re
import typing
from collections.abc import Mapping
from datetime import datetime
from functools import cache
from typing import Any

import jsii
from cdk8s_plus_33 import k8s

from kube_flask.synth.settings.patches import DELETE
from kube_flask.synth.settings.value_types import SettingsError, require

__all__ = ["as_props", "check_fields", "check_required"]

JSON_NAME = re.compile(r":schema: \S+#(\S+)")
"""Only a property's docstring has the exact name of its field: `host_ipc` is `hostIPC`."""
Fields = Mapping[str, tuple[Any, bool]]
"""The type of each field, and whether the field is required."""
SCALARS: dict[Any, tuple[tuple[type, ...], str]] = {
    datetime: ((), "Kubernetes sets this time, so remove it"),
    bool: ((bool,), "write true or false"),
    **dict.fromkeys((int, jsii.Number), ((int,), "write a whole number")),
    k8s.IntOrString: ((int, str), "write a whole number or a name"),
    k8s.Quantity: ((int, float, str), "write a quantity such as 250m or 512Mi"),
}
"""The accepted Python types and their description. All other scalars are strings."""


def check_fields(kind: str, patch: Mapping[str, Any], path: str) -> None:
    """Raise SettingsError for an unknown field or a wrong type. A custom resource's spec is not checked."""
    _check_object(patch, _top_fields(kind), path)


def check_required(doc: Mapping[str, Any], path: str) -> None:
    """Raise SettingsError if a patched object lacks a required field."""
    _check_required(doc, _top_fields(doc["kind"]), path)


def as_props(kind: str, parts: Mapping[str, Any]) -> dict[str, Any]:
    """Convert parts of an object into the form that a JSON patch of a typed object such as KubeDeployment needs.

    Such an object serializes itself after the patch. It would drop `hostIPC`, which it calls `hostIpc`, and every
    quantity or port that is not wrapped as `{value: ...}`.
    """
    converted: dict[str, Any] = _as_props(parts, getattr(k8s, f"Kube{kind}Props"))
    return converted


def _as_props(value: Any, kind: Any) -> Any:
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if origin is list:
        return [_as_props(one, arguments[0]) for one in value]
    if origin is Mapping:
        return {name: _as_props(one, arguments[1]) for name, one in value.items()}
    if _is_struct(kind):
        names = {name.lower(): name for name in kind.__jsii_name_mapping__.values()}
        return {names[name.lower()]: _as_props(one, _fields(kind)[name][0]) for name, one in value.items()}
    return {"value": value} if kind in (k8s.IntOrString, k8s.Quantity) else value


def _top_fields(kind: str) -> Fields:
    props = getattr(k8s, f"Kube{kind}Props", None)
    fields = _fields(props) if props else {"metadata": (k8s.ObjectMeta, False), "spec": (Any, False)}
    return {"apiVersion": (str, False), "kind": (str, False), **fields}


def _check_required(value: Mapping[str, Any], fields: Fields, path: str) -> None:
    for name, (kind, is_required) in fields.items():
        require(name in value or not is_required, f"{path}.{name}", "is required by Kubernetes; add it")
        if name not in value:
            continue
        if _is_struct(kind):
            _check_required(value[name], _fields(kind), f"{path}.{name}")
        elif isinstance(value[name], list) and any(map(_is_struct, typing.get_args(kind))):
            entry = typing.get_args(kind)[0]
            for index, one in enumerate(value[name]):
                _check_required(one, _fields(entry), f"{path}.{name}[{one.get('name', index)}]")


def _is_struct(kind: Any) -> bool:
    return hasattr(kind, "__jsii_name_mapping__")


@cache
def _fields(struct: Any) -> Fields:
    found = {}
    for member in vars(struct).values():
        if isinstance(member, property) and (name := JSON_NAME.search(member.__doc__ or "")):
            kind = typing.get_type_hints(member.fget)["return"]
            is_optional = type(None) in typing.get_args(kind)
            found[name[1]] = (typing.get_args(kind)[0] if is_optional else kind, not is_optional)
    return found


def _check_object(value: Mapping[str, Any], fields: Fields, path: str) -> None:
    for name, one in value.items():
        if name == DELETE:
            continue
        if name not in fields:
            alike = difflib.get_close_matches(name, fields, 1, 0.7)
            hint = f"did you mean {alike[0]}?" if alike else f"valid fields are {', '.join(fields)}"
            raise SettingsError(f"{path}.{name}", f"is not a field in Kubernetes 1.33; {hint}")
        _check(one, fields[name][0], f"{path}.{name}")


def _check(value: Any, kind: Any, path: str) -> None:
    if value is None or kind is Any:
        return
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if origin is list:
        require(isinstance(value, list), path, "is not a list; write [one, another]")
        for index, one in enumerate(value):
            _check(one, arguments[0], f"{path}[{one.get('name', index) if isinstance(one, dict) else index}]")
    elif origin is Mapping or _is_struct(kind):
        require(isinstance(value, dict), path, "is not a map; write {name: value}")
        _check_object(value, dict.fromkeys(value, (arguments[1], False)) if origin else _fields(kind), path)
    else:
        _check_scalar(value, kind, path)


def _check_scalar(value: Any, kind: Any, path: str) -> None:
    accepted, advice = SCALARS.get(kind, ((str,), "write text, in quotes"))
    shown = str(value).lower() if isinstance(value, bool) else repr(value)
    require(type(value) in accepted, path, f"is {shown}; {advice}")
