"""The program of the pods that join the source's Service during a move: pass each session to a pooler pod's relay.

Its port is open only while a relay has a server for such sessions. Until then the pod is unready, and the Service's
other pods serve the clients. After SIGTERM it closes each session between two transactions, and exits with the last.
The arguments are that port, and the relays' host and port.
"""

from __future__ import annotations

import asyncio
import logging
import signal
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial

from ha.base.pod_guard import EntryPoint, Kind
from ha.pgpool.move_relay import CHUNK_BYTES, CLOSED, FORWARDED, Stream, listen, open_stream, retried
from ha.pgpool.transaction_tracker import TransactionTracker

__all__ = ["forward"]

log = logging.getLogger("ha.forwarder")
CHECK_S = 2.0
PATIENCE_S = 20.0
"""The port closes when no relay has had a server for this long. A switch holds sessions for less."""
FIRST_STATEMENT_S = 1.0
"""A client that has just logged in gets this long for its statements, before an idle session is closed."""
SHUTDOWN = b"SFATAL\0VFATAL\0C57P01\0Mterminating connection because the forwarder of the move stops\0\0"
"""The fields of an error with the code admin_shutdown, after which drivers connect again."""
ENTRY_POINT = EntryPoint(
    "a move's forwarder", Kind.OTHER, lambda pod: f"to see the move, run `{pod.ha_command(['move'])}`"
)


async def _open_session(host: str, port: int, cleanup: ExitStack) -> Stream | None:
    """Return a connection through a relay to its server, or None if the relay has given up. Raises CLOSED."""
    with ExitStack() as attempt:
        reader, writer = await open_stream(host, port, attempt)
        writer.write(FORWARDED)
        if await reader.readexactly(len(FORWARDED)) != FORWARDED:
            return None
        cleanup.push(attempt.pop_all())
        return reader, writer


class _Session:
    """A client's session, from its first bytes on."""

    def __init__(self, client: Stream) -> None:
        self._client, self._tracker, self._is_closing = client, TransactionTracker(), False

    async def run(self, header: bytes, relay: Stream) -> None:
        """Copy bytes in both directions until one side closes."""
        self._tracker.from_client(header)
        relay[1].write(header)
        await asyncio.gather(
            self._copy(self._client[0], relay[1], self._tracker.from_client),
            self._copy(relay[0], self._client[1], self._tracker.from_server),
        )

    def close_when_idle(self) -> None:
        """Close the session now, or after its transaction."""
        self._is_closing = True
        if self._tracker.is_idle and not self._client[1].is_closing():
            self._client[1].write(b"E" + (len(SHUTDOWN) + 4).to_bytes(4) + SHUTDOWN)
            self._client[1].close()

    async def _copy(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, note: Callable[[bytes], None]
    ) -> None:
        with suppress(*CLOSED):
            # A statement that arrives after the error must not run.
            while (data := await reader.read(CHUNK_BYTES)) and not self._client[1].is_closing():
                note(data)
                writer.write(data)
                if self._is_closing:
                    self.close_when_idle()
                await writer.drain()
        writer.close()


async def forward(own_port: int, host: str, port: int) -> None:
    """Forward sessions until SIGTERM, and then until all of them have closed."""
    sessions: set[_Session] = set()

    async def serve(client: Stream, header: bytes, cleanup: ExitStack) -> None:
        sessions.add(session := _Session(client))
        cleanup.callback(sessions.discard, session)
        await session.run(header, await retried(partial(_open_session, host, port, cleanup)))
        # The last answer may still be in this process's buffer.
        await client[1].wait_closed()

    listener, stop, loop = None, asyncio.Event(), asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, stop.set)
    clock = loop.time
    worked_at = clock() - PATIENCE_S
    while not stop.is_set():
        with ExitStack() as cleanup, suppress(*CLOSED):
            if await asyncio.wait_for(_open_session(host, port, cleanup), CHECK_S):
                worked_at = clock()
        works = clock() - worked_at < PATIENCE_S
        if works and listener is None:
            listener = await listen(own_port, serve)
            log.info("accepting sessions")
        elif listener is not None and not works:
            listener.close()
            listener = None
            log.warning(
                "refusing sessions, because no pooler pod has a server for them; see `kube-flask move`"
            )
        with suppress(TimeoutError):
            await asyncio.wait_for(stop.wait(), CHECK_S)
    if listener is not None:
        listener.close()
    await _drain(sessions)


async def _drain(sessions: set[_Session]) -> None:
    """Return when all sessions have closed. The pod's grace period limits the wait."""
    log.info("stopping: waiting for %d sessions", len(sessions))
    while True:
        await asyncio.sleep(FIRST_STATEMENT_S)
        if not sessions:
            return
        for session in sessions:
            session.close_when_idle()


if __name__ == "__main__":
    ENTRY_POINT.enter_or_exit("ha.pgpool.move_forwarder")
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s", stream=sys.stdout)
    log.info(
        "waiting until a pooler pod leads to the source; `kube-flask move` shows what keeps it from that"
    )
    asyncio.run(forward(int(sys.argv[1]), sys.argv[2], int(sys.argv[3])))
