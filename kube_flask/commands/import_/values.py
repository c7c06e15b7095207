"""Helm values: merging them, and reading them by dotted key."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

__all__ = ["at", "child", "is_on", "items", "leaves", "mapping", "merged", "nested", "parents", "text"]

STEP = re.compile(r'"[^"]*"|[^.]+')


def child(key: str, name: object) -> str:
    """Return the dotted key of an entry. A name with a dot, such as an annotation's, is quoted."""
    step = f'"{name}"' if "." in str(name) else str(name)
    return f"{key}.{step}" if key else step


def parents(key: str) -> list[str]:
    """Return the key, followed by the keys of the maps around it."""
    return [key[: one.end()] for one in STEP.finditer(key)][::-1]


def at(tree: Any, key: str) -> Any:
    """Return the value at a dotted key, or None."""
    for step in STEP.findall(key):
        tree = mapping(tree).get(step.strip('"'))
    return tree


def nested(key: str, value: Any) -> Any:
    """Return the values that set only this dotted key."""
    for step in reversed(STEP.findall(key)):
        value = {step.strip('"'): value}
    return value


def mapping(value: Any) -> Mapping[Any, Any]:
    """Return the value if it is a map, and otherwise an empty one."""
    return value if isinstance(value, Mapping) else {}


def items(value: Any) -> list[Any]:
    """Return the value if it is a list, and otherwise an empty one."""
    return value if isinstance(value, list) else []


def text(value: Any) -> str:
    """Return a scalar as the user wrote it, so that the tag 16.10 keeps its zero. Anything else is empty."""
    if value is None or isinstance(value, Mapping | list):
        return ""
    return str(value).lower() if isinstance(value, bool) else str(getattr(value, "typed", value))


def is_on(value: Any) -> bool:
    """Return whether a switch is on. Parameters and environment variables give it as text."""
    return text(value).lower() in ("true", "yes", "on", "1")


def merged(*layers: Mapping[Any, Any]) -> dict[Any, Any]:
    """Merge values as Helm does: maps merge, and anything else in a later layer replaces the earlier value."""
    found: dict[Any, Any] = {}
    for layer in layers:
        for name, value in layer.items():
            found[name] = merged(mapping(found.get(name)), value) if isinstance(value, Mapping) else value
    return found


def leaves(tree: Mapping[Any, Any], key: str = "") -> Iterator[tuple[str, Any]]:
    """Yield every dotted key with its value. A list and an empty map are values."""
    for name, value in tree.items():
        if mapping(value):
            yield from leaves(value, child(key, name))
        else:
            yield child(key, name), value
