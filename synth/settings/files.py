"""Parse a settings file in YAML, TOML or JSON, and refuse what the parsers would misread."""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from kube_flask.synth.settings.input_limits import (
    MAX_BYTES,
    MAX_DEPTH,
    MAX_VALUES,
    TOO_DEEP,
    TOO_LARGE,
    TOO_MANY,
    within_limits,
)
from kube_flask.synth.settings.sources import UsageError

__all__ = ["LimitedLoader", "parse_yaml", "read", "read_text", "without_spelling"]

MERGE, BOOL, TEXT = (f"tag:yaml.org,2002:{name}" for name in ("merge", "bool", "str"))
MINUTES = re.compile(r"[-+]?[0-9]+(:[0-9]+)+(\.[0-9]*)?")
"""Matches values such as 1:30, which YAML 1.1 reads as the base-60 number 90."""
NO_BREAK_SPACE = re.compile(r"^[ \t-]*+[\w./-]++:\u00a0", re.MULTILINE)
"""Matches a no-break space after a key's colon, where YAML would not recognize the key.
Web pages and macOS's Option key produce such spaces.
"""
LONG_TOML_KEY = re.compile(
    rf"""(?:^|[{{,])[ \t\[]*+(?:(?:[\w-]++|"[^"\n]*+"|'[^'\n]*+')[ \t]*+\.[ \t]*+){{{MAX_DEPTH + 1}}}""",
    re.MULTILINE,
)
"""Matches a dotted key that is nested too deeply. tomllib's time and memory grow with the square of its length."""


class LimitedLoader(yaml.SafeLoader):
    """A YAML loader that limits its input, keeps the spelling of numbers, and reads values such as 1:30 as strings.

    It applies the limits while it parses, because PyYAML itself recurses and expands merge keys.
    """

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self._depth = self._values = 0
        self._values_by_anchor: dict[str, int] = {}

    def compose_node(self, parent: Any, index: Any) -> Any:
        """Parse one node, and count it against the limits."""
        event, before = self.peek_event(), self._values  # type: ignore[no-untyped-call]
        if self._depth > MAX_DEPTH:
            raise UsageError(TOO_DEEP)
        self._depth += 1
        node = super().compose_node(parent, index)
        self._depth -= 1
        if not isinstance(event, yaml.AliasEvent):
            self._values += 1
            self._values_by_anchor[event.anchor] = self._values - before
        elif event.anchor in self._values_by_anchor:
            self._values += self._values_by_anchor[event.anchor]
        else:
            line = event.start_mark.line + 1  # type: ignore[union-attr]
            raise UsageError(f"the alias *{event.anchor} is inside its own anchor (line {line}); remove it")
        if self._values > MAX_VALUES:
            raise UsageError(TOO_MANY)
        return node

    def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
        """Return the tag of a node that has none."""
        if kind is yaml.ScalarNode and implicit[0] and MINUTES.fullmatch(value):
            return TEXT
        return super().resolve(kind, value, implicit)


class _Loader(LimitedLoader):
    """Also rejects duplicate and boolean keys."""

    def compose_mapping_node(self, anchor: Any) -> yaml.MappingNode:
        node: yaml.MappingNode = super().compose_mapping_node(anchor)
        seen: set[str] = set()
        for key in (key for key, _ in node.value if isinstance(key, yaml.ScalarNode) and key.tag != MERGE):
            line = key.start_mark.line + 1
            if key.tag == BOOL:
                read = str(self.bool_values[key.value.lower()]).lower()
                raise UsageError(f'YAML reads `{key.value}` as {read} (line {line}); write "{key.value}"')
            if key.value in seen:
                raise UsageError(f"{key.value!r} is given twice (line {line}); keep one")
            seen.add(key.value)
        return node


class _Int(int):
    typed: str


class _Float(float):
    typed: str


