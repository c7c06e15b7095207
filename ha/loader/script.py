"""Split a SQL script into statements, as psql does, but without running any of psql's meta-commands.

The script is bytes, because it names its own encoding. PostgreSQL enforces the rights, so a wrong split gains nothing.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import IO, Literal

__all__ = ["BadDump", "CopyData", "Part", "Script"]

MB = 1 << 20
MAX_STATEMENT = 64 * MB
"""The loader shares PostgreSQL's memory limit. The rows of a COPY are streamed, and have no limit."""
CHUNK = 256 * 1024
TOKEN = re.compile(
    rb"""--|/\*|['"();\\]|(?<![\w$\x80-\xff])"""
    rb"(?:e'|\$(?:[a-z_\x80-\xff][\w\x80-\xff]*)?\$"
    rb"|(?:begin(?=\s+atomic|\s*$)|case|end)(?![\w$\x80-\xff]))",
    re.I,
)
ROUTINE = re.compile(rb"create\s+(or\s+replace\s+)?(function|procedure)\s", re.I)
ESCAPED_STRING = re.compile(rb"(?:[^'\\]++|\\.|'')*+'", re.S)
COMMENT_MARK = re.compile(rb"/\*|\*/")
END_OF_COPY = (b"\\.\n", b"\\.\r\n", b"\\.")


class BadDump(Exception):
    """The dump cannot be loaded. The message says why."""


@dataclass(frozen=True)
class Part:
    """A statement without its semicolon, a meta-command, or a comment between statements. `line` is its first."""

    kind: Literal["statement", "meta", "comment"]
    text: bytes
    line: int


class Script:
    """Iterates over a script's parts. Raises BadDump.

    has_standard_strings: returns PostgreSQL's standard_conforming_strings, which the script may change.
    """

    def __init__(self, file: IO[bytes], has_standard_strings: Callable[[], bool] = lambda: True) -> None:
        self._file, self._has_standard_strings = file, has_standard_strings
        self.line = 0
        self._rest = b""
        """What is left of the current line."""
        self._statement = bytearray()
        self._first_line = 0

    def __iter__(self) -> Iterator[Part]:
        parentheses = blocks = 0
        while self._rest or self._next_line():
            token = TOKEN.search(self._rest)
            self._take(token.start() if token else len(self._rest))
            match word := token[0].lower() if token else b"":
                case b"--" | b"\\":
                    text, self._rest = self._rest.rstrip(), b"\n"
                    if word == b"\\" or not self._statement:
                        yield Part("meta" if word == b"\\" else "comment", text, self.line)
                case b"/*":
                    self._skip_comment()
                case b";" if not (parentheses or blocks):
                    text, self._rest = bytes(self._statement.rstrip()), self._rest[1:]
                    self._statement.clear()
                    if text:
                        yield Part("statement", text, self._first_line)
                case b"(" | b")" | b";":
                    parentheses = max(parentheses + (word == b"(") - (word == b")"), 0)
                    self._take(1)
                case b"begin" | b"case" | b"end":
                    # The body after BEGIN ATOMIC has semicolons outside of any quotes.
                    # `begin` is also a valid name of a function or a column.
                    if not parentheses and blocks:
                        blocks += (word == b"case") - (word == b"end")
                    elif not parentheses and word == b"begin" and ROUTINE.match(self._statement):
                        blocks = 1
                    self._take(len(word))
                case _ if word:
                    self._take_quoted(self._rest[: len(word)])
        if self._statement:
            raise BadDump(f"it is cut off, or the statement in line {self._first_line} lacks its semicolon")

    def _next_line(self) -> bool:
        self._rest = self._file.readline(MAX_STATEMENT + 1)
        self.line += bool(self._rest)
        if len(self._statement) + len(self._rest) > MAX_STATEMENT:
            raise BadDump(
                f"the statement in line {self.line} exceeds {MAX_STATEMENT // MB} MB; dump with COPY"
            )
        if b"\0" in self._rest:
            raise BadDump(f"line {self.line} is not text")
        return bool(self._rest)

    def _take(self, length: int) -> None:
        """Move the start of the line into the statement, which never begins with white space."""
        text, self._rest = self._rest[:length], self._rest[length:]
        if not self._statement:
            text, self._first_line = text.lstrip(), self.line
        self._statement += text

    def _take_quoted(self, opening: bytes) -> None:
        has_escapes = opening.lower() == b"e'" or (opening == b"'" and not self._has_standard_strings())
        self._take(len(opening))
        while True:
            if has_escapes and (found := ESCAPED_STRING.match(self._rest)):
                return self._take(found.end())
            if not has_escapes and (at := self._rest.find(opening)) >= 0:
                return self._take(at + len(opening))
            self._take(len(self._rest))
            if not self._next_line():
                raise BadDump(f"it is cut off inside the quotes of the statement in line {self._first_line}")

    def _skip_comment(self) -> None:
        depth = 0
        while True:
            for mark in COMMENT_MARK.finditer(self._rest):
                depth += 1 if mark[0] == b"/*" else -1
                if not depth:
                    self._rest = b" " + self._rest[mark.end() :]
                    return
            if not self._next_line():
                raise BadDump("it is cut off inside a comment")

    def copy_data(self) -> CopyData:
        """Return the rows that follow a COPY FROM STDIN. Read all of them before the next part."""
        return CopyData(self, self._file)


class CopyData:
    """The rows of one COPY, as a file for psycopg2. That hides the exceptions of `read`, so `error` keeps them."""

    def __init__(self, script: Script, file: IO[bytes]) -> None:
        self._script, self._file = script, file
        self._is_line_start, self._has_ended = True, False
        self.error: Exception | None = None
        self._first = self._chunk()
        self.is_empty = not self._first

    def read(self, size: int = CHUNK) -> bytes:
        """Return the next rows, or nothing after the last one."""
        first, self._first = self._first, b""
        try:
            return first or self._chunk()
        except Exception as error:
            self.error = error
            raise

    readline = read

    def _chunk(self) -> bytes:
        chunk = bytearray()
        while not self._has_ended and len(chunk) < CHUNK:
            if not (line := self._file.readline(CHUNK)):
                raise BadDump(f"it is cut off in line {self._script.line}, among the rows of a COPY")
            self._script.line += self._is_line_start
            self._has_ended = self._is_line_start and line in END_OF_COPY
            self._is_line_start = line.endswith(b"\n")
            chunk += b"" if self._has_ended else line
        return bytes(chunk)
