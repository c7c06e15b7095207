"""A client that keeps its sessions open and waits for slow responses, to detect sessions that the server closes."""

# ruff: noqa: D102  Workload documents these methods.

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

import psycopg2

from kube_flask.chaos.clients.generator import Task, Workload
from kube_flask.chaos.clients.ledger import insert, roll_back
from kube_flask.chaos.clients.postgres import Endpoint, Login, Servers, Session
from kube_flask.chaos.events import LOGIN_FAILED, SESSION_ENDED, Attempt
from kube_flask.chaos.observers.recorder import DEADLINE, INSERT, explain

SESSIONS = 4
WRITE_TIMEOUT_S = 50.0
"""Must stay below the time that the runner waits for the clients to stop."""
CONNECT_S = 5.0


class PatientLedger(Workload):
    """Inserts on each of its sessions in turn, one write at a time, so one blocked session shows as write downtime.

    When the server or the pooler closes a session, the error of that attempt begins with SESSION_ENDED. The error has
    no such prefix if this client closed the session after its own timeout.
    """

    def __init__(
        self,
        name: str,
        rate: float,
        endpoints: Sequence[Endpoint],
        login: Login,
        timeout_s: float = WRITE_TIMEOUT_S,
        sessions: int = SESSIONS,
    ) -> None:
        self.name, self.rate, self.timeout_s = name, rate, timeout_s
        # Each session tries a different endpoint first, so that every pooler pod gets a session.
        firsts = [number % len(endpoints) for number in range(sessions)]
        self._servers = [Servers([*endpoints[first:], *endpoints[:first]], login) for first in firsts]
        self._sessions = [Session(f"{name}-{number}") for number in range(sessions)]
        self._turn = 0
        self._is_busy = self._is_prepared = False

    async def prepare(self) -> None:
        if not self._is_prepared:
            self._is_prepared = True
            for session, servers in zip(self._sessions, self._servers, strict=True):
                with suppress(psycopg2.Error, TimeoutError):
                    session.conn = await servers.connect(time.monotonic() + CONNECT_S)

    def task(self, run: str, number: int) -> Task | None:
        if self._is_busy:
            return None
        self._is_busy, self._turn = True, (self._turn + 1) % len(self._sessions)
        value, session, servers = (
            f"{run}-{self.name}-{number}",
            self._sessions[self._turn],
            self._servers[self._turn],
        )
        return Task(value, "write", session.name, lambda: self._attempt(value, session, servers))

    async def _attempt(self, value: str, session: Session, servers: Servers) -> Attempt:
        began = time.monotonic()
        if session.conn is None or session.conn.closed:
            try:
                session.conn = await servers.connect(began + CONNECT_S)
            except (psycopg2.Error, TimeoutError) as error:
                return Attempt("fail", LOGIN_FAILED + explain(error))
        deadline = began + self.timeout_s
        attempt = await insert(session.conn, deadline, INSERT, value)
        # A pooler sends its error first and closes afterwards, which only the next statement notices.
        await roll_back(session.conn, deadline)
        if session.conn.closed and attempt.error != DEADLINE and time.monotonic() < deadline:
            return replace(attempt, error=SESSION_ENDED + attempt.error)
        return attempt

    def done(self, task: Task, attempt: Attempt) -> None:
        self._is_busy = False

    def close(self) -> None:
        for session in self._sessions:
            if session.conn is not None:
                session.conn.close()


class PatientLogins(PatientLedger):
    """Logs in for each write, one at a time, so that other logins cannot hide one that hangs."""

    def done(self, task: Task, attempt: Attempt) -> None:
        self.close()
        super().done(task, attempt)
