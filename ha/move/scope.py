"""Own the sessions and programs of one piece of work, so that another thread or a time limit can interrupt them."""

from __future__ import annotations

import logging
import os
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Self

import psycopg2

from ha.loader.session import Session, quoted

__all__ = ["Job", "MoveError", "Program", "Scope", "Session", "brief", "quoted"]

log = logging.getLogger("ha.move")
POLL_S = 0.002


class MoveError(Exception):
    """A step of the move cannot go on. The message is shown by `ha move`."""


def brief(error: BaseException) -> str:
    """Return an error in one line, without the detail and context, which may quote rows."""
    primary = error.diag.message_primary if isinstance(error, psycopg2.Error) else None
    return " ".join((primary or str(error)).split())


@dataclass(frozen=True)
class Program:
    """A command line of psql, pg_dump or pg_restore. The password goes into its environment."""

    arguments: Sequence[str]
    password: str = field(default="", repr=False)


class Scope:
    """A context manager that closes its sessions on exit. After `limit_s` seconds it interrupts them.

    With `shares`, a second request for the same session gets the first one, which saves the servers a login.
    """

    def __init__(self, limit_s: float | None = None, *, shares: bool = False) -> None:
        self._shares = shares
        self._by_dsn: dict[str, Session] = {}
        self._lock = threading.Lock()
        self._sockets: dict[Session, socket.socket] = {}
        self._programs: set[subprocess.Popen[bytes]] = set()
        self._timer: threading.Timer | None = None
        self.is_interrupted = False
        self.limit(limit_s)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.limit(None)
        self.close(*self._sockets)

    def limit(self, seconds: float | None) -> None:
        """Replace the time limit with one that starts now."""
        if self._timer is not None:
            self._timer.cancel()
        if seconds is not None:
            self._timer = threading.Timer(seconds, self.interrupt)
            self._timer.daemon = True
            self._timer.start()

    def interrupt(self) -> None:
        """Make every pending and later call fail. Shutting a socket down also works if the server hangs."""
        with self._lock:
            self.is_interrupted = True
            for one in self._sockets.values():
                with suppress(OSError):
                    one.shutdown(socket.SHUT_RDWR)
            for program in self._programs:
                program.kill()

    def connect(self, dsn: str, password: str = "", **more: Any) -> Session:
        """Open a session in autocommit mode. Raises psycopg2.Error and MoveError."""
        self._require_running()
        if self._shares and not more and (known := self._by_dsn.get(dsn)) and known in self._sockets:
            return known
        connection = psycopg2.connect(dsn, password=password or None, **more)
        if not more:
            connection.autocommit = True
        session = self._by_dsn[dsn] = Session(connection)
        with self._lock:
            self._sockets[session] = socket.socket(fileno=os.dup(connection.fileno()))
        self._require_running()
        return session

    def close(self, *sessions: Session) -> None:
        """Close sessions before the scope ends."""
        for session in sessions:
            with self._lock:
                self._sockets.pop(session).close()
            session.connection.close()

    def wait(self, condition: Callable[[], object], within_s: float) -> bool:
        """Poll until the condition holds, and return whether it did in time."""
        began = time.monotonic()
        while not condition():
            self._require_running()
            if (waited_s := time.monotonic() - began) > within_s:
                return False
            time.sleep(min(max(POLL_S, waited_s / 10), 0.5))
        return True

    def run(self, *pipeline: Program) -> str:
        """Run programs, each reading the output of the one before, and return the last output. Raises MoveError."""
        started: list[subprocess.Popen[bytes]] = []
        try:
            for program in pipeline:
                started.append(self._start(program, started[-1] if started else None))
            # Wait for all at once. The agent is PID 1, and would reap a zombie before its exit status was read.
            with ThreadPoolExecutor(len(started)) as threads:
                outputs = list(threads.map(subprocess.Popen.communicate, started))
        finally:
            with self._lock:
                self._programs -= set(started)
            for one in started:
                one.kill()
        errors = [
            _error_line(program, stderr)
            for program, one, (_, stderr) in zip(pipeline, started, outputs, strict=True)
            if one.returncode
        ]
        if errors:
            raise MoveError("; ".join(errors))
        return bytes(outputs[-1][0]).decode(errors="replace")

    def _start(self, program: Program, before: subprocess.Popen[bytes] | None) -> subprocess.Popen[bytes]:
        with self._lock:
            self._require_running()
            started = subprocess.Popen(
                ["nice", "-n", "10", *program.arguments],
                stdin=before.stdout if before else subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                env={**os.environ, "PGPASSWORD": program.password},
            )
            self._programs.add(started)
        if before and before.stdout:
            before.stdout.close()
            before.stdout = None
        return started

    def _require_running(self) -> None:
        if self.is_interrupted:
            raise MoveError("the step was interrupted, or took too long")


def _error_line(program: Program, stderr: bytes) -> str:
    lines = stderr.decode(errors="replace").splitlines()
    line = next((line for line in lines if "error:" in line.lower()), "was interrupted")
    return f"{program.arguments[0]}: {line.removeprefix(f'{program.arguments[0]}: ')}"


class Job:
    """Runs long work in its own thread, and closes the work's scope afterwards. `error` is empty after a success."""

    def __init__(self, scope: Scope, work: Callable[[], None]) -> None:
        self._scope, self.error = scope, ""
        self._thread = threading.Thread(target=self._run, args=(work,), name="move-job", daemon=True)
        self._thread.start()

    @property
    def is_running(self) -> bool:
        """Whether the work has not finished yet."""
        return self._thread.is_alive()

    def wait(self, within_s: float) -> bool:
        """Return whether the work has finished within this time."""
        self._thread.join(within_s)
        return not self.is_running

    def cancel(self) -> None:
        """Interrupt the work, and wait until it has stopped."""
        self._scope.interrupt()
        self._thread.join()

    def _run(self, work: Callable[[], None]) -> None:
        self.error = "an internal error occurred; see the primary's log"
        with self._scope:
            try:
                work()
            except (MoveError, psycopg2.Error, OSError) as error:
                self.error = brief(error)
            else:
                self.error = ""
