"""Limit the size and the duration of requests to our HTTP server, whatever their headers say."""

from __future__ import annotations

import io
import re
import socket
import time
from contextlib import suppress
from email.message import Message
from http import HTTPStatus
from http.client import HTTPException

__all__ = ["MAX_BODY", "Incoming", "RequestRefused", "body_length"]

MAX_BODY = 64 * 1024
MAX_HEAD = 2 * MAX_BODY
"""The most bytes of request line and headers; the request line alone may take half of them."""
REQUEST_S = 5.0
"""The time limit for receiving one request, and the idle timeout between two requests on a connection."""
LEAST_S = 0.001
"""The shortest timeout. It is above 0, so that bytes that arrived while this process was paused are still read."""
PARTING_S = 1.0


class RequestRefused(Exception):
    """The server refuses the request. Its body may not have been read yet."""

    def __init__(self, status: HTTPStatus, why: str) -> None:
        super().__init__(why)
        self.status = status


def body_length(headers: Message) -> int:
    """Return the body's length. Raises RequestRefused if the headers do not state it as RFC 9112 requires."""
    if headers.defects:
        # The lines after a malformed header would be mistaken for the body or for the next request.
        raise RequestRefused(HTTPStatus.BAD_REQUEST, "the headers cannot be read")
    if "Transfer-Encoding" in headers:
        raise RequestRefused(HTTPStatus.LENGTH_REQUIRED, "send the body with a Content-Length")
    lengths = headers.get_all("Content-Length", ["0"])
    digits = lengths[0].strip(" \t")
    if len(lengths) > 1 or not re.fullmatch("[0-9]+", digits):
        raise RequestRefused(HTTPStatus.BAD_REQUEST, "Content-Length must be one whole number")
    # Check the number of digits first, because int() raises an error for thousands of them.
    if len(digits.lstrip("0")) > len(str(MAX_BODY)) or int(digits) > MAX_BODY:
        raise RequestRefused(
            HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the body may have {MAX_BODY} bytes at most"
        )
    return int(digits)


class Incoming(io.RawIOBase):
    """The reading side of a connection. Raises HTTPException after too many bytes, TimeoutError after too long."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._left = 0
        self._until: float | None = None

    def expect_request(self) -> None:
        """Reset the limits for the next request."""
        self._left, self._until = MAX_HEAD, None

    def expect_body(self) -> None:
        """Reset the size limit for the body. The request's time limit keeps running."""
        self._left = MAX_BODY

    def readable(self) -> bool:
        """Return True, as io.BufferedReader requires."""
        return True

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]
        """Receive the bytes that have arrived, within the request's limits."""
        if not self._left:
            raise HTTPException("the request is too long")
        wait_s = REQUEST_S if self._until is None else self._until - time.monotonic()
        self._connection.settimeout(max(wait_s, LEAST_S))
        try:
            size = self._connection.recv_into(buffer[: self._left])
        finally:
            # The response gets its own timeout.
            self._connection.settimeout(REQUEST_S)
        if self._until is None:
            self._until = time.monotonic() + REQUEST_S
        self._left -= size
        return size

    def close_gracefully(self) -> None:
        """Drain the input before closing. With unread bytes, the kernel would send a reset and drop the response."""
        until, left = time.monotonic() + PARTING_S, 4 * MAX_BODY
        with suppress(OSError):
            self._connection.shutdown(socket.SHUT_WR)
            while left > 0 and (wait_s := until - time.monotonic()) > 0:
                self._connection.settimeout(wait_s)
                if not (size := len(self._connection.recv(min(left, 8192)))):
                    return
                left -= size
