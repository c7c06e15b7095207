"""Runs in a pod, writes rows through the old Service, and prints each attempt as a line of JSON.

One client keeps its session and reconnects after an error. The other logs in for each write, also while earlier logins
wait. libpq's environment variables name the database. Both finish their attempts and exit when STOP exists.
"""

import json
import os
import select
import socket
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ

INTERVAL_S, TIMEOUT_S, LOGINS_AT_ONCE = 0.5, 150, 10
STOP = Path("/tmp/stop")


class Session:
    """A connection that knows its local port, by which the test finds the pod that the Service chose."""

    def __init__(self, client: str) -> None:
        """Create a session that has not logged in yet."""
        self.client, self.connection, self.port, self.opened = client, None, 0, 0.0

    def write(self) -> None:
        """Insert one row, after logging in if necessary, and print the outcome."""
        token, began, stage, error = uuid.uuid4().hex, time.time(), "login", ""
        try:
            if not self.connection:
                self.port, self.opened = 0, began
                self.connection = psycopg2.connect("", async_=True)
                self._wait(began)
            stage, cursor = "write", self.connection.cursor()
            cursor.execute("INSERT INTO writes (token) VALUES (%s)", [token])
            self._wait(began)
        except (psycopg2.Error, OSError) as failure:
            error = " ".join(str(failure).split()) or repr(failure)
            self.close()
        attempt = {"client": self.client, "token": token, "began": began, "ended": time.time()}
        attempt |= {"stage": stage, "error": error, "port": self.port, "opened": self.opened}
        os.write(sys.stdout.fileno(), f"{json.dumps(attempt)}\n".encode())

    def _wait(self, began: float) -> None:
        while True:
            with suppress(OSError), socket.socket(fileno=os.dup(self.connection.fileno())) as copy:
                self.port = copy.getsockname()[1]
            if (state := self.connection.poll()) == POLL_OK:
                return
            waiting = ([self.connection], []) if state == POLL_READ else ([], [self.connection])
            if not any(select.select(*waiting, [], max(began + TIMEOUT_S - time.time(), 0))):
                raise TimeoutError(f"no response within {TIMEOUT_S} s")

    def close(self) -> None:
        """End the session."""
        if self.connection:
            self.connection.close()
        self.connection = None


def keep_session() -> None:
    """Write in one session for as long as it lasts."""
    session = Session("session")
    while not STOP.exists():
        session.write()
        time.sleep(INTERVAL_S)
    session.close()


def log_in_once(free: threading.Semaphore) -> None:
    """Log in, write and log out."""
    session = Session("logins")
    session.write()
    session.close()
    free.release()


def main() -> None:
    """Run both clients."""
    free = threading.Semaphore(LOGINS_AT_ONCE)
    with ThreadPoolExecutor(LOGINS_AT_ONCE + 1) as pool:
        kept = pool.submit(keep_session)
        while not kept.done():
            if free.acquire(blocking=False):
                pool.submit(log_in_once, free)
            time.sleep(INTERVAL_S)
        kept.result()


if __name__ == "__main__":
    main()
