"""pgpool's control port (PCP): its view of the servers, and attach and detach.

The protocol is what pgpool's own pcp_* commands speak (4.6.1, src/libs/pcp/pcp.c): a letter, the length of what follows
in 4 bytes that count themselves, text that ends with NUL. Those commands are a process each, here and in pgpool, and a
look would take six of them. Here it is one connection.
"""

from __future__ import annotations

import hashlib
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from io import BufferedRWPair

from ha.base.settings import Settings
from ha.pgpool.status import Backend

__all__ = ["PCP_USER", "Pcp", "PcpError", "md5"]

PCP_USER = "agent"
CALL_S = 2.0
"""Everything asked here comes from shared memory; node_info, which asks the servers too, takes as long as the slowest
of them (3 s with one frozen standby)."""
HEAD = struct.Struct("!ci")
SAID = 6
"""Fields of a backend that count: "CommandComplete", index, host, port, status, role; then come the statistics."""


class PcpError(RuntimeError):
    """pgpool did not answer, or answered something unknown."""


class Pcp:
    """The control port of this pod's pgpool."""

    def __init__(self, settings: Settings) -> None:
        self._port = settings.pgpool.pcp_port
        self.backends = len(settings.instances)
        self._password = settings.secrets.pcp_password

    def view(self) -> tuple[Backend, ...]:
        """All backends as pgpool sees them. Raises PcpError at the first that it does not tell."""
        with self._session() as stream:
            return tuple(_backend(_ask(stream, b"H", str(index)), index) for index in range(self.backends))

    def attach(self, index: int) -> None:
        """Use this backend again. Raises PcpError."""
        with self._session() as stream:
            _ask(stream, b"C", str(index))

    def detach(self, index: int) -> None:
        """Stop using this backend, which also makes pgpool look for its primary. Raises PcpError."""
        with self._session() as stream:
            _ask(stream, b"D", str(index))

    @contextmanager
    def _session(self) -> Iterator[BufferedRWPair]:
        try:
            with (
                socket.create_connection(("127.0.0.1", self._port), timeout=CALL_S) as connection,
                connection.makefile("rwb") as stream,
            ):
                salt = _ask(stream, b"M")
                _ask(stream, b"R", f"{PCP_USER}\0{_proof(self._password, salt)}")
                yield stream
                stream.write(HEAD.pack(b"X", 4))
        except OSError as error:
            raise PcpError(f"PCP at port {self._port}: {error}") from error


def _proof(password: str, salt: bytes) -> str:
    """The password as pool_md5_encrypt hides it: pcp.conf has its MD5, the user and this connection's salt follow."""
    kept = md5(password.encode())
    return md5(md5(kept + PCP_USER.encode()) + salt).decode()


def md5(text: bytes) -> bytes:
    """The only digest that PCP knows, in hexadecimal; pcp.conf keeps a password as this."""
    return hashlib.md5(text, usedforsecurity=False).hexdigest().encode()


def _ask(stream: BufferedRWPair, letter: bytes, text: str = "") -> bytes:
    """Return the answer to one question, which has its letter in lower case."""
    sent = text.encode() + b"\0" if text else b""
    stream.write(HEAD.pack(letter, len(sent) + 4) + sent)
    stream.flush()
    while True:
        kind, size = HEAD.unpack(_read(stream, HEAD.size))
        payload = _read(stream, size - 4)
        if kind == letter.lower():
            return payload
        # N is a notice, which the answer follows.
        if kind != b"N":
            why = b"; ".join(part[1:] for part in payload.split(b"\0") if part).decode(errors="replace")
            raise PcpError(f"PCP {letter.decode()} {text.split(chr(0))[0]}: {why[:200] or 'no answer'}")


def _read(stream: BufferedRWPair, size: int) -> bytes:
    read = stream.read(size)
    if len(read) < size:
        raise ConnectionResetError("it hung up")
    return read


def _backend(payload: bytes, index: int) -> Backend:
    fields = payload.decode().split("\0")
    if len(fields) < SAID or fields[1] != str(index):
        raise PcpError(f"PCP told nothing of backend {index}: {payload[:200]!r}")
    return Backend(index, fields[2].split(".", 1)[0], status=fields[4], role=fields[5])
