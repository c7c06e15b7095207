"""A link: a lasting connection between two agents, on which each side sends JSON values, one on each line.

A link begins as an HTTP request (http.py), so it has the same port, TLS and token. The client sends the first line.
"""

from __future__ import annotations

import json
import select
import socket
import ssl
import struct
import threading
import time
from contextlib import suppress
from typing import Any

__all__ = ["Link", "close_when_unreachable"]

MAX_BYTES = 1 << 20
"""The longest message."""
CHUNK_BYTES = 1 << 16
"""More than a TLS record has, so that no decrypted byte stays in OpenSSL, where poll(2) would not see it."""
UNREACHABLE_S = 10
"""The kernel closes a link whose other end has acknowledged nothing for this long, as on a node that has failed."""
TCP_INFO = struct.Struct("2xB53xI")
"""The fields tcpi_retransmits and tcpi_last_ack_recv (in ms) of Linux's struct tcp_info."""


def close_when_unreachable(connection: socket.socket, after_s: int) -> None:
    """Make the kernel close the connection if the other kernel acknowledges neither data nor keepalive probes."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
        connection.setsockopt(socket.IPPROTO_TCP, option, max(1, after_s // 3))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1000 * after_s)


class Link:
    """One end of a link. Any thread may send, and one thread receives and closes."""

    def __init__(self, connection: socket.socket, unreachable_s: int = UNREACHABLE_S) -> None:
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        close_when_unreachable(connection, unreachable_s)
        self._connection, self._unparsed = connection, b""
        self.address = ""
        """The IP address of the other end, unless that has already reset the connection."""
        with suppress(OSError):
            self.address = connection.getpeername()[0].removeprefix("::ffff:")
        # OpenSSL allows one thread at a time on a connection. No thread waits for the network while it holds the lock.
        self._lock = threading.Lock()
        self._readable = select.poll()
        self._readable.register(connection, select.POLLIN)

    def send(self, message: Any) -> None:
        """Send without waiting. If that is not possible, the link breaks, which `receive` reports at both ends."""
        line = json.dumps(message).encode() + b"\n"
        with self._lock:
            try:
                self._connection.sendall(line)
            except OSError:
                with suppress(OSError):
                    # SSLSocket.shutdown would turn TLS off for what is left to read.
                    socket.socket.shutdown(self._connection, socket.SHUT_RDWR)

    def unacknowledged_s(self) -> float:
        """Return how long ago the other kernel last acknowledged anything, or 0 unless data is being retransmitted."""
        try:
            info = self._connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO.size)
        except OSError:
            return 0.0
        retransmits, since_ack_ms = TCP_INFO.unpack(info)
        return float(since_ack_ms) / 1000 if retransmits else 0.0

    def receive(self, within_s: float) -> list[Any]:
        """Return all messages that have arrived, or none after `within_s`. Raises OSError if the link is broken."""
        deadline = time.monotonic() + within_s
        while self._readable.poll(max(0.0, deadline - time.monotonic()) * 1000):
            self._read()
            *lines, self._unparsed = self._unparsed.split(b"\n")
            if len(self._unparsed) > MAX_BYTES:
                raise ConnectionAbortedError("a message is too long")
            if lines:
                try:
                    return [json.loads(line) for line in lines]
                except (ValueError, RecursionError) as error:
                    raise ConnectionAbortedError("a message is not JSON") from error
        return []

    def _read(self) -> None:
        with self._lock, suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
            while len(self._unparsed) <= MAX_BYTES:
                if not (chunk := self._connection.recv(CHUNK_BYTES)):
                    raise ConnectionResetError("the other agent has closed the link")
                self._unparsed += chunk

    def close(self) -> None:
        """Close the connection. Later messages are dropped."""
        with self._lock:
            self._connection.close()
