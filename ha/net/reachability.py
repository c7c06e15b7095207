"""Test whether addresses answer a TCP handshake.

The peer's kernel completes or refuses a handshake however busy the peer's processes are. So a pod with a full CPU or a
stalled disk still counts as reachable.
"""

from __future__ import annotations

import errno
import select
import socket
import struct
import time
from collections.abc import Mapping

__all__ = ["PERIOD_S", "SILENT_S", "Reachability"]

PERIOD_S = 1.0
"""The time between two handshakes with one address."""
SILENT_S = 2.0
"""An address is unreachable if a handshake gets no answer for this long. The kernel sends a second SYN after 1 s."""
FRESH_S = 5.0
"""Results expire if `check` is not called for this long."""
WAIT_S = 0.05
"""How long `check` waits for the handshakes that it has started."""
ANSWERED = {0: True, errno.ECONNREFUSED: True, errno.ECONNRESET: True}
ANSWERED |= dict.fromkeys((errno.EHOSTUNREACH, errno.ENETUNREACH, errno.ETIMEDOUT), False)
"""What the result of connect() says about the peer. Any other error is a problem of this pod."""


class Reachability:
    """Repeats a handshake with each address. One thread calls `check`, and any thread may read `results`."""

    def __init__(self) -> None:
        self._pending: dict[str, socket.socket] = {}
        self._began: dict[str, float] = {}
        self._results: Mapping[str, bool] = {}
        self._checked_at = 0.0

    @property
    def results(self) -> Mapping[str, bool]:
        """Whether each address has answered its last handshake. An address without a result yet is left out."""
        return self._results if time.monotonic() - self._checked_at < FRESH_S else {}

    @property
    def is_waiting(self) -> bool:
        """Whether a handshake has had no answer yet."""
        return bool(self._pending)

    def check(self, ports: Mapping[str, int]) -> None:
        """Start the handshakes that are due with these addresses, and collect the finished ones. Raises OSError."""
        for address in self._began.keys() - ports.keys():
            self._close(address)
            del self._began[address]
        results = {address: found for address, found in self.results.items() if address in ports}
        errors = {address: self._start(address, port) for address, port in ports.items()}
        until = time.monotonic() + WAIT_S
        for address, error in errors.items():
            if address in self._pending:
                error = self._finish(address, until)
            if error in ANSWERED:
                results[address] = ANSWERED[error]
        self._results, self._checked_at = results, time.monotonic()

    def _start(self, address: str, port: int) -> int:
        """Start a handshake if one is due. Return its error number, which is EINPROGRESS while there is no result."""
        now = time.monotonic()
        if address in self._pending or now - self._began.get(address, -PERIOD_S) < PERIOD_S - WAIT_S:
            return errno.EINPROGRESS
        connection = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
        connection.setblocking(False)
        # Close with a reset: a server that defers accepts then never sees this connection.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self._pending[address], self._began[address] = connection, now
        if (error := connection.connect_ex((address, port))) != errno.EINPROGRESS:
            self._close(address)
        return error

    def _finish(self, address: str, until: float) -> int:
        """Return the error number of a pending handshake, and close it unless that is EINPROGRESS."""
        # Read the clock before the socket: if this process was paused, the answer has arrived in the meantime.
        is_overdue = time.monotonic() - self._began[address] >= SILENT_S
        connection, poll = self._pending[address], select.poll()
        poll.register(connection, select.POLLOUT)
        if poll.poll(max(0.0, until - time.monotonic()) * 1000):
            error = connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        elif is_overdue:
            error = errno.ETIMEDOUT
        else:
            return errno.EINPROGRESS
        self._close(address)
        return error

    def _close(self, address: str) -> None:
        if connection := self._pending.pop(address, None):
            connection.close()
