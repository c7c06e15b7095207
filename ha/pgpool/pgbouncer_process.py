"""The PgBouncer process of a pool, its files and its console. pooled.py decides what it is told."""

from __future__ import annotations

import ipaddress
import logging
import os
import resource
import signal
import socket
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg2
import psycopg2.extensions

from ha.base import twin_logins
from ha.base.atomic_file import put
from ha.base.process import Child, Restarts, process
from ha.base.settings import Pooled, Secrets, Settings
from ha.base.template import fill
from ha.net.certificate_reload import ensure, files
from ha.pgpool.config import own_passwords
from ha.postgres.platform_sessions import HOME
from ha.postgres.sql import Silence, wait

__all__ = ["AUTH_FILE", "CONSOLE", "Pgbouncer", "auth_file", "peer_id"]

log = logging.getLogger("ha.pooled")
PGBOUNCER = "/usr/sbin/pgbouncer"
INI, AUTH_FILE = "pgbouncer.ini", "pgbouncer.txt"
CONSOLE = "pgbouncer"
"""The console's database and its user."""
CONSOLE_S, CONSOLE_MAX_S = 1.0, 8.0
"""The console's timeout doubles with each miss, so that a busy PgBouncer can still be sent to a new primary."""
STOP_S = 2.0
FIRST_LOGINS_S = 2.0
"""How long no client is read after a loss while server logins are awaited. Below PgBouncer's suspend_timeout."""
POLL_S = 0.005
MOST_PEERS = 16383
SPARE_FILES = 1000
"""Descriptors beside those of clients: for server sessions, and for clients that are being refused."""


def peer_id(address: str) -> int:
    """Return the number of the pool at this address, which each pool can work out by itself."""
    return int(ipaddress.ip_address(address)) % MOST_PEERS + 1


def auth_file(secrets: Secrets) -> str:
    """Return the content of the file with the passwords that PgBouncer does not look up."""
    quoted = {user: password.replace('"', '""') for user, password in own_passwords(secrets).items()}
    return "".join(f'"{user}" "{password}"\n' for user, password in quoted.items())


def _own_address(toward: str) -> str:
    """Ask the routing table; nothing is sent."""
    with socket.socket(socket.AF_INET6 if ":" in toward else socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((toward, 1))
        return str(probe.getsockname()[0])


def _query(command: str) -> bytes:
    """Return the protocol's message for a simple query."""
    return b"Q" + (len(command) + 5).to_bytes(4) + command.encode() + b"\0"


def _lacks_server(pool: dict[str, Any]) -> bool:
    """Whether clients wait in this row of SHOW POOLS, and no login has succeeded for them."""
    return bool(pool["cl_waiting"]) and not any(
        pool[f"sv_{state}"] for state in ("active", "idle", "used", "tested")
    )


def _within(seconds: float, is_so: Callable[[], bool]) -> bool:
    """Wait at most so long for that, and return whether it came."""
    deadline = time.monotonic() + seconds
    while not is_so():
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_S)
    return True


