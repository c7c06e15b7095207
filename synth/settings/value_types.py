"""The kinds of values that settings have: what each accepts, in words that a refusal and the manual share."""

from __future__ import annotations

import dataclasses
import re
from datetime import date
from functools import wraps
from typing import Annotated, Any, TypeVar, cast, dataclass_transform

from pydantic import BeforeValidator, ConfigDict, GetCoreSchemaHandler, Strict, ValidationError
from pydantic.dataclasses import dataclass
from pydantic_core import CoreSchema, core_schema

from synth.settings.quantity import CPU, MEMORY

__all__ = [
    "Annotation",
    "Cpu",
    "CpuLimit",
    "Flag",
    "LabelName",
    "Memory",
    "Number",
    "Plain",
    "SettingsError",
    "Text",
    "Whole",
    "group",
    "label",
    "name",
    "require",
]

Kind = TypeVar("Kind")

DNS_NAME = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
DNS_LABEL = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
LABEL = re.compile(r"([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?")
MEANING = {
    **{"int": "a whole number", "bool": "true or false", "str": "text", "string": "text"},
    **{"tuple": "a list such as [one, another]", "dict": "names with their values"},
}
"""Of Python's types, and of pydantic's name for one."""


CONFIG = ConfigDict(extra="forbid", use_attribute_docstrings=True, populate_by_name=True)


class SettingsError(ValueError):
    """A setting is wrong: `setting` is its dotted name, the text says what would be right."""

    def __init__(self, setting: str, why: str) -> None:
        super().__init__(why)
        self.setting = setting


def require(holds: bool, setting: str, why: str) -> None:
    """Raise SettingsError unless it holds."""
    if not holds:
        raise SettingsError(setting, why)


@dataclass_transform(frozen_default=True, field_specifiers=(dataclasses.field,))
def group(kind: type[Kind]) -> type[Kind]:
    """Make a frozen dataclass of settings, which raises SettingsError for a value that it does not accept.

    The text below a setting is its description, which docs/reference/settings.md shows.
    """
    made = dataclass(frozen=True, config=CONFIG)(kind)
    validate = made.__init__

    @wraps(validate)
    def init(self: Any, *args: Any, **values: Any) -> None:
        try:
            validate(self, *args, **values)
        except ValidationError as error:
            raise _refusal(error) from None

    made.__init__ = init  # type: ignore[method-assign]
    return cast(type[Kind], made)


def _refusal(refused: ValidationError) -> SettingsError:
    """The first thing that is wrong, as one of ours."""
    error = refused.errors()[0]
    setting = ".".join(str(part) for part in error["loc"] if part != "[key]")
    cause = error.get("ctx", {}).get("error")
    if isinstance(cause, SettingsError):
        return SettingsError(f"{setting}.{cause.setting}".lstrip("."), str(cause))
    if cause:
        return SettingsError(setting, str(cause))
    value, wanted = error["input"], error["type"].removesuffix("_type")
    if value is None:
        return SettingsError(setting, "has no value; write one, or take the line out")
    if wanted == "string" and (read := _read_as(value)):
        return SettingsError(setting, f"{read}; put it in quotes")
    if wanted == "tuple" and isinstance(value, str):
        return SettingsError(setting, f"is {value!r}; write a list: [{value}]")
    if wanted == "dict" and setting in ("databases", "roles") and isinstance(value, list):
        return SettingsError(setting, f"is a list; write {{{', '.join(f'{one}: {{}}' for one in value)}}}")
    if wanted == "literal_error":
        choices = error["ctx"]["expected"].replace("'", "").replace(", ", " or ")
        return SettingsError(setting, f"is {value!r}; write {choices}")
    if wanted in MEANING:
        return SettingsError(setting, f"is {value!r}; write {MEANING[wanted]}")
    return SettingsError(setting, f"cannot be used ({error['msg']})")


def _read_as(value: Any) -> str:
    """What YAML has made of a word that was to be text; empty where it was no word."""
    if isinstance(value, bool):
        return f"is a word that YAML reads as {str(value).lower()}"
    if isinstance(value, date):
        # As it was written, or nearly so.
        return f"is {value}, which YAML reads as a date"
    if isinstance(value, int | float):
        typed = getattr(value, "typed", "")
        return f"is {typed or value}, which YAML reads as {f'the number {value}' if typed else 'a number'}"
    return ""


