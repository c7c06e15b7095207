"""Log in to the local PostgreSQL periodically, to detect problems that open sessions do not show.

A new login shows how long clients wait for one, whether the postmaster still accepts connections, and whether the files
of the databases are still there.
"""

from __future__ import annotations

import logging
import socket
import threading
import time
from dataclasses import dataclass
from pathlib import Path

from ha.net.tls import SSL_REQUEST
from ha.postgres.server import Server
from ha.postgres.sessions.refusals import is_damage, is_recovering, reason
from ha.postgres.sessions.sql import FULL, QueryFailed, SqlSession

__all__ = ["NO_LOGIN_S", "SLOW_LOGIN_S", "LoginCheck", "Logins", "accepts_connections", "why_replace"]

log = logging.getLogger("ha.login")
PRIMARY_PERIOD_S, STANDBY_PERIOD_S = 5.0, 10.0
"""The pause after a successful login. Each login forks a backend."""
RETRY_S = 0.5
WAIT_S = 2.0
"""How long one check waits. The next check goes on waiting for the same login."""
SLOW_LOGIN_S = 5.0
"""A standby whose logins take longer would be no better as primary. The slow-login alert has the same threshold."""
NO_LOGIN_S = 20.0
"""How long a postmaster may ignore or refuse every connection before the primary steps down."""
BLOCKED_S = 60.0
"""How long logins may hang, although the postmaster accepts connections, before the primary steps down."""
MISSING = """
SELECT pg_is_in_recovery(), string_agg(datname, ', ' ORDER BY datname) FROM pg_database
WHERE dattablespace = 1663 AND datconnlimit <> -2
AND (pg_stat_file('base/' || oid || '/PG_VERSION', true)).size IS NULL
"""
"""Finds the databases in the tablespace pg_default (OID 1663) whose directory is missing.

Databases with datconnlimit -2 are skipped, because DROP DATABASE sets that value before it removes the directory.
"""


@dataclass(frozen=True)
class Logins:
    """The outcome of the latest logins.

    failing_s: the seconds since the last successful login. is_refused: the last login failed with an error. is_ignored:
    the postmaster has not even accepted a connection.
    """

    failing_s: float = 0.0
    is_refused: bool = False
    is_ignored: bool = False


def why_replace(logins: Logins, *, others_accept: bool) -> str | None:
    """Return the reason why a primary must step down because logins fail, or None.

    A restart fixes a postmaster that ignores connections. Other causes, such as a locked catalog or a saturated node,
    may affect every instance. They count only if enough standbys accept logins quickly (`others_accept`).
    """
    if logins.failing_s <= NO_LOGIN_S:
        return None
    if logins.is_ignored:
        return f"its postmaster has accepted no connection for {logins.failing_s:.0f} s"
    if others_accept and (logins.is_refused or logins.failing_s > BLOCKED_S):
        return f"it has accepted no login for {logins.failing_s:.0f} s"
    return None


def accepts_connections(path: Path, within_s: float) -> bool:
    """Return whether the postmaster forks a backend for a new connection in time.

    The backend answers a request for TLS before it takes a lock or reads a catalog.
    """
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(within_s)
        try:
            connection.connect(str(path))
            connection.sendall(SSL_REQUEST)
            return bool(connection.recv(1))
        except OSError:
            return False


class LoginCheck:
    """Attempts one login at a time, however long it takes. One thread calls `check`; any may read the results."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._talk = SqlSession(prepares=False)
        self._postmaster: set[int] = set()
        self.is_due = threading.Event()
        """Set when PostgreSQL has started, to trigger a check that finds damaged databases before any election."""
        self._reset()

    def _reset(self) -> None:
        self._talk.close()
        self._succeeded_at, self._took_s = time.monotonic(), 0.0
        self._began: float | None = None
        self._is_refused = self._is_ignored = False
        self._damage = ""

    @property
    def _is_current(self) -> bool:
        """Whether the results describe the postmaster that runs now."""
        return self._server.running and self._postmaster == self._server.pids

    @property
    def logins(self) -> Logins:
        """The outcome of the latest logins."""
        if not self._is_current:
            return Logins()
        return Logins(time.monotonic() - self._succeeded_at, self._is_refused, self._is_ignored)

    @property
    def login_s(self) -> float:
        """How long the last login took, or how long the agent has been trying to log in if that is longer."""
        began = self._began
        return max(self._took_s, 0.0 if began is None else time.monotonic() - began)

    @property
    def damage(self) -> str:
        """Why this instance cannot open its databases; empty if it can."""
        return self._damage if self._is_current else ""

    def check(self) -> float:
        """Log in, or go on waiting for the pending login. Return the pause until the next check."""
        if not self._is_current:
            self._reset()
            self._postmaster = self._server.pids
        if not self._server.running:
            return RETRY_S
        began = self._began = self._began or time.monotonic()
        try:
            is_standby, missing = self._server.ask(self._talk, MISSING, WAIT_S)
        except QueryFailed as silence:
            # A server that only lacks a free connection slot counts as healthy: it answers at once, and still serves
            # its existing sessions.
            if not FULL.search(str(silence)):
                self._note_failure(silence)
                return RETRY_S
            is_standby, missing = False, None
        self._talk.close()
        self._succeeded_at, self._took_s, self._began = time.monotonic(), time.monotonic() - began, None
        self._is_refused = self._is_ignored = False
        self._note_damage(f"the directory of these databases is missing: {missing}" if missing else "")
        return RETRY_S if missing else STANDBY_PERIOD_S if is_standby else PRIMARY_PERIOD_S

    def _note_failure(self, silence: QueryFailed) -> None:
        self._is_refused = silence.ended
        refusal = reason(silence)
        if is_recovering(refusal):
            # Time spent in recovery is not a login failure, and must not count after a promotion.
            return self._reset()
        if silence.answered:
            self._note_damage(refusal if is_damage(refusal) else "")
        self._is_ignored = not silence.answered and not accepts_connections(self._server.socket, NO_LOGIN_S)
        return None

    def _note_damage(self, damage: str) -> None:
        if damage and damage != self._damage:
            log.error("this instance cannot open its databases: %s", damage)
        self._damage = damage
