"""Limits on the size and nesting of the settings, so that any input is read or refused quickly."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from kube_flask.synth.settings.sources import UsageError

__all__ = [
    "MAX_BYTES",
    "MAX_DEPTH",
    "MAX_NAMESPACES",
    "MAX_ROLES",
    "MAX_VALUES",
    "TOO_DEEP",
    "TOO_LARGE",
    "TOO_MANY",
    "within_limits",
]

MAX_BYTES = 1 << 20
MAX_DEPTH = 32
"""The most maps and lists inside each other. A patch with a node affinity needs 14."""
MAX_VALUES = 50_000
"""The most keys and values. A YAML alias counts as everything that it stands for."""
MAX_NAMESPACES = 100
"""The most namespaces that get copies of Secrets. Each adds objects to dist/, and requests to the primary's checks."""
MAX_ROLES = 1000
"""The most roles, including the databases' owners. They fit into the agents' ConfigMap with names of any length."""

TOO_LARGE = "is larger than 1 MiB; check that it is the right file"
TOO_DEEP = f"is nested too deeply; the limit is {MAX_DEPTH} levels"
TOO_MANY = f"has too many keys and values; the limit is {MAX_VALUES:,}, with YAML aliases expanded"
TOO_MUCH_TEXT = "has too much text; the limit is 1 MiB, with YAML aliases expanded"


def within_limits(tree: Any) -> Any:
    """Return a copy made of dicts and lists that share nothing. Raises UsageError if it exceeds a limit."""
    values = size = 0

    def copy(value: Any, depth: int) -> Any:
        nonlocal values, size
        values += 1
        if values > MAX_VALUES:
            raise UsageError(TOO_MANY)
        if isinstance(value, str):
            try:
                size += len(value.encode())
            except UnicodeEncodeError:
                raise UsageError(f"{value!r} is not valid Unicode; write it in UTF-8") from None
            if size > MAX_BYTES:
                raise UsageError(TOO_MUCH_TEXT)
        if not isinstance(value, Mapping | list | tuple):
            return value
        if depth > MAX_DEPTH:
            raise UsageError(TOO_DEEP)
        if isinstance(value, Mapping):
            return {
                copy(key, depth) if isinstance(key, str) else key: copy(one, depth + 1)
                for key, one in value.items()
            }
        return [copy(one, depth + 1) for one in value]

    return copy(tree, 1)
