"""Writes and reads through asyncpg with command_timeout. timeouts.py describes the arguments and the output."""

import asyncio
import os
import sys
from contextlib import suppress
from itertools import chain, count, repeat

import asyncpg

TIMEOUT_S, CONNECT_S = int(os.environ["TIMEOUT_S"]), int(os.environ["CONNECT_S"])
ERRORS = (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)


class Session:
    """A connection that is replaced after an error."""

    def __init__(self, client: str) -> None:
        self.name, _, self._port = client.partition("=")
        self._connection: asyncpg.Connection | None = None

    async def retry(self, statement: str, *values: str) -> object:
        """Run a statement until it succeeds, and return its first value."""
        pauses = chain((0.1, 0.5, 1), repeat(2))
        while True:
            try:
                self._connection = self._connection or await asyncpg.connect(
                    port=int(self._port),
                    timeout=CONNECT_S,
                    command_timeout=TIMEOUT_S,
                    server_settings={"application_name": self.name},
                )
                return await self._connection.fetchval(statement, *values)
            except ERRORS as error:
                print(self.name, "failed", repr(error), flush=True)
                await self._close()
                await asyncio.sleep(next(pauses))

    async def _close(self) -> None:
        if self._connection:
            # terminate() would drop the cancel request that asyncpg is about to send.
            with suppress(*ERRORS):
                await asyncio.wait_for(self._connection.close(), TIMEOUT_S)
            self._connection = None


async def write(session: Session, writer: int) -> None:
    """Insert one row after another."""
    for number in count():
        row = f"{session.name}/{writer}/{number}"
        await session.retry(os.environ["INSERT"], row)
        print(session.name, "stored", row, flush=True)
        await asyncio.sleep(int(os.environ["EVERY_MS"]) / 1000)


async def read(session: Session) -> None:
    """Read the newest rows again and again."""
    while True:
        print(session.name, "read", await session.retry(os.environ["SELECT"]), flush=True)
        await asyncio.sleep(int(os.environ["EVERY_MS"]) / 1000)


async def main() -> None:
    """Run the reader and the writers of each client."""
    async with asyncio.TaskGroup() as tasks:
        for client in sys.argv[1:]:
            tasks.create_task(read(Session(client)))
            for writer in range(int(os.environ["WRITERS"])):
                tasks.create_task(write(Session(client), writer))


asyncio.run(main())
