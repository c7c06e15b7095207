"""Parse YAML within limits. No error message quotes a value, which may be a password."""

from __future__ import annotations

import re
from typing import Any

import yaml
from yaml.constructor import ConstructorError
from yaml.parser import ParserError
from yaml.reader import ReaderError
from yaml.scanner import ScannerError

from kube_flask.synth.settings.input_limits import MAX_DEPTH, MAX_VALUES, TOO_DEEP, TOO_MANY
from kube_flask.synth.settings.sources import UsageError

__all__ = [
    "BOOL",
    "NOT_UTF8",
    "TEXT",
    "LimitedLoader",
    "StrictLoader",
    "parse_document",
    "parse_documents",
    "without_spelling",
]

MERGE, BOOL, TEXT = (f"tag:yaml.org,2002:{name}" for name in ("merge", "bool", "str"))
MINUTES = re.compile(r"[-+]?[0-9]+(:[0-9]+)+(\.[0-9]*)?")
"""Matches values such as 1:30, which YAML 1.1 reads as the base-60 number 90."""
NO_BREAK_SPACE = "\N{NO-BREAK SPACE}"
"""Web pages and macOS's Option key produce it."""
NOT_UTF8 = "is not text in UTF-8; save it as UTF-8"


class LimitedLoader(yaml.SafeLoader):
    """A YAML loader that limits its input, keeps the spelling of numbers, and reads values such as 1:30 as strings.

    It applies the limits while it parses, because PyYAML itself recurses and expands merge keys.
    """

    def __init__(self, source: bytes | str) -> None:
        super().__init__(source)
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

    def scan_plain(self) -> Any:
        """Refuse a no-break space in place of YAML's syntax, which would silently become part of a key or value."""
        token: Any = super().scan_plain()
        if (
            token.value.startswith((NO_BREAK_SPACE, f"-{NO_BREAK_SPACE}"))
            or f":{NO_BREAK_SPACE}" in token.value
        ):
            raise UsageError(f"line {token.start_mark.line + 1} has a no-break space; write a normal space")
        return token

    def construct_object(self, node: Any, deep: bool = False) -> Any:
        """Report the place of a value such as 2026-13-45 or `!!bool maybe`, which PyYAML does not."""
        try:
            return super().construct_object(node, deep)
        except ValueError, LookupError, AttributeError:
            raise ConstructorError(None, None, "the value does not fit its type", node.start_mark) from None


class StrictLoader(LimitedLoader):
    """Also rejects duplicate and boolean keys."""

    def compose_mapping_node(self, anchor: Any) -> yaml.MappingNode:
        """Parse one map, and check its keys."""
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


def parse_documents(source: bytes | str, loader: type[LimitedLoader] = StrictLoader) -> list[Any]:
    """Return the documents that are not empty. Raises UsageError."""
    try:
        return [document for document in yaml.load_all(source, loader) if document is not None]
    except ReaderError as error:
        raise UsageError(f"{NOT_UTF8} ({error.reason}, at position {error.position})") from None
    except yaml.MarkedYAMLError as error:
        raise UsageError(_syntax_error(error)) from None


def parse_document(source: bytes | str, loader: type[LimitedLoader] = StrictLoader) -> Any:
    """Return the only document, or None. Raises UsageError."""
    documents = parse_documents(source, loader)
    if len(documents) > 1:
        raise UsageError(f"has {len(documents)} YAML documents; remove the --- lines between them")
    return documents[0] if documents else None


def _syntax_error(error: yaml.MarkedYAMLError) -> str:
    mark, problem = error.problem_mark, error.problem or ""
    if not isinstance(error, ScannerError | ParserError):
        # These name an alias or a tag, which is what YAML makes of a password that starts with * or !.
        problem = problem.partition(" '")[0]
    place = f" at line {mark.line + 1}, column {mark.column + 1}" if mark else ""
    return f"is not valid YAML{place}: {problem}"
