"""Look up the type of a setting by its dotted name, such as `postgres.resources.memory`."""

from __future__ import annotations

import typing
from collections.abc import Iterator, Mapping
from dataclasses import is_dataclass
from functools import cache
from typing import Any

from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.hints import why_unknown
from kube_flask.synth.settings.sources import UsageError
from kube_flask.synth.settings.value_types import MEANING

__all__ = ["is_map_or_entry", "is_mapping", "is_opaque", "meaning", "path_of", "settings_of", "type_of"]


def is_mapping(kind: Any) -> bool:
    """Return whether this type is a map with user-defined keys."""
    return typing.get_origin(kind) is dict


def _split_map_name(name: str) -> tuple[str, str, Any] | None:
    """Split a name inside a user-defined map into (the map's name, the rest, the map's value type), else None."""
    for group, kind in _maps().items():
        if name.startswith(f"{group}."):
            return group, name.removeprefix(f"{group}."), kind
    return None


@cache
def _maps() -> Mapping[str, Any]:
    """Return the value type of each user-defined map, by the map's name."""
    return {
        name: typing.get_args(kind)[1] for name, kind in settings_of(Settings).items() if is_mapping(kind)
    }


def is_opaque(name: str) -> bool:
    """Return whether the name is a map's entry whose value is a free-form fragment, such as one of `patches`."""
    found = _split_map_name(name)
    return found is not None and is_mapping(found[2])


def is_map_or_entry(name: str) -> bool:
    """Return whether the name is a user-defined map, or a group that is an entry of one (`databases.shop`)."""
    found = _split_map_name(name)
    if found is None:
        return is_mapping(settings_of(Settings).get(name))
    return is_dataclass(found[2]) and "." not in found[1]


def path_of(name: str) -> list[str]:
    """Split a dotted name into its path in the tree. User-defined keys, such as parameters, may contain dots."""
    if (found := _split_map_name(name)) is None:
        return name.split(".")
    group, rest, kind = found
    return [*group.split("."), *(rest.split(".") if is_dataclass(kind) else [rest])]


def type_of(name: str, source: str) -> Any:
    """Return the type of a setting or group by its dotted name. Raises UsageError for an unknown name."""
    known = settings_of(Settings)
    if name in known:
        return known[name]
    if found := _split_map_name(name):
        group, rest, kind = found
        entry = rest.split(".")[0]
        if entry == rest or not is_dataclass(kind):
            return kind
        known = {f"{group}.{entry}.{one}": of for one, of in settings_of(typing.cast(Any, kind)).items()}
        if name in known:
            return known[name]
        if is_mapping(inner := known.get(name.rpartition(".")[0])):
            return typing.get_args(inner)[1]
    raise UsageError(f"{source}: {name} {why_unknown(name, list(known))}")


@cache
def settings_of(kind: Any) -> Mapping[str, Any]:
    """Return the type of every setting and group of settings, by dotted name."""

    def walk(kind: Any, prefix: str) -> Iterator[tuple[str, Any]]:
        aliases = {name: field.alias for name, field in kind.__pydantic_fields__.items()}
        for field, of in typing.get_type_hints(kind).items():
            name = aliases.get(field) or field
            if typing.get_origin(of) is not typing.ClassVar:
                yield prefix + name, of
                if is_dataclass(of):
                    yield from walk(of, f"{prefix}{name}.")

    return dict(walk(kind, ""))


def meaning(kind: Any) -> str:
    """Describe the values of a type in words, for an error message."""
    kind = int if kind == int | None else kind
    choices = typing.get_args(kind) if typing.get_origin(kind) is typing.Literal else ()
    return " or ".join(map(str, choices)) if choices else MEANING[(typing.get_origin(kind) or kind).__name__]