class Pgbouncer(Child):
    """One PgBouncer, whose log goes to this program's output. Its console raises Silence when it does not answer."""

    def __init__(self, settings: Settings, pooled: Pooled, run: Path, beat: Callable[[], None]) -> None:
        super().__init__(beat)
        self._settings, self._pooled, self._run = settings, pooled, run
        self._console: psycopg2.extensions.connection | None = None
        self._timeout_s = CONSOLE_S
        self._asking = threading.Lock()
        self._loaded: tuple[object, ...] | None = None
        self._has_answered = self._may_refuse = False
        self._restarts = Restarts()
        self._most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]

    def start(self, address: str, peers: Sequence[str], now: float) -> None:
        """Start it for the server at this address, unless it keeps dying and its pause is not over."""
        if self._child is not None:
            self._restarts.ended(now)
            log.error("PgBouncer ended by itself (%s)", self.forget())
        if now < self._restarts.not_before:
            return
        self._loaded = self._told(address, peers)
        self._write(address, peers)
        (self._run / f".s.PGSQL.{self._pooled.port}").unlink(missing_ok=True)
        self._has_answered = self._may_refuse = False
        self._timeout_s = CONSOLE_S
        child = self._spawn([PGBOUNCER, str(self._run / INI)], process_group=0)
        resource.prlimit(child.pid, resource.RLIMIT_NOFILE, (self._most_files, self._most_files))
        self._restarts.started_at = now
        log.info("PgBouncer started, pid %d, for %d clients", child.pid, self._clients)

    def stop(self) -> None:
        """End it at once. After SIGTERM or SIGINT it would wait for clients, and ignore RESUME meanwhile."""
        self._end(signal.SIGQUIT, STOP_S)

    @property
    def is_using_cpu(self) -> bool:
        """Whether the process is running or waiting for a core, instead of being stopped or asleep."""
        return any((stat := process(pid)) and stat[1] == "R" for pid in self.pids)

    @property
    def _clients(self) -> int:
        """Without a descriptor a client would hang instead of being refused."""
        return max(1, min(self._pooled.clients, self._most_files - SPARE_FILES))

    def point(self, address: str, peers: Sequence[str]) -> None:
        """Have new server sessions go to this address, with the present password and certificate."""
        wanted = self._told(address, peers)
        if wanted == self._loaded:
            return
        self._write(address, peers)
        self.ask("RELOAD")
        # RELOAD says the same of a file that it could not use.
        if [row["host"] for row in self.ask("SHOW DATABASES") if row["name"] == HOME] != [address]:
            raise Silence(f"PgBouncer has not taken {INI}")
        self._loaded = wanted

    def _told(self, address: str, peers: Sequence[str]) -> tuple[object, ...]:
        """Return all that can change in its files."""
        secrets = self._settings.secrets
        return address, peers, own_passwords(secrets), twin_logins.are_used(secrets), files(self._run)

    def _write(self, address: str, peers: Sequence[str]) -> None:
        settings = self._settings
        certificate, key = ensure(self._run, settings.pools)
        put(self._run / AUTH_FILE, auth_file(settings.secrets))
        text = fill(
            "pgbouncer.ini",
            run=self._run,
            home=HOME,
            monitor=twin_logins.user(settings.secrets, "monitor"),
            address=address,
            server_port=settings.port,
            pooled=self._pooled,
            clients=self._clients,
            peer_id=peer_id(_own_address(address)),
            peers={peer_id(peer): peer for peer in peers},
            auth_file=AUTH_FILE,
            certificate=certificate,
            key=key,
            mode=settings.tls.mode,
            resets=not settings.failpoints.on("pooled-reset-off"),
        )
        put(self._run / INI, text)

    @property
    def is_paused(self) -> bool:
        """Whether new transactions wait."""
        return not self._is("active")

    def _is(self, state: str) -> bool:
        return {"key": state, "value": "yes"} in self.ask("SHOW STATE")

    def _signal(self, sig: signal.Signals, state: str) -> None:
        """Have it enter this state. Nothing is sent before its first answer: without its handlers it would die."""
        if self._child is not None and self._has_answered:
            self._child.send_signal(sig)
            self._await(state)

    def _await(self, state: str) -> None:
        if not _within(self._timeout_s, lambda: self._is(state)):
            raise Silence(f"PgBouncer is not {state}")

    def interrupt(self) -> None:
        """Pause in the quickest way, as the server is lost; `pause` must follow.

        From a failed server login until one succeeds, PgBouncer refuses each client that it reads while not paused.
        """
        self._may_refuse = True
        self._signal(signal.SIGUSR1, "paused")

    def pause(self, logins_s: float) -> None:
        """Have new transactions wait; those under way go on. Waits at most `logins_s` for server logins to end.

        A PAUSE that cuts off a server login makes PgBouncer refuse clients after RESUME (pgbouncer#420). With a pool
        size of 1 no further one begins.
        """
        if self.is_paused:
            return
        if not self._settings.failpoints.on("pooled-logins-go-on"):
            self.ask("SET default_pool_size = 1")
        _within(logins_s, lambda: not any(row["sv_login"] for row in self.ask("SHOW POOLS")))
        self._enter("paused", "PAUSE")

    def _enter(self, state: str, *commands: str) -> None:
        """Send the commands in one piece, which psycopg2 cannot, so that no client is read between them.

        PAUSE and SUSPEND answer when the last transaction has ended, and outlive the session that asked for them.
        """
        try:
            with closing(self._connect(time.monotonic() + self._timeout_s)) as session:
                os.write(session.fileno(), b"".join(map(_query, commands)))
                self._await(state)
        except psycopg2.Error as error:
            raise Silence(str(error).strip()) from error

    def resume(self) -> None:
        """Undo as much of `pause` as was done."""
        self.ask(f"SET default_pool_size = {self._pooled.sessions}")
        if self._may_refuse and self._is("paused"):
            self._log_in_first()
        elif self.is_paused:
            self.ask("RESUME")
        self._may_refuse = False

    def _log_in_first(self) -> None:
        """Resume, but read no client before those who wait have a server session.

        A paused PgBouncer closes every server login. A suspended one logs in for those who wait, and leaves what the
        others send in their sockets.
        """
        try:
            self._enter("suspended", "RESUME", "SUSPEND")
            if not _within(FIRST_LOGINS_S, lambda: not any(map(_lacks_server, self.ask("SHOW POOLS")))):
                log.warning("pooled clients may be refused: no server login within %.0f s", FIRST_LOGINS_S)
        finally:
            # Not by the console: while suspended, it takes no new session in place of a broken one.
            self._signal(signal.SIGUSR2, "active")

    def busy(self) -> list[dict[str, Any]]:
        """Return the server sessions that are in a client's transaction; one that replicates never ends."""
        rows = self.ask("SHOW SERVERS")
        return [row for row in rows if row["state"] == "active" and row["replication"] == "none"]

    def cut_off(self) -> int:
        """End all server sessions, and the clients that are in a transaction with one; returns how many those were."""
        self.ask("RECONNECT")
        if self._settings.failpoints.on("pooled-cut-off-off"):
            return 0
        stale = {row["link"] for row in self.ask("SHOW SERVERS") if row["close_needed"] and row["link"]}
        clients = [row["id"] for row in self.ask("SHOW CLIENTS") if row["ptr"] in stale] if stale else []
        for client in clients:
            try:
                self.ask(f"KILL_CLIENT {client}")
            except Silence as silence:
                # One that has left meanwhile is not found.
                if not silence.answered:
                    raise
        return len(clients)

    def cut_off_logins(self) -> bool:
        """End the logins that still ask a former server for their verifier; returns whether none is left.

        KILL_CLIENT does not find them. KILL ends all that wait for a verifier, so it is said when no other does.
        """
        if not any(row["name"] == HOME and row["paused"] for row in self.ask("SHOW DATABASES")):
            stale = [row["close_needed"] for row in self.busy() if row["database"] == HOME]
            if not any(stale):
                return True
            waiting = any(row["cl_waiting"] for row in self.ask("SHOW POOLS") if row["database"] == HOME)
            if waiting or not all(stale):
                return False
            self.ask(f"KILL {HOME}")
        self.ask(f"RESUME {HOME}")
        return True

    def ask(self, command: str) -> list[dict[str, Any]]:
        """Return the rows with which the console answers."""
        with self._asking:
            began = time.monotonic()
            deadline = began + self._timeout_s
            session, self._console = self._console, None
            try:
                session = session or self._connect(deadline)
                cursor = session.cursor()
                cursor.execute(command)
                wait(session, deadline)
            except (psycopg2.Error, Silence) as error:
                if session is not None:
                    session.close()
                if isinstance(error, Silence):
                    self._timeout_s = min(2 * self._timeout_s, CONSOLE_MAX_S)
                answered = getattr(error, "pgcode", None) is not None
                raise Silence(f"{command}: {str(error).strip()}", answered=answered) from error
            self._console, self._has_answered = session, True
            self._timeout_s = min(max(CONSOLE_S, 4 * (time.monotonic() - began)), CONSOLE_MAX_S)
            names = [column.name for column in cursor.description or ()]
            return [dict(zip(names, row, strict=True)) for row in cursor] if names else []

    def _connect(self, deadline: float) -> psycopg2.extensions.connection:
        session = psycopg2.connect(
            async_=True, host=str(self._run), port=self._pooled.port, dbname=CONSOLE, user=CONSOLE
        )
        wait(session, deadline)
        return session
