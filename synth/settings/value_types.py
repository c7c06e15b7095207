"""The value types of settings: their validation, and descriptions shared by error messages and the settings page."""

from __future__ import annotations

import dataclasses
import difflib
import math
import re
from datetime import date
from functools import wraps
from typing import Annotated, Any, cast, dataclass_transform

from pydantic import BeforeValidator, ConfigDict, GetCoreSchemaHandler, Strict, ValidationError
from pydantic.dataclasses import dataclass
from pydantic_core import CoreSchema, core_schema

from kube_flask.synth.settings.quantity import QUANTITY, exact

__all__ = [
    "Annotation",
    "Cpu",
    "CpuLimit",
    "Flag",
    "IntRange",
    "LabelName",
    "Memory",
    "MemoryOrNone",
    "Number",
    "ParameterValue",
    "SettingsError",
    "Text",
    "group",
    "label",
    "name",
    "require",
]


DNS_NAME = re.compile(r"(?!.{254})[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
DNS_LABEL = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
LABEL = re.compile(
    r"((?![^/]{254})[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?"
    r"[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?"
)
MEANING = {
    **{"int": "a whole number", "bool": "true or false", "str": "text", "string": "text"},
    **{"tuple": "a list such as [one, another]", "dict": "a map of names to values"},
}
"""Descriptions of types, by their Python or pydantic name."""


CONFIG = ConfigDict(extra="forbid", use_attribute_docstrings=True, populate_by_name=True)


class SettingsError(ValueError):
    """A setting is invalid. `setting` is its dotted name, and the message says how to fix it."""

    def __init__(self, setting: str, why: str) -> None:
        super().__init__(why)
        self.setting = setting


def require(holds: bool, setting: str, why: str) -> None:
    """Raise SettingsError with the message `why` unless the condition holds."""
    if not holds:
        raise SettingsError(setting, why)


@dataclass_transform(frozen_default=True, field_specifiers=(dataclasses.field,))
def group[Kind](kind: type[Kind]) -> type[Kind]:
    """Turn a class into a frozen dataclass of settings that raises SettingsError for an invalid value.

    The docstring below each field is its description in docs/reference/settings.md.
    """
    made = dataclass(frozen=True, config=CONFIG)(kind)
    validate = made.__init__

    @wraps(validate)
    def init(self: Any, *args: Any, **values: Any) -> None:
        try:
            validate(self, *args, **values)
        except ValidationError as error:
            raise _settings_error(error) from None

    made.__init__ = init  # type: ignore[method-assign]
    return cast(type[Kind], made)


def _settings_error(failure: ValidationError) -> SettingsError:
    """Convert the first of pydantic's validation errors into a SettingsError."""
    error = failure.errors()[0]
    setting = ".".join(str(part) for part in error["loc"] if part != "[key]")
    cause = error.get("ctx", {}).get("error")
    if isinstance(cause, SettingsError):
        return SettingsError(f"{setting}.{cause.setting}".lstrip("."), str(cause))
    if cause:
        return SettingsError(setting, str(cause))
    value, wanted = error["input"], error["type"].removesuffix("_type")
    if wanted == "unexpected_keyword_argument":
        return SettingsError(setting, "is not a setting; check its spelling, or remove it")
    if value is None:
        return SettingsError(setting, "has no value; write one, or remove the line")
    if wanted == "string" and (read := _read_as(value)):
        return SettingsError(setting, f"{read}; put it in quotes")
    if wanted == "tuple" and isinstance(value, str):
        if len(value.strip().splitlines()) > 1:
            return SettingsError(setting, "is a text block; write a list with one entry for each line")
        return SettingsError(setting, f"is {value!r}; write a list: [{value.strip()}]")
    if wanted == "dict" and setting in ("databases", "roles") and isinstance(value, list):
        names = [one if isinstance(one, str) else "NAME" for one in value] or ["NAME"]
        return SettingsError(setting, f"is a list; write {{{', '.join(f'{one}: {{}}' for one in names)}}}")
    if wanted == "dict" and re.fullmatch(r"roles\.[^.]*\.access", setting):
        return SettingsError(
            setting, f"is {value!r}; name each database with its access, such as {{shop: read}}"
        )
    if wanted == "literal_error":
        read = _read_as(value) if isinstance(value, bool) else f"is {value!r}"
        return SettingsError(setting, f"{read}; {_choices(value, error['ctx']['expected'])}")
    if wanted == "dataclass":
        return SettingsError(setting, f"is {value!r}; write {MEANING['dict']}")
    if wanted in MEANING:
        return SettingsError(setting, f"is {value!r}; write {MEANING[wanted]}")
    return SettingsError(setting, f"cannot be used ({error['msg']})")


def _choices(value: Any, expected: str) -> str:
    """List the valid values from pydantic's description of them, and point out one that is close to `value`."""
    choices = [one for one in re.split(", | or ", expected.replace("'", "")) if one]
    by_lower = {one.lower(): one for one in choices}
    close = difflib.get_close_matches(str(value)[:100].lower(), by_lower, n=1, cutoff=0.7)
    return f"write {' or '.join(choices)}" + (f" (did you mean {by_lower[close[0]]}?)" if close else "")


def _read_as(value: Any) -> str:
    """Explain which type YAML gave to an unquoted value that should be a string; empty if it is not a scalar."""
    if isinstance(value, bool):
        return f"is a word that YAML reads as {str(value).lower()}"
    if isinstance(value, date):
        # The ISO form is the same as, or close to, what the user wrote.
        return f"is {value}, which YAML reads as a date"
    if isinstance(value, int | float):
        typed = getattr(value, "typed", "")
        return f"is {typed or value}, which YAML reads as {f'the number {value}' if typed else 'a number'}"
    return ""


@dataclasses.dataclass(frozen=True)
class IntRange:
    """An integer within a range. `why` explains the bounds where they are not obvious."""

    low: int
    high: int
    unit: str = ""
    why: str = ""

    def __str__(self) -> str:
        return " ".join(filter(None, (f"{self.low} to {self.high}", self.unit, self.why)))

    def __get_pydantic_core_schema__(self, source: Any, handler: GetCoreSchemaHandler) -> CoreSchema:
        """Reject values that are not integers, then those out of range."""
        schema = core_schema.no_info_after_validator_function(
            self._validate, core_schema.int_schema(strict=True)
        )
        return schema if source is int else core_schema.nullable_schema(schema)

    def _validate(self, value: int) -> int:
        if not self.low <= value <= self.high:
            raise ValueError(f"is {value}; choose {self}")
        return value


INFORMAL_SIZE = re.compile(r"([0-9]{1,30}(?:\.[0-9]{1,30})?) *([kmgtp])i?b?", re.IGNORECASE)
"""Matches informal memory sizes such as `10 GB`, to suggest the Kubernetes form."""
MIB = 1 << 20


def _number_as_text(value: Any) -> Any:
    """Accept a quantity as a number too, as manifests do."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        return value
    # YAML reads 010 as 8, and Kubernetes reads the quantity "010" as 10.
    typed = getattr(value, "typed", "")
    return typed if typed.isdigit() else str(value).removesuffix(".0")


def _quantity(value: Any) -> Any:
    """Return a quantity as text. Raises ValueError if it is zero or negative."""
    value = _number_as_text(value)
    if isinstance(value, str) and re.fullmatch(r"(-[0-9.]+|[0.]+)[a-zA-Z]{0,2}", value):
        raise ValueError(f"is {value!r}; write a quantity above zero")
    return value


def _memory(value: Any) -> Any:
    """Validate a memory quantity. One below 1 MiB is rejected, because its unit is missing or mistaken."""
    if not isinstance(value := _quantity(value), str):
        return value
    match, informal = QUANTITY.fullmatch(value), INFORMAL_SIZE.fullmatch(value)
    size = exact(value, "memory") if match else 0
    if informal and (not match or (match["unit"] == "m" and size < MIB)):
        raise ValueError(f"is {value!r}; write {informal[1]}{informal[2].upper()}i")
    if match and not match["unit"] and size < MIB:
        raise ValueError(f"is {value}; a unit is missing: write {_with_unit(float(size))}")
    if size >= 1 << 63:
        raise ValueError(f"is {value}; Kubernetes accepts only quantities below 8Ei")
    # Kubernetes warns of a fraction of a byte, as in 1.1Gi, and some storage drivers refuse it.
    return f"{math.ceil(size / MIB)}Mi" if size % 1 else value


def _with_unit(number: float) -> str:
    """Return the quantity that a number without a unit probably stands for."""
    if number < 1024:
        return f"{number:g}Gi" if number < 100 else f"{number:g}Mi or {number:g}Gi"
    return f"{number:.0f}Mi" if number % 1024 else f"{number // 1024:.0f}Gi"


def _cores(value: Any) -> Any:
    """Validate a CPU quantity, and reject one whose suffix `m` is probably missing or mistaken."""
    value = _quantity(value)
    if not isinstance(value, str) or not (match := QUANTITY.fullmatch(value)):
        return value
    if value.isdigit() and int(value) > MAX_CORES:
        cores = int(value) / 1000
        raise ValueError(f"is {value} cores; write {value}m for {cores:g}, or {value}000m if you mean them")
    if match["unit"] not in (None, "", "m", "u", "n") and exact(value, "CPU") > MAX_CORES:
        raise ValueError(
            f"is {value}, which is {math.ceil(exact(value, 'CPU'))} cores; write {match['number']}m"
        )
    return value


MAX_CORES = 99
"""A larger CPU value without a unit is assumed to be millicores with the `m` missing."""


@dataclasses.dataclass(frozen=True)
class Text:
    """A string that matches the pattern `shape`. `meaning` describes it in words."""

    shape: re.Pattern[str]
    meaning: str
    optional: bool = False
    """Whether the string may be empty."""

    def __str__(self) -> str:
        return self.meaning

    def __get_pydantic_core_schema__(self, source: Any, handler: GetCoreSchemaHandler) -> CoreSchema:
        """Reject values that are not strings, then those that do not match the pattern."""
        return core_schema.no_info_after_validator_function(
            self._validate, core_schema.str_schema(strict=True)
        )

    def _validate(self, value: str) -> str:
        if not (self.optional and not value) and not self.shape.fullmatch(value):
            raise ValueError(f"is {value!r}; write {self.meaning}")
        return value


def name(of: str, *, optional: bool = False) -> Text:
    """Return the type of a Kubernetes object name (a DNS subdomain)."""
    return Text(DNS_NAME, f"the name of {of}: lower-case letters, digits and '-'", optional)


def label(of: str) -> Text:
    """Return the type of a Kubernetes name without dots (a DNS label)."""
    return Text(DNS_LABEL, f"the name of {of}: lower-case letters, digits and '-'")


def _parameter_value(value: Any) -> Any:
    """Convert a YAML boolean, number or list to its postgresql.conf form. YAML reads `off` as false, for example."""
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, list):
        return ", ".join(str(_parameter_value(one)) for one in value)
    return str(value) if isinstance(value, int | float) else value


def _boolean_as_text(value: Any) -> Any:
    """Convert booleans to "true" or "false". Numbers stay invalid, as their spelling is lost: 00420 becomes 272."""
    return str(value).lower() if isinstance(value, bool) else value


ParameterValue = Annotated[str, BeforeValidator(_parameter_value)]
"""The value of a PostgreSQL parameter as a string, whichever type YAML gave it."""
Annotation = Annotated[str, Strict(), BeforeValidator(_boolean_as_text)]
Flag = Annotated[bool, Strict()]
Number = Annotated[int, Strict()]
Memory = Annotated[str, Text(QUANTITY, "a quantity such as 512Mi or 10Gi"), BeforeValidator(_memory)]
MemoryOrNone = Annotated[
    str, Text(QUANTITY, "a quantity such as 512Mi or 10Gi", optional=True), BeforeValidator(_memory)
]
Cpu = Annotated[str, Text(QUANTITY, "a quantity such as 250m or 2"), BeforeValidator(_cores)]
CpuLimit = Annotated[
    str, Text(QUANTITY, "a quantity such as 250m or 2", optional=True), BeforeValidator(_cores)
]
LabelName = Annotated[str, Text(LABEL, "a label name, such as example.org/pool")]
