"""Refuse a shared prepared statement on the source of a move, as ha/module/pooled_shared_statements.c does later.

PgBouncer sends one Parse for each text and server connection. Only that message reads the text, with client_encoding
and standard_conforming_strings, and chooses the parameters' types. So before a transaction first uses a statement, the
tunnel compares those two settings, and parses the text under another name to compare the types.
"""

from __future__ import annotations

import asyncio
import re
from collections import deque
from dataclasses import dataclass

from ha.pgpool.move_code import Code
from ha.pgpool.move_messages import message
from ha.pgpool.move_session_state import SUBSTITUTE

__all__ = ["ANSWERS", "SharedStatements"]

ANSWERS = b"13tTnSCEZ"
"""The messages that `is_own_answer` must see."""
PROBE = b"kube_flask_probe\0"
ENCODING, CONFORMING = b"client_encoding", b"standard_conforming_strings"
FAMILIES = {21: 20, 23: 20, 1043: 25}
"""smallint and integer count as bigint, and varchar as text, because they keep the same value."""


@dataclass(eq=False)
class Statement:
    """A prepared statement on the source.

    - definition: its Parse message after the name, or None if that is too long to keep.
    - spelling: the settings on which the meaning of its text depends, as they were at that Parse.
    """

    code: Code
    definition: bytes | None
    spelling: dict[bytes, bytes | None]
    types: list[int] | None = None
    exists: bool = False


@dataclass(frozen=True)
class Request:
    """A Parse, Describe or Close that awaits its answer, and whether it is the tunnel's own."""

    name: bytes
    statement: Statement | None
    is_own: bool = False


def _oids(counted: bytes) -> list[int]:
    return [int.from_bytes(counted[start : start + 4]) for start in range(2, len(counted), 4)]


def _leaves_types_open(definition: bytes) -> bool:
    text, types = definition.split(b"\0", 1)
    declared = _oids(types)
    numbers = re.findall(rb"\$(\d{1,5})", text)
    return 0 in declared or any(int(number) > len(declared) for number in numbers)


class SharedStatements:
    """The prepared statements of one server connection."""

    def __init__(self, source: asyncio.StreamWriter) -> None:
        self._source = source
        self._statements: dict[bytes, Statement] = {}
        self._checked = set[Statement]()
        self._parsed_since_ready = list[Statement]()
        self._settings: dict[bytes, bytes] = {}
        self._requests = deque[Request]()
        self._is_describing = False
        self._has_failed = False
        """Whether the source skips all requests up to the next Sync."""
        self._is_answered = asyncio.Event()

    @property
    def has_backslash_escapes(self) -> bool:
        """Whether a backslash is special in every string."""
        return self._settings.get(CONFORMING) == b"off"

    def code_of(self, name: bytes) -> Code:
        """Return what a statement's text shows."""
        return self._statements[name].code if name in self._statements else Code()

    def note_parse(self, body: bytes, code: Code, *, is_whole: bool) -> None:
        """Call this before a Parse message is sent."""
        name, definition = body.split(b"\0", 1)
        text = definition.partition(b"\0")[0]
        matters = {ENCODING: not text.isascii(), CONFORMING: b"\\" in text}
        spelling = {setting: self._settings.get(setting) for setting in matters if matters[setting]}
        statement = self._statements[name] = Statement(code, definition if is_whole else None, spelling)
        self._expect(Request(name, statement))
        if name:
            self._checked.add(statement)
            self._parsed_since_ready.append(statement)

    def learn_types(self, name: bytes) -> None:
        """Call this after a Parse message was sent."""
        statement = self._statements.get(name)
        if name and statement and statement.definition and _leaves_types_open(statement.definition):
            self._send(b"D", b"S%s\0" % name, statement)

    def note_request(self, name: bytes) -> None:
        """Call this before a Describe of a statement, or any Close, is sent. A portal has no name here."""
        self._expect(Request(name, self._statements.get(name) if name else None))

    def check_again(self) -> None:
        """Call this when the client may change its search_path."""
        self._checked.clear()

    async def check(self, name: bytes) -> None:
        """Before a Bind or Describe, make the source fail if this client's Parse would have given another statement."""
        statement = self._statements.get(name)
        if not name or not statement or statement in self._checked or self._has_failed:
            return
        if difference := await self._difference(statement):
            self._send(b"P", b"%s%s%s\0\0\0" % (PROBE, SUBSTITUTE, difference))
        else:
            self._checked.add(statement)

    async def _difference(self, statement: Statement) -> bytes | None:
        if statement.definition is None:
            return b"long"
        for setting, value in statement.spelling.items():
            if value != self._settings.get(setting):
                return setting
        if not _leaves_types_open(statement.definition):
            return None
        probe = Statement(statement.code, None, {})
        self._send(b"C", b"S" + PROBE)
        self._send(b"P", PROBE + statement.definition)
        self._send(b"D", b"S" + PROBE, probe)
        self._source.write(message(b"H", b""))
        while probe.types is None and not self._has_failed:
            self._is_answered.clear()
            await self._is_answered.wait()
        return None if self._has_failed or probe.types == statement.types else b"types"

    def _expect(self, request: Request) -> None:
        if not self._has_failed:
            self._requests.append(request)

    def _send(self, kind: bytes, body: bytes, statement: Statement | None = None) -> None:
        self._expect(Request(b"", statement, is_own=True))
        self._source.write(message(kind, body))

    def is_own_answer(self, kind: bytes, body: bytes) -> bool:
        """Note a message from the source. Return whether it answers the tunnel, so that PgBouncer must not see it."""
        self._is_answered.set()
        if kind in b"13t":
            return self._complete(self._requests.popleft(), kind, body)
        if kind in b"Tn":
            is_own, self._is_describing = self._is_describing, False
            return is_own
        if kind == b"S":
            self._note_setting(*body.split(b"\0")[:2])
        elif kind == b"C" and body in (b"DISCARD ALL\0", b"DEALLOCATE ALL\0"):
            self._forget_named(existing=True)
        elif kind == b"E":
            self._has_failed, self._is_describing = True, False
            self._requests.clear()
        elif kind == b"Z":
            if self._has_failed:
                self._forget_named(existing=False)
            self._has_failed = False
            self._parsed_since_ready.clear()
            if body == b"I":
                self._checked.clear()
        return False

    def _forget_named(self, *, existing: bool) -> None:
        self._statements = {
            name: statement
            for name, statement in self._statements.items()
            if not name or statement.exists != existing
        }

    def _complete(self, request: Request, kind: bytes, body: bytes) -> bool:
        statement = request.statement
        if kind == b"t" and statement:
            statement.types = [FAMILIES.get(oid, oid) for oid in _oids(body)]
        elif kind == b"1" and statement:
            statement.exists = True
        elif statement and self._statements.get(request.name) is statement:
            del self._statements[request.name]
        self._is_describing = kind == b"t" and request.is_own
        return request.is_own

    def _note_setting(self, name: bytes, value: bytes) -> None:
        self._settings[name] = value
        # The source reports a change only at the end of a pipeline, so it may have come before or after these.
        for statement in self._parsed_since_ready:
            if name in statement.spelling:
                statement.spelling[name] = None