@dataclasses.dataclass(frozen=True)
class Whole:
    """A whole number; `why` says what the bounds are for where that is not plain."""

    low: int
    high: int
    unit: str = ""
    why: str = ""

    def __str__(self) -> str:
        return " ".join(filter(None, (f"{self.low} to {self.high}", self.unit, self.why)))

    def __get_pydantic_core_schema__(self, source: Any, handler: GetCoreSchemaHandler) -> CoreSchema:
        """Refuse what YAML reads as another kind of value, then what is out of bounds."""
        schema = core_schema.no_info_after_validator_function(
            self._checked, core_schema.int_schema(strict=True)
        )
        return schema if source is int else core_schema.nullable_schema(schema)

    def _checked(self, value: int) -> int:
        if not self.low <= value <= self.high:
            raise ValueError(f"is {value}; choose {self}")
        return value


NEARLY = re.compile(r"([1-9][0-9]*) *([kmgt])i?b?", re.IGNORECASE)
"""Memory as people write it."""


def _amount(value: Any) -> Any:
    """Kubernetes takes memory without a unit for bytes, and nobody means those below a megabyte."""
    plain = value if isinstance(value, int) and not isinstance(value, bool) else None
    if isinstance(value, str) and value.isascii() and value.isdigit():
        plain = int(value)
    if isinstance(value, str) and not MEMORY.fullmatch(value) and (match := NEARLY.fullmatch(value)):
        raise ValueError(f"is {value!r}; write {match[1]}{match[2].upper()}i")
    if plain is None or plain >= 1 << 20 or plain == 0:
        return str(value) if plain and not isinstance(value, str) else value
    if plain < 1024:
        meant = f"{plain}Gi" if plain < 100 else f"{plain}Mi or {plain}Gi"
    else:
        meant = f"{plain}Mi" if plain % 1024 else f"{plain // 1024}Gi"
    raise ValueError(f"is {plain}; a unit is missing: write {meant}")


def _cores(value: Any) -> Any:
    """As a number, too, as every manifest has it."""
    if isinstance(value, int | float) and not isinstance(value, bool):
        value = f"{value:g}"
    if isinstance(value, str) and value.isdigit() and int(value) > MOST_CORES:
        cores = int(value) / 1000
        raise ValueError(f"is {value} cores; write {value}m for {cores:g}, or {value}000m if you mean them")
    return value


MOST_CORES = 99
"""More without a unit are thousandths that lack it."""


@dataclasses.dataclass(frozen=True)
class Text:
    """Text of one shape; `meaning` says it in words."""

    shape: re.Pattern[str]
    meaning: str
    optional: bool = False
    """Whether it may be empty."""

    def __str__(self) -> str:
        return self.meaning

    def __get_pydantic_core_schema__(self, source: Any, handler: GetCoreSchemaHandler) -> CoreSchema:
        """Refuse what YAML reads as a number, then what has another shape."""
        return core_schema.no_info_after_validator_function(
            self._checked, core_schema.str_schema(strict=True)
        )

    def _checked(self, value: str) -> str:
        if not (self.optional and not value) and not self.shape.fullmatch(value):
            raise ValueError(f"is {value!r}; write {self.meaning}")
        return value


def name(of: str, *, optional: bool = False) -> Text:
    """What the API server takes as the name of an object."""
    return Text(DNS_NAME, f"the name of {of}: lower-case letters, digits and '-'", optional)


def label(of: str) -> Text:
    """What it takes where dots are not allowed."""
    return Text(DNS_LABEL, f"the name of {of}: lower-case letters, digits and '-'")


def _plain(value: Any) -> Any:
    """As a person would write it in a file of text: YAML reads `off` as false, 1.10 as a number, and has lists."""
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, list):
        return ", ".join(str(_plain(one)) for one in value)
    return str(value) if isinstance(value, int | float) else value


def _words(value: Any) -> Any:
    """Kubernetes' words for true and false. What a number was before YAML read it nobody knows: 00420 is 272."""
    return str(value).lower() if isinstance(value, bool) else value


Plain = Annotated[str, BeforeValidator(_plain)]
"""One value of PostgreSQL's, whatever YAML takes it for."""
Annotation = Annotated[str, Strict(), BeforeValidator(_words)]
Flag = Annotated[bool, Strict()]
Number = Annotated[int, Strict()]
Memory = Annotated[str, Text(MEMORY, "a quantity such as 512Mi or 10Gi"), BeforeValidator(_amount)]
Cpu = Annotated[str, Text(CPU, "a quantity such as 250m or 2"), BeforeValidator(_cores)]
CpuLimit = Annotated[str, Text(CPU, "a quantity such as 250m or 2", optional=True), BeforeValidator(_cores)]
LabelName = Annotated[str, Text(LABEL, "a label's name, such as example.org/pool")]
