"""During a move, relay whole sessions to the source until the switch, and to this pod's pgpool afterwards.

The server authenticates the client, and TLS passes through, so every driver works as it does without the relay. It runs
in the process of move_tunnel.py.
"""

from __future__ import annotations

import asyncio
import resource
import socket
from collections.abc import Awaitable, Callable, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field

__all__ = [
    "CLOSED",
    "FORWARDED",
    "HEADER",
    "STARTUP_S",
    "Destination",
    "Relay",
    "Stream",
    "listen",
    "open_stream",
    "pipe",
    "renamed",
    "retried",
]

FORWARDED = b"forward\n"
"""A forwarder pod sends this first, and gets it back once its session has a server, or waits for a pause."""
HEADER = len(FORWARDED)
"""The size of the length and the code that begin a client's first message."""
ENCRYPTION_REQUESTS, CANCEL_REQUEST = (80877103, 80877104), 80877102
TLS_HANDSHAKE = 0x16
MAX_STARTUP_BYTES = 10000
CHUNK_BYTES = 1 << 16
STARTUP_S, CONNECT_S, RETRY_S = 15.0, 2.0, 0.05
WAIT_S = 30.0
"""How long a login waits for a server. This is longer than a switch can hold it, and a pause does not count."""
ESTABLISHED = b"\x01"
"""The first byte of TCP_INFO while neither side has closed the connection."""
KEEPALIVE = {socket.TCP_KEEPIDLE: 10, socket.TCP_KEEPINTVL: 5, socket.TCP_KEEPCNT: 3}
CLOSED = (OSError, EOFError)

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@dataclass(frozen=True)
class Destination:
    """Where new sessions go. Without an address they wait.

    - databases: the name on that server of each database that has another name here.
    - takes_forwarded: whether this server is known to have the data that the source's own clients expect.
    - closes_forwarded: whether those clients are back on the source, so that their open sessions must not write here.
    - is_paused: whether sessions wait for the copy of a pause, which may take minutes.
    """

    address: str = ""
    port: int = 0
    databases: Mapping[str, str] = field(default_factory=dict)
    requires_tls: bool = False
    takes_forwarded: bool = False
    closes_forwarded: bool = False
    is_paused: bool = False


class Refused(Exception):
    """A login cannot be served. The text is for the client."""


def renamed(startup: bytes, databases: Mapping[str, str]) -> bytes:
    """Return a startup message that asks for its database under the server's name for it."""
    words = startup[HEADER:].split(b"\0")[:-2]
    values = dict(zip(words[::2], words[1::2], strict=False))
    name = (values.get(b"database") or values.get(b"user", b"")).decode(errors="replace")
    if name not in databases:
        return startup
    values[b"database"] = databases[name].encode()
    body = startup[4:HEADER] + b"".join(b"%s\0%s\0" % pair for pair in values.items()) + b"\0"
    return (len(body) + 4).to_bytes(4) + body


def _error_message(text: str) -> bytes:
    """Return a fatal error with the code cannot_connect_now."""
    body = b"SFATAL\0VFATAL\0C57P03\0M%s\0\0" % text.encode()
    return b"E" + (len(body) + 4).to_bytes(4) + body


def _keep_alive(writer: asyncio.StreamWriter) -> None:
    """Notice a dead node, because the peer on the other side sees only this healthy process."""
    connection = writer.get_extra_info("socket")
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in KEEPALIVE.items():
        connection.setsockopt(socket.IPPROTO_TCP, option, value)


def _has_left(writer: asyncio.StreamWriter) -> bool:
    """Return whether the peer has closed, also if its last bytes have not been read."""
    connection = writer.get_extra_info("socket")
    return writer.is_closing() or connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) != ESTABLISHED


async def open_stream(host: str, port: int, cleanup: ExitStack) -> Stream:
    """Connect, and leave the closing to `cleanup`. Raises OSError."""
    reader, writer = await asyncio.wait_for(asyncio.open_connection(host, port), CONNECT_S)
    cleanup.callback(writer.close)
    _keep_alive(writer)
    return reader, writer


async def retried[Result](
    attempt: Callable[[], Awaitable[Result | None]], is_paused: Callable[[], bool] = bool
) -> Result:
    """Repeat an attempt to reach a server until it has a result. Raises Refused."""
    with suppress(TimeoutError):
        async with asyncio.timeout(WAIT_S) as timeout:
            while True:
                if is_paused():
                    timeout.reschedule(asyncio.get_running_loop().time() + WAIT_S)
                try:
                    if (result := await attempt()) is not None:
                        return result
                    await asyncio.sleep(RETRY_S)
                except CLOSED:
                    await asyncio.sleep(4 * RETRY_S)
    raise Refused("the database is being moved, and neither side is available; see `kube-flask move`")


