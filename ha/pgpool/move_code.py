"""Read from SQL text which custom parameters it may set, for the tunnel of a move (move_session.py).

No catalog lists custom parameters such as app.tenant, so the tunnel can ask the source only for those whose names it
has seen. Where a name is computed, the tunnel has to refuse.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import islice

__all__ = ["Code", "callers_of", "custom_names", "read_body", "read_fragment", "read_statement", "words_of"]

MAX_WORDS, MAX_CALLS, MAX_TOKENS = 20_000, 500, 1000
"""These bound the memory and time for one text. Beyond them, the tunnel assumes the worst."""

_FLAGS = re.IGNORECASE | re.DOTALL
_WORD = re.compile(rb"[a-z_][a-z0-9_]*")
_CUSTOM_NAME = re.compile(
    rb"""(?:set(?:\s+|(?="))(?:session\s+)?|(?:set_config|current_setting)\s*\(\s*e?'+)"""
    rb"""("?\w[\w$"]*+(?:\s*\.\s*[\w$"]+)+)""",
    _FLAGS,
)
_COMMENT = rb"(?P<comment>--[^\n]*|/\*.*?(?:\*/|\Z))"
_STRING = rb"\be'(?:[^'\\]++|\\.|'')*+'?|'[^']*+'?"
_DOLLAR_STRING = rb"(?<![\w$])(?P<tag>\$(?:[a-z_]\w*)?\$).*?(?:(?P=tag)|\Z)"
_COMMENTS = re.compile(rb'%s|%s|"[^"]*+"' % (_COMMENT, _STRING), _FLAGS)
_NO_CODE = re.compile(rb'(?P<name>"[^"]*+")|%s|%s|%s' % (_COMMENT, _STRING, _DOLLAR_STRING), _FLAGS)
_HAS_BODY = re.compile(rb"(?:^|;)\s*(?:do|create\s+(?:or\s+replace\s+)?(?:function|procedure))\b", _FLAGS)
_SET_CONFIG = re.compile(rb'\bset_config"?\s*\(', _FLAGS)
_PUNCTUATION = re.compile(rb"%s|%s|[][(),]" % (_STRING, _DOLLAR_STRING), _FLAGS)
_ARGUMENT = re.compile(rb"\s*(?:e?'+([\w$.]+)'+|(true)|\$(\d{1,5}))\s*(?:::\s*[\w.]+\s*)?", _FLAGS)
_PLAIN_NAME = re.compile(rb"[\w$.]+")
_TRUE = (b"true", b"t", b"on", b"1", b"\1")
_FROM_PG_SETTINGS = re.compile(
    rb"\s*name\s*,\s*'[^']*'\s*,\s*false\s*\)\s*from\s+(?:pg_catalog\.)?pg_settings\s+where\b", _FLAGS
)
"""pg_dump sets a parameter in this way. That view has no custom ones."""
_ASSEMBLED_SET = re.compile(
    rb"""(?:(?:\bexecute|[=(])\s*(?:e?'+|\$\w*\$)|;)\s*set\s+(?:session\s+)?[\w."]*+"""
    rb"""(?:%|(?:'+|\$\w*\$)\s*(?:\|\||,))""",
    _FLAGS,
)
"""Dynamic SQL whose SET gets a part of the name later. In a dynamic UPDATE, SET is not the first word."""
_NON_ASCII_SET = re.compile(rb'\bset\s+(?:session\s+)?(?=[\w"\x80-\xff]*+\.)[\w".]*+[\x80-\xff]', _FLAGS)
"""Such a name has other bytes for each client_encoding."""
_EXECUTED_VARIABLE = re.compile(rb"\bexecute\s+(\$\d++|\w[\w$.]*+)\s*(?:[;|]|(?:into|using|loop)\b)", _FLAGS)
_WRITTEN_SQL = rb"\s*(?:(?:pg_catalog\.)?(?:format|concat)\s*\(\s*)?(?:e?'|\$\w*\$)"
_TEXT_TYPE = rb"\s+(?:constant\s+)?(?:text|varchar|character\s+varying)(?:\s*\(\d+\))?"
_WRITTEN_VARIABLE = re.compile(rb"\b(\w++)(?:%s)?\s*(?::?=|default)%s" % (_TEXT_TYPE, _WRITTEN_SQL), _FLAGS)
"""A variable whose SQL is in the function itself, and does not come from an argument or a table."""
_SELECTED_VARIABLE = re.compile(
    rb"\bselect(?=%s)(?:'[^']*+'|[^';]){1,2000}?\binto\s+(?:strict\s+)?(\w+)" % _WRITTEN_SQL, _FLAGS
)
"""The same with SELECT INTO."""
_EXTENDED_VARIABLE = re.compile(rb"\b(\w++)\s*:?=\s*(\w++)\s*\|\|", _FLAGS)
"""A variable, and the one with whose text it begins."""
_FORMATTED_NAME = re.compile(
    rb"(format\s*\(\s*'select\s+set_config\s*\()%l([^']*+'\s*,\s*('[\w.]+')\s*,)", _FLAGS
)
"""pg_partman passes a constant name as the first argument of format()."""

type Argument = bytes | int | None
"""A constant, the number of a statement's parameter, or None for any other expression."""


@dataclass
class Code:
    """What is known of some SQL without running it.

    - words: those outside of comments and data, or None if there are too many to keep.
    - names: the custom parameters that it names.
    - calls: the arguments `setting_name` and `is_local` of each set_config().
    """

    words: set[bytes] | None = field(default_factory=set)
    names: set[bytes] = field(default_factory=set)
    calls: set[tuple[Argument, Argument]] = field(default_factory=set)

    def add(self, other: Code) -> None:
        """Include other code."""
        self.names |= other.names
        self.calls |= other.calls
        if self.words is None or other.words is None or len(self.words) + len(other.words) > MAX_WORDS:
            self.words = None
        else:
            self.words |= other.words

    def bound(self, values: Sequence[bytes | None] = ()) -> Code:
        """Return this code with these values for its parameters. Only the calls with an unknown name remain."""

        def value_of(argument: Argument) -> bytes | None:
            if isinstance(argument, int):
                return values[argument - 1] if 0 < argument <= len(values) else None
            return argument

        result = Code(self.words, set(self.names))
        for name, is_local in ((value_of(name), value_of(is_local)) for name, is_local in self.calls):
            if is_local and is_local.lower() in _TRUE:
                continue
            if name and _PLAIN_NAME.fullmatch(name):
                result.names |= custom_names(b"set " + name)
            else:
                result.calls.add((None, None))
        return result

    def mentioned(self, objects: Iterable[bytes]) -> bytes | None:
        """Return one of these functions and tables that the code may use. Any code uses an object without a name."""
        return next((name for name in objects if self.words is None or words_of(name) <= self.words), None)


def words_of(text: bytes) -> set[bytes]:
    """Return the words of a text in lower case. Only ASCII counts, which is the same in every encoding."""
    return set(_WORD.findall(text.lower()))


def custom_names(text: bytes) -> set[bytes]:
    """Return the custom parameters that a text sets or reads, except for those that PgBouncer sets."""
    names = {re.sub(rb'["\s]', b"", name).lower() for name in _CUSTOM_NAME.findall(text)}
    return {name for name in names if not name.startswith(b"kube_flask.")}


def read_statement(text: bytes) -> Code:
    """Read a client's query, whose strings are data unless they are the body of a DO or a function."""
    code = _NO_CODE.sub(lambda found: found["name"] or b" " * len(found[0]), text)
    if _HAS_BODY.search(code):
        return read_body(text)
    result = _read(code, text)
    result.names |= custom_names(code)
    return result


def read_body(text: bytes) -> Code:
    """Read a function, which may run its strings as dynamic SQL."""
    text = _COMMENTS.sub(lambda found: b" " if found["comment"] else found[0], text).lower()
    code = read_fragment(_FORMATTED_NAME.sub(rb"\1'\3'\2", text))
    executed = set(_EXECUTED_VARIABLE.findall(text))
    if executed and executed - _written_variables(text):
        code.calls.add((None, None))
    return code


def _written_variables(text: bytes) -> set[bytes]:
    written = {*_WRITTEN_VARIABLE.findall(text), *_SELECTED_VARIABLE.findall(text)}
    return written | {name for name, start in _EXTENDED_VARIABLE.findall(text) if start in written}


def read_fragment(text: bytes) -> Code:
    """Read a text of which any part may be code."""
    return _read(text, text)


def _read(code: bytes, text: bytes) -> Code:
    """`code` is `text` with spaces in place of what is not run."""
    starts = [call.end() for call in _SET_CONFIG.finditer(code)]
    calls = {
        _arguments(text, start) for start in starts[:MAX_CALLS] if not _FROM_PG_SETTINGS.match(text, start)
    }
    if len(starts) > MAX_CALLS or _ASSEMBLED_SET.search(code) or _NON_ASCII_SET.search(code):
        calls.add((None, None))
    return Code(words_of(code), custom_names(text), calls)


def _arguments(text: bytes, start: int) -> tuple[Argument, Argument]:
    """Return the first and third argument of the call whose parenthesis ends at `start`."""
    arguments, depth = list[Argument](), 0
    for token in islice(_PUNCTUATION.finditer(text, start), MAX_TOKENS):
        if depth == 0 and token[0] in (b",", b")"):
            found = _ARGUMENT.fullmatch(text, start, token.start())
            arguments.append((found[1] or found[2] or int(found[3])) if found else None)
            start = token.end()
        depth += (token[0] in (b"(", b"[")) - (token[0] in (b")", b"]"))
        if depth < 0:
            break
    arguments += [None] * 3
    return arguments[0], arguments[2]


def callers_of(objects: Iterable[bytes], uses: Iterable[tuple[bytes, bytes]]) -> set[bytes]:
    """Return these objects and all that lead to them. `uses` pairs an object with a text that names what it uses."""
    users = [(name, words_of(text)) for name, text in uses]
    found, new = set[bytes](), set(objects)
    while new:
        found |= new
        wanted = [words_of(name) for name in new]
        new = {name for name, words in users if any(map(words.issuperset, wanted))} - found
    return found
