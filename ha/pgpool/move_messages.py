"""Read and build the messages of PostgreSQL's protocol, for the tunnel of a move (move_session.py)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

__all__ = ["MessagePump", "bound_values", "error_fields", "error_message", "message", "row_values"]

HEADER = 5
"""The size of a message's type and length."""
CHUNK_BYTES = 1 << 16
MAX_BODY_BYTES = 1 << 20
"""A longer message is never held in memory as a whole."""


def message(kind: bytes, body: bytes, rest: int = 0) -> bytes:
    """Return a message, or its beginning if `rest` more bytes follow."""
    return kind + (len(body) + rest + 4).to_bytes(4) + body


def error_fields(body: bytes) -> dict[bytes, bytes]:
    """Return the fields of an ErrorResponse by their type."""
    return {field[:1]: field[1:] for field in body.split(b"\0") if field}


def error_message(fields: dict[bytes, bytes]) -> bytes:
    """Return an ErrorResponse."""
    return message(b"E", b"".join(kind + value + b"\0" for kind, value in fields.items()) + b"\0")


def row_values(body: bytes) -> list[bytes]:
    """Return the values of a DataRow that has no null."""
    values, position = [], 2
    while position < len(body):
        end = position + 4 + int.from_bytes(body[position : position + 4])
        values.append(body[position + 4 : end])
        position = end
    return values


def bound_values(body: bytes) -> list[bytes | None]:
    """Return the values of a Bind message, as far as `body` has them whole."""
    rest = body.split(b"\0", 2)[-1]
    start = 2 + 2 * int.from_bytes(rest[:2])
    values, position = list[bytes | None](), start + 2
    for _ in range(int.from_bytes(rest[start:position])):
        size = int.from_bytes(rest[position : position + 4], signed=True)
        end = position + 4 + max(size, 0)
        if end > len(rest):
            break
        values.append(rest[position + 4 : end] if size >= 0 else None)
        position = end
    return values


class MessagePump:
    """Copies messages in one direction, and stops at those that the caller wants. Raises OSError and EOFError."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer, self._buffer = reader, writer, bytearray()
        self.rest = 0
        """The number of bytes of the current message that are still to be copied."""

    async def take(self, kinds: bytes) -> tuple[bytes, bytes]:
        """Copy up to the next message of one of these types. Return its type and body, which the caller passes on."""
        buffer = self._buffer
        while True:
            await self.copy_rest()
            await self._fill(HEADER)
            kind, size = bytes(buffer[:1]), int.from_bytes(buffer[1:HEADER]) - 4
            if kind in kinds:
                end = HEADER + min(size, MAX_BODY_BYTES)
                await self._fill(end)
                body, self.rest = bytes(buffer[HEADER:end]), HEADER + size - end
                del buffer[:end]
                return kind, body
            # One write for all the rows that have arrived.
            while self.rest + HEADER <= len(buffer) and buffer[self.rest] not in kinds:
                self.rest += 1 + int.from_bytes(buffer[self.rest + 1 : self.rest + HEADER])

    async def copy_rest(self, watch: Callable[[bytes], object] = len) -> None:
        """Finish the current message, and show each of its remaining pieces to `watch`."""
        while self.rest:
            await self._fill(1)
            chunk = self._buffer[: self.rest]
            del self._buffer[: self.rest]
            self.rest -= len(chunk)
            watch(bytes(chunk))
            self._writer.write(chunk)
            await self._writer.drain()

    async def _fill(self, size: int) -> None:
        while len(self._buffer) < size:
            await self._writer.drain()
            if not (data := await self._reader.read(CHUNK_BYTES)):
                raise EOFError
            self._buffer += data
