"""The program of the pods that join the source's Service during a move: pass each session to a pooler pod's relay.

Its port is open only while a relay has a server for such sessions. Until then the pod is unready, and the Service's
other pods serve the clients. The arguments are that port, and the relays' host and port.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
from contextlib import ExitStack, suppress
from functools import partial

from ha.base.pod_guard import EntryPoint, Kind
from ha.pgpool.move_relay import CLOSED, FORWARDED, Stream, listen, open_stream, pipe, retried

__all__ = ["forward"]

log = logging.getLogger("ha.forwarder")
CHECK_S = 2.0
PATIENCE_S = 20.0
"""The port closes when no relay has had a server for this long. A switch holds sessions for less."""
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


async def forward(own_port: int, host: str, port: int) -> None:
    """Forward sessions until cancelled."""

    async def serve(client: Stream, header: bytes, cleanup: ExitStack) -> None:
        relay = await retried(partial(_open_session, host, port, cleanup))
        relay[1].write(header)
        await pipe(client, relay)

    listener, clock = None, asyncio.get_running_loop().time
    worked_at = clock() - PATIENCE_S
    while True:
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
            log.warning("refusing sessions, because no pooler pod has a server for them; see `ha move`")
        await asyncio.sleep(CHECK_S)


if __name__ == "__main__":
    ENTRY_POINT.enter_or_exit("ha.pgpool.move_forwarder")
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s", stream=sys.stdout)
    # As PID 1, this process would ignore the signal.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    log.info("waiting until a pooler pod leads to the source; `ha move` shows what keeps it from that")
    asyncio.run(forward(int(sys.argv[1]), sys.argv[2], int(sys.argv[3])))
