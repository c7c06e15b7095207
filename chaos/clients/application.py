"""An ordinary application: it runs in a pod, connects by DNS name, and has only the options of a role's Secret.

The other workloads give up after 1 s, so they do not show how long a client hangs. This script is sent to the pod on
standard input, followed by one line of JSON with its plan. It needs only psycopg2, prints one event per line as
chaos/observers/recorder.py does, and exits when standard input closes.
"""

from __future__ import annotations

import itertools
import json
import os
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import psycopg2
from psycopg2.extensions import connection

CONNECT, READ, SESSION, HTTP = "application", "application-read", "application-session", "todos-application"
"""The workloads: writes and reads on new connections, writes on open sessions, and HTTP requests."""
SESSIONS = 12
"""Each writes once a second. The chance that all of them use the same one of two pooler pods is 1 in 2,048."""
HTTP_TIMEOUT_S = 30.0
END_S = 2.5
"""How long unfinished operations get at the end. It is above the time from which an operation counts as slow."""
INSERT = "INSERT INTO chaos_ledger (value) VALUES (%s)"


class NotSent(Exception):
    """The connection could not be opened, so nothing was written."""


class Application:
    """The clients of one run. Each operation has a thread, so that one that hangs delays no other."""

    def __init__(self, run: str) -> None:
        self._run, self._numbers = run, itertools.count()
        self._pending: dict[str, dict[str, Any]] = {}
        self._lock, self._stop = threading.Lock(), threading.Event()

    def repeat(self, workload: str, rate: float, work: Callable[[str], None]) -> None:
        """Start `work` with a new value `rate` times a second."""

        def schedule() -> None:
            while not self._stop.wait(1 / rate):
                _start(lambda: self._record(workload, work))

        _start(schedule)

    def keep_session(self, dsn: str) -> None:
        """Write once a second on one connection, and open another after an error."""
        held: list[connection] = []

        def write(value: str) -> None:
            held[:] = held or [_connect(dsn)]
            held[0].cursor().execute(INSERT, (value,))

        def loop() -> None:
            while not self._stop.wait(1.0):
                if not self._record(SESSION, write) and held:
                    held.pop().close()

        _start(loop)

    def finish(self) -> None:
        """Start no more operations, and report those that still hang."""
        with self._lock:
            self._stop.set()
        deadline = time.monotonic() + END_S
        while self._pending and time.monotonic() < deadline:
            time.sleep(0.05)
        for value in list(self._pending):
            self._report(value, "unknown", "still waiting at the end of the run")

    def _record(self, workload: str, work: Callable[[str], None]) -> bool:
        value, sent = f"{self._run}-{workload}-{next(self._numbers)}", time.monotonic()
        kind = "read" if workload == READ else "operation"
        with self._lock:
            if self._stop.is_set():
                return False
            self._pending[value] = {"kind": kind, "workload": workload, "intended": sent, "sent": sent}
        try:
            work(value)
        except Exception as error:  # noqa: BLE001  every failure is a result
            outcome = "fail" if isinstance(error, NotSent) else "unknown"
            self._report(value, outcome, " ".join(str(error).split())[:200])
            return False
        self._report(value, "ok", "")
        return True

    def _report(self, value: str, outcome: str, error: str) -> None:
        with self._lock:
            if begun := self._pending.get(value):
                ended = {"value": value, "completed": time.monotonic(), "outcome": outcome, "error": error}
                print(json.dumps(begun | ended), flush=True)
                # Only now, because the process exits as soon as nothing is pending.
                del self._pending[value]


def _start(work: Callable[[], object]) -> None:
    threading.Thread(target=work, daemon=True).start()


def _connect(dsn: str) -> connection:
    try:
        conn: connection = psycopg2.connect(dsn)
    except psycopg2.Error as error:
        raise NotSent(error) from error
    conn.autocommit = True
    return conn


def _on_new_connection(dsns: Sequence[str], statement: str) -> Callable[[str], None]:
    turns = itertools.cycle(dsns)

    def work(value: str) -> None:
        with closing(_connect(next(turns))) as conn:
            conn.cursor().execute(statement, (value,))

    return work


def _post(url: str) -> Callable[[str], None]:
    def work(value: str) -> None:
        body, headers = json.dumps({"title": value}).encode(), {"Content-Type": "application/json"}
        with urllib.request.urlopen(urllib.request.Request(url, body, headers), timeout=HTTP_TIMEOUT_S):
            pass

    return work


def main() -> None:
    """Run the plan on standard input: `run`, `rate`, the DSNs `write` and `read`, and the URL `http`."""
    plan = json.loads(sys.stdin.readline())
    boot = Path("/proc/sys/kernel/random/boot_id").read_text()
    print(json.dumps({"kind": "clock", "monotonic": time.monotonic(), "boot": boot}), flush=True)
    application, rate = Application(plan["run"]), plan["rate"]
    application.repeat(CONNECT, rate, _on_new_connection(plan["write"], INSERT))
    if plan["read"]:
        application.repeat(READ, rate / 2, _on_new_connection([plan["read"]], "SELECT %s"))
    if plan["http"]:
        application.repeat(HTTP, rate, _post(plan["http"]))
    for dsn in itertools.islice(itertools.cycle(plan["write"]), SESSIONS):
        application.keep_session(dsn)
        time.sleep(1 / SESSIONS)
    with suppress(OSError):
        sys.stdin.read()
    application.finish()
    os._exit(0)


if __name__ == "__main__":
    main()
