"""Accept other spellings of a value where its type leaves one meaning, such as `HARD`, `'3'` and `'true'`."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import is_dataclass
from typing import Any, Literal, cast, get_args, get_origin

import yaml

from kube_flask.synth.settings.dotted_names import settings_of

__all__ = ["canonical", "canonical_choice"]

WHOLE_NUMBER = re.compile(r"([-+]?(?:0|[1-9][0-9]{0,17}))(?:\.0)?")
"""A leading zero may mean an octal number, and 3.000 three thousand."""


def canonical(value: Any, kind: Any) -> Any:
    """Return the value as the type `kind` wants it. Any other value is returned unchanged, for validation to refuse."""
    if get_origin(kind) is Literal:
        return canonical_choice(value, get_args(kind))
    if kind in (int, int | None) and isinstance(value, str | float):
        match = WHOLE_NUMBER.fullmatch(getattr(value, "typed", str(value)).strip())
        return int(match[1]) if match else value
    if kind is bool and isinstance(value, str):
        return yaml.SafeLoader.bool_values.get(value.strip().lower(), value)
    if get_origin(kind) is tuple and isinstance(value, list):
        return [canonical(item, get_args(kind)[0]) for item in value]
    if is_dataclass(kind) and isinstance(value, dict):
        fields = settings_of(cast(Any, kind))
        return {name: canonical(item, fields.get(name)) for name, item in value.items()}
    return value


def canonical_choice(value: Any, choices: Iterable[Any]) -> Any:
    """Return the choice that a text names in any case, or else the value."""
    if not isinstance(value, str):
        return value
    return {str(choice).lower(): choice for choice in choices}.get(value.strip().lower(), value)
