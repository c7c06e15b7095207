"""Follow the messages of a relayed PostgreSQL session, to know when closing it interrupts nothing."""

from __future__ import annotations

from collections.abc import Iterator

from ha.pgpool.move_relay import ENCRYPTION_REQUESTS, HEADER, MAX_STARTUP_BYTES

__all__ = ["TransactionTracker"]

TYPE_AND_LENGTH = 5
READY_FOR_QUERY, NO_TRANSACTION = b"ZI"
ANSWERED = b"QSF"
"""Query, Sync and FunctionCall, to each of which the server answers with one ReadyForQuery."""
CONTINUING = b"pdcf"
"""A password and the messages of COPY, which belong to a request that has been counted."""


class _Messages:
    """Splits one direction's bytes into messages, without keeping their contents."""

    def __init__(self) -> None:
        self._header, self.left = b"", 0

    @property
    def is_complete(self) -> bool:
        return not (self._header or self.left)

    def types(self, data: bytes) -> Iterator[tuple[int, int]]:
        """Yield the type of each message that begins in these bytes. ReadyForQuery comes with its status."""
        data, at = self._header + data, self.left
        while at + TYPE_AND_LENGTH <= len(data):
            is_ready = data[at] == READY_FOR_QUERY
            if is_ready and at + TYPE_AND_LENGTH == len(data):
                break
            yield data[at], data[at + TYPE_AND_LENGTH] if is_ready else 0
            at += 1 + int.from_bytes(data[at + 1 : at + TYPE_AND_LENGTH])
        self._header, self.left = data[at:], max(0, at - len(data))


class TransactionTracker:
    """Takes all bytes of both directions. An encrypted session never counts as idle."""

    def __init__(self) -> None:
        self._client, self._server = _Messages(), _Messages()
        self._startup: bytes | None = b""
        """The first bytes of the client's messages that have no type; None after them."""
        self._awaits_encryption = self._is_opaque = self._is_in_request = False
        self._unanswered, self._status = 1, 0

    @property
    def is_idle(self) -> bool:
        """Whether the client has logged in, has all its answers, and is in no transaction."""
        is_answered = self._unanswered == 0 and not self._is_in_request
        is_complete = self._client.is_complete and self._server.is_complete
        return is_answered and is_complete and self._status == NO_TRANSACTION

    def from_client(self, data: bytes) -> None:
        """Note bytes on their way to the server."""
        if self._is_opaque:
            return
        if self._startup is not None:
            data = self._startup = self._startup + data
            if len(data) < HEADER:
                return
            if int.from_bytes(data[4:HEADER]) in ENCRYPTION_REQUESTS:
                self._startup, self._awaits_encryption = b"", True
                return
            self._startup, self._client.left = None, int.from_bytes(data[:4])
            # A TLS handshake without a request begins with what would be a huge length.
            self._is_opaque = self._client.left > MAX_STARTUP_BYTES
        for kind, _ in self._client.types(data):
            self._unanswered += kind in ANSWERED
            if kind not in CONTINUING:
                self._is_in_request = kind not in ANSWERED

    def from_server(self, data: bytes) -> None:
        """Note bytes on their way to the client."""
        if self._awaits_encryption:
            self._awaits_encryption, self._is_opaque = False, data != b"N"
        elif not self._is_opaque:
            for kind, status in self._server.types(data):
                if kind == READY_FOR_QUERY:
                    self._unanswered, self._status = self._unanswered - 1, status