async def pipe(client: Stream, server: Stream) -> None:
    """Copy bytes in both directions until one side closes."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(*CLOSED):
            while data := await reader.read(CHUNK_BYTES):
                writer.write(data)
                await writer.drain()
        writer.close()

    await asyncio.gather(copy(client[0], server[1]), copy(server[0], client[1]))


async def listen(port: int, serve: Callable[[Stream, bytes, ExitStack], Awaitable[None]]) -> asyncio.Server:
    """Call `serve` for each client with its first bytes, so that a port check reaches no server."""

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with ExitStack() as cleanup, suppress(*CLOSED):
            cleanup.callback(writer.close)
            _keep_alive(writer)
            try:
                await serve((reader, writer), await _read(reader, HEADER), cleanup)
            except Refused as refusal:
                writer.write(_error_message(str(refusal)))

    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    return await asyncio.start_server(accept, port=port, backlog=1024)


async def _read(reader: asyncio.StreamReader, count: int) -> bytes:
    return await asyncio.wait_for(reader.readexactly(count), STARTUP_S)


async def _read_startup(client: Stream, server: Stream, header: bytes) -> bytes | None:
    """Pass on the client's messages before its startup message, and return that. Raises Refused.

    Return None if no such message can be read, because the session is encrypted or only cancels a statement.
    """
    while int.from_bytes(header[4:]) in ENCRYPTION_REQUESTS:
        server[1].write(header)
        client[1].write(answer := await _read(server[0], 1))
        if answer != b"N":
            return None
        header = await _read(client[0], HEADER)
    if header[0] == TLS_HANDSHAKE or int.from_bytes(header[4:]) == CANCEL_REQUEST:
        server[1].write(header)
        return None
    if not HEADER < (length := int.from_bytes(header[:4])) <= MAX_STARTUP_BYTES:
        raise Refused("invalid length of startup packet")
    return header + await _read(client[0], length - HEADER)


class Relay:
    """The open sessions, and the destination of new ones."""

    def __init__(self) -> None:
        self._to = Destination()
        self._sessions: dict[asyncio.StreamWriter, tuple[tuple[str, int], bool]] = {}
        """Each session's server, and whether it came through a forwarder."""

    def lead_to(self, to: Destination) -> None:
        """Set the destination. Close the sessions with any other server, which no longer has the newest data."""
        self._to = to
        for writer, (server, is_forwarded) in self._sessions.items():
            if (to.address and server != (to.address, to.port)) or (is_forwarded and to.closes_forwarded):
                writer.transport.abort()

    async def serve(self, client: Stream, header: bytes, cleanup: ExitStack) -> None:
        """Relay one session. Raises Refused and CLOSED."""
        is_forwarded = header == FORWARDED

        async def accept_forwarded() -> bytes:
            client[1].write(FORWARDED)
            return await _read(client[0], HEADER)

        # Without an answer, the forwarder would give up its sessions and become unready.
        if is_accepted := is_forwarded and self._to.is_paused:
            header = await accept_forwarded()
        server, to = await self._connect(client, cleanup, is_forwarded=is_forwarded)
        if is_forwarded and not is_accepted:
            header = await accept_forwarded()
        if startup := await _read_startup(client, server, header):
            if to is not self._to:
                # The server does not list a slow client before this message, so no switch or restart has waited for it.
                server[1].close()
                server, to = await self._connect(client, cleanup, is_forwarded=is_forwarded)
            if to.requires_tls:
                raise Refused("TLS is required by tls.mode or by move.from, so connect with sslmode=require")
            server[1].write(renamed(startup, to.databases))
        await pipe(client, server)

    async def _connect(
        self, client: Stream, cleanup: ExitStack, *, is_forwarded: bool
    ) -> tuple[Stream, Destination]:
        """Wait for a destination, and connect to it. Raises Refused."""

        async def attempt() -> tuple[Stream, Destination] | None:
            to = self._to
            if to.is_paused and _has_left(client[1]):
                # After a long pause, the abandoned logins would take all of the server's connection slots.
                raise Refused("the client has left")
            if not to.address or (is_forwarded and not to.takes_forwarded):
                return None
            server = await open_stream(to.address, to.port, cleanup)
            if to != self._to:
                server[1].close()
                return None
            return server, to

        server, to = await retried(attempt, lambda: self._to.is_paused)
        self._sessions[server[1]] = (to.address, to.port), is_forwarded
        cleanup.callback(self._sessions.pop, server[1])
        return server, to
