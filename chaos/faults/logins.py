"""Login faults on kind: logins that hang, and a login storm. Both end when the runner exits, however it exits.

The runner is the process that runs the experiment.
"""

# ruff: noqa: D102  Fault documents inject and heal.

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import psycopg2
from psycopg2.extensions import connection

from kube_flask.chaos.clients.ledger import one_line_error
from kube_flask.chaos.faults.control import FaultError

SLOW_LOGINS, LOGIN_STORM = "logins-slow", "login-storm"
LOGIN_FAULTS = {
    SLOW_LOGINS: "new logins wait on all instances; open sessions are not affected",
    LOGIN_STORM: "150 clients log in for every statement, a third each at pgpool, PgBouncer and the primary",
}
LOCK = """
SET LOCAL lock_timeout = '10s';
SET LOCAL idle_in_transaction_session_timeout = '1h';
LOCK pg_catalog.pg_db_role_setting
"""
"""Locks a catalog that every login reads, but open sessions do not. Standbys take the lock too when they replay it."""
STORM = Path(__file__).with_name("login_storm.py")
STORM_CLIENTS = 150


class SlowLogins:
    """Holds a lock for which every new session waits. `superuser` are libpq's keywords for the primary."""

    name, on = SLOW_LOGINS, "cluster"
    isolates: tuple[str, ...] = ()

    def __init__(self, superuser: Mapping[str, Any]) -> None:
        self._superuser = superuser
        self._conn: connection | None = None

    def inject(self) -> float:
        try:
            self._conn = psycopg2.connect(**self._superuser, connect_timeout=10)
            at = time.monotonic()
            self._conn.cursor().execute(LOCK)
        except psycopg2.Error as error:
            raise FaultError(f"Cannot lock pg_db_role_setting: {one_line_error(error)}.") from error
        return at

    def heal(self) -> None:
        if self._conn is not None:
            self._conn.close()


class LoginStorm:
    """Runs login_storm.py; its clients are spread evenly over `logins`, which are libpq's keywords.

    It is a separate process because the runner's threads have real-time priority and would starve the servers.
    """

    name, on = LOGIN_STORM, "cluster"
    isolates: tuple[str, ...] = ()

    def __init__(self, logins: Sequence[Mapping[str, Any]], clients: int = STORM_CLIENTS) -> None:
        self._logins = [logins[number % len(logins)] for number in range(clients)]
        self._process: subprocess.Popen[str] | None = None

    def inject(self) -> float:
        pipe = subprocess.PIPE
        process = self._process = subprocess.Popen(
            [sys.executable, "-P", STORM], stdin=pipe, stdout=pipe, text=True
        )
        assert process.stdin
        assert process.stdout
        # Send the logins through the pipe, because a command line would show the password.
        with suppress(BrokenPipeError):
            print(json.dumps(self._logins), file=process.stdin, flush=True)
        if (answer := process.stdout.readline().strip()) != "started":
            raise FaultError(f"The login storm did not start: {answer or 'its process exited'}.")
        return time.monotonic()

    def heal(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            with suppress(BrokenPipeError), process:
                process.kill()
