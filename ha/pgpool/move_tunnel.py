"""During a move, carry PgBouncer's server connections to the source, with the TLS that `move.from` asks for.

PgBouncer has one TLS mode for all servers, which must verify the instances. It does not apply that mode to a Unix
socket, so it reaches the source through this one. As a program, this runs the tunnel and the relay (move_relay.py). It
is a child of the pooler agent (move_route.py), which writes each new route to its standard input.
"""

from __future__ import annotations

import asyncio
import json
import ssl
import sys
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import cache

from ha.net.tls import SSL_REQUEST
from ha.pgpool.move_relay import CLOSED, STARTUP_S, Destination, Relay, Stream, listen, open_stream
from ha.pgpool.move_session import carry

__all__ = ["SOCKET_FOLDER", "Source"]

SOCKET_FOLDER = "@kube-flask-source"
"""PgBouncer's `host` for the tunnel. The socket is in the abstract namespace, so no file is left behind."""


@dataclass(frozen=True)
class Source:
    """The source's primary, libpq's `sslmode` for it, and its CAs if that mode verifies. The name is not checked."""

    address: str
    port: int
    sslmode: str
    ca: str = ""


@cache
def _context(ca: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    if ca:
        context.load_verify_locations(cadata=ca)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    else:
        context.verify_mode = ssl.CERT_NONE
    return context


class Tunnel:
    """PgBouncer's open connections to the source."""

    def __init__(self) -> None:
        self._source: Source | None = None
        self._is_known = asyncio.Event()
        self._open = set[asyncio.StreamWriter]()

    def lead_to(self, source: Source) -> None:
        """Set the source. Close the connections to its former primary."""
        if source != self._source:
            for writer in self._open:
                writer.transport.abort()
        self._source = source
        self._is_known.set()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Carry one connection. If the source cannot be reached, close it, so that PgBouncer tries again."""
        with ExitStack() as cleanup, suppress(*CLOSED):
            cleanup.callback(writer.close)
            async with asyncio.timeout(STARTUP_S):
                # PgBouncer may get its new entries before this process has read the route.
                await self._is_known.wait()
                self._open.add(writer)
                cleanup.callback(self._open.remove, writer)
                server = await self._connect(cleanup)
            await carry((reader, writer), server)

    async def _connect(self, cleanup: ExitStack) -> Stream:
        source = self._source
        assert source is not None
        reader, writer = await open_stream(source.address, source.port, cleanup)
        if source.sslmode != "disable":
            writer.write(SSL_REQUEST)
            # More than one byte would be clear text that is later taken for a part of the encrypted session.
            answer = await reader.read(2)
            try:
                if answer == b"S":
                    await writer.start_tls(_context(source.ca))
                elif answer != b"N" or source.sslmode != "prefer":
                    raise ConnectionRefusedError("it offers none")
            except OSError as error:
                print(f"no TLS with the source for sslmode={source.sslmode}: {error}", flush=True)
                raise
        return reader, writer


async def _main(port: int) -> None:
    relay, tunnel, orders = Relay(), Tunnel(), asyncio.StreamReader(limit=1 << 20)
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(orders), sys.stdin
    )
    await asyncio.start_unix_server(tunnel.serve, f"\0{SOCKET_FOLDER[1:]}/.s.PGSQL.{port}", backlog=1024)
    await listen(port, relay.serve)
    async for line in orders:
        to, source = json.loads(line)
        relay.lead_to(Destination(**to))
        if source:
            tunnel.lead_to(Source(**source))


if __name__ == "__main__":
    asyncio.run(_main(int(sys.argv[1])))