def _number(loader: Any, node: yaml.ScalarNode) -> int | float:
    """Construct a number and remember its original spelling if that differs: 00420 is read as 272, 1.10 as 1.1."""
    kind = node.tag.rpartition(":")[2]
    value: int | float = getattr(loader, f"construct_yaml_{kind}")(node)
    if str(value) == node.value:
        return value
    spelled = _Int(value) if isinstance(value, int) else _Float(value)
    spelled.typed = node.value
    return spelled


for _kind_of_number in ("int", "float"):
    LimitedLoader.add_constructor(f"tag:yaml.org,2002:{_kind_of_number}", _number)


def without_spelling(value: Any) -> Any:
    """Return a copy whose numbers are plain ints and floats, which any serializer accepts."""
    if isinstance(value, dict):
        return {key: without_spelling(one) for key, one in value.items()}
    if isinstance(value, list):
        return [without_spelling(one) for one in value]
    return value.real if isinstance(value, _Int | _Float) else value


def parse_yaml(text: str) -> Any:
    """Parse one YAML document. Raises UsageError, ValueError and yaml.YAMLError."""
    if match := NO_BREAK_SPACE.search(text):
        line = text.count("\n", 0, match.end()) + 1
        raise UsageError(
            f"line {line} has a no-break space after `{match[0].strip()}`; replace it with a normal space"
        )
    try:
        return yaml.load(text, _Loader)
    except (LookupError, AttributeError):
        # PyYAML fails in these ways on a value such as `!!bool maybe`.
        raise ValueError("a value does not fit its !!tag") from None


def read(file: Path) -> Mapping[str, Any]:
    """Parse a settings file as JSON or TOML if it has that extension, and as YAML otherwise. Raises UsageError."""
    try:
        raw = within_limits(_parse(read_text(file), file.suffix.lower()))
    except UsageError as error:
        raise UsageError(f"{file}: {error}") from None
    except RecursionError:
        raise UsageError(f"{file}: {TOO_DEEP}") from None
    except OSError as error:
        raise UsageError(
            f"{file}: cannot be read ({error.strerror}); give a YAML, TOML or JSON file"
        ) from None
    except UnicodeDecodeError:
        raise UsageError(f"{file}: is not text in UTF-8 or UTF-16; save it as UTF-8") from None
    except (ValueError, yaml.YAMLError) as error:
        detail = " ".join(str(error).split())
        raise UsageError(f"{file}: is not valid YAML, TOML or JSON ({detail}){_advice(error)}") from None
    if raw is None:
        return {}
    if not isinstance(raw, dict):
        raise UsageError(
            f"{file}: contains a {type(raw).__name__}, not a mapping; write settings such as 'postgres: {{nodes: 5}}'"
        )
    return raw


def _advice(error: Exception) -> str:
    """Return the fix for a common syntax error, to append to its message; empty for other errors."""
    if isinstance(error, json.JSONDecodeError):
        return "; JSON allows no comments, trailing commas or ``` lines"
    problem = getattr(error, "problem", None) or ""
    if "character '\\t'" in problem:
        return "; indent with spaces instead of tabs"
    return "; remove the ``` lines" if "character '`'" in problem else ""


def read_text(file: Path) -> str:
    """Return a file's text. Raises OSError, UnicodeDecodeError, and UsageError if it is too large."""
    with file.open("rb") as opened:
        data = opened.read(MAX_BYTES + 1)
    if len(data) > MAX_BYTES:
        raise UsageError(TOO_LARGE)
    # Detect the encoding from the first bytes, with or without a BOM: Windows PowerShell's `>` writes UTF-16.
    return data.decode(json.detect_encoding(data))


def _parse(text: str, suffix: str) -> Any:
    if suffix == ".json":
        return json.loads(text, object_pairs_hook=_unique)
    if suffix != ".toml":
        return parse_yaml(text)
    if LONG_TOML_KEY.search(text):
        raise UsageError(TOO_DEEP)
    return tomllib.loads(text)


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for key, value in pairs:
        if key in found:
            raise UsageError(f"{key!r} is given twice; keep one")
        found[key] = value
    return found
