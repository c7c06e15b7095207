"""Run PgBouncer, write its files and send console commands. pgbouncer_control.py decides what to send."""

from __future__ import annotations

import ipaddress
import logging
import os
import resource
import signal
import socket
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psycopg2
import psycopg2.extensions

from ha.base import twin_logins
from ha.base.atomic_file import put
from ha.base.logs import Crashes
from ha.base.process import Child, Restarts, process
from ha.base.settings import Pooled, Secrets, Settings
from ha.base.template import fill
from ha.base.terminations import Reason, record
from ha.databases.pgbouncer_auth_query import LOOKUP_ROLES
from ha.net.certificate_reload import files, paths
from ha.pgpool.config import own_passwords
from ha.pgpool.connection_budget import LOOKUPS, budget
from ha.pgpool.keepalive import pgbouncer_keepalive
from ha.pgpool.pgbouncer_limits import CONSOLE, Limiter
from ha.pgpool.pgbouncer_pipeline import ENVIRONMENT, PKT_BUF, SBUF_LOOPCNT, after_other_sockets, pipeline
from ha.pgpool.pgbouncer_settings import connect_query, login_options, tracked_parameters
from ha.postgres.sessions.platform_sessions import HOME
from ha.postgres.sessions.quoting import quoted
from ha.postgres.sessions.sql import QueryFailed, wait

__all__ = [
    "AUTH_FILE",
    "CONSOLE",
    "NO_PASSWORD",
    "WAIT_S",
    "Pgbouncer",
    "Redirects",
    "auth_file",
    "peer_id",
]

log = logging.getLogger("ha.pooled")
PGBOUNCER = "/usr/sbin/pgbouncer"
INI, AUTH_FILE = "pgbouncer.ini", "pgbouncer.txt"
NO_PASSWORD = f"SCRAM-SHA-256$4096:{'A' * 22}==${'A' * 43}=:{'A' * 43}="
"""A verifier whose keys are zero, so no password fits it.

PgBouncer before 1.26.2 accepts the empty password for each name that it knows but has no password for.
"""
CONSOLE_S, CONSOLE_MAX_S = 1.0, 8.0
"""The console's timeout doubles with each miss, so that a busy PgBouncer can still be sent to a new primary."""
STOP_S = 2.0
FIRST_LOGINS_S = 2.0
"""After a primary failure: how long clients stay suspended while PgBouncer logs in to the new primary.

The value must stay below PgBouncer's suspend_timeout.
"""
RELOAD_LOGINS_S = 0.5
"""How long a reload waits for pending server logins."""
WAIT_S = 30
"""How long a client waits for a server connection, and so for a new primary."""
POLL_S = 0.005
MAX_PEER_ID = 16383
SPARE_FILES = 1000
"""File descriptors beyond the client limit: for server connections, and for clients that are being refused."""


@dataclass(frozen=True)
class Redirects:
    """The entries that a move adds to PgBouncer's files (move_route.py).

    databases: the source's connection string for each database, or None once it is served by the primary.
    passwords: those of the moving roles. `auth_query` cannot serve them, because the source has other SCRAM salts.
    """

    databases: Mapping[str, str | None] = field(default_factory=dict)
    passwords: Mapping[str, str] = field(default_factory=dict, repr=False)

    def is_on_source(self, database: str) -> bool:
        """Return whether this database's clients are sent to the source."""
        return self.databases.get(database) is not None


def peer_id(address: str) -> int:
    """Return PgBouncer's peer_id for the pod at this address. Every pod computes the same value independently."""
    return int(ipaddress.ip_address(address)) % MAX_PEER_ID + 1


def _own_logins(secrets: Secrets) -> dict[str, str]:
    own = own_passwords(secrets)
    return own | {LOOKUP_ROLES[user]: password for user, password in own.items()}


def auth_file(secrets: Secrets, moving: Mapping[str, str] | None = None) -> str:
    """Return PgBouncer's auth_file: the pooler's own passwords and those of a move. Others come from `auth_query`."""
    # A name that has left the file would have an empty password, so the twins are listed outside a rotation too.
    own = dict.fromkeys([*LOOKUP_ROLES, *LOOKUP_ROLES.values()], "") | _own_logins(secrets)
    logins = {**(moving or {}), **own}
    return "".join(f"{quoted(user)} {quoted(password or NO_PASSWORD)}\n" for user, password in logins.items())


def _own_address(toward: str) -> str:
    """Return this pod's source address toward a peer. Connecting a UDP socket sends nothing."""
    with socket.socket(socket.AF_INET6 if ":" in toward else socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((toward, 1))
        return str(probe.getsockname()[0])


def _text(value: Any) -> Any:
    """Decode a console value. Clients choose role and database names, which need not be valid UTF-8."""
    return value.decode(errors="surrogateescape") if isinstance(value, bytes) else value


def _lacks_server(pool: dict[str, Any]) -> bool:
    """Return whether this row of SHOW POOLS has waiting clients but no logged-in server connection."""
    return bool(pool["cl_waiting"]) and not any(
        pool[f"sv_{state}"] for state in ("active", "idle", "used", "tested")
    )


def _within(seconds: float, condition: Callable[[], bool]) -> bool:
    """Wait up to `seconds` for the condition, and return whether it became true."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_S)
    return True


class Pgbouncer(Child):
    """A PgBouncer whose log goes to the agent's stdout. Console commands raise QueryFailed if they get no answer."""

    def __init__(self, settings: Settings, pooled: Pooled, run: Path, beat: Callable[[], None]) -> None:
        super().__init__(beat)
        self._settings, self._pooled, self._run = settings, pooled, run
        self._console: psycopg2.extensions.connection | None = None
        self._timeout_s = CONSOLE_S
        self._console_lock = threading.Lock()
        self._loaded: tuple[object, ...] | None = None
        self._has_answered = self._may_refuse = False
        self._is_shrunk = False
        self._wait_s = WAIT_S
        self.redirects = Redirects()
        self.needs_reset = False
        """Whether this PgBouncer has been sent to a primary without the module, as during an upgrade from 0.16.

        It stays set, because PgBouncer never sets the session's settings for a client that has logged in meanwhile.
        """
        self._login_options = login_options(has_module=False)
        """Chosen at each start, because a reload cannot change the parameters that PgBouncer tracks."""
        self._restarts, self._crashes = Restarts(), Crashes()
        self._max_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        self._lookups = LOOKUPS
        self.limiter = Limiter(
            self.execute, budget(settings, pooled.sessions, settings.postgres.max_connections, 2)
        )

    def start(self, address: str, peers: Sequence[str], now: float) -> None:
        """Start PgBouncer for the primary at this address, unless it is in the back-off after repeated crashes."""
        if self._child is not None:
            self._restarts.ended(now)
            log.log(self._crashes.level(now), "PgBouncer exited unexpectedly (%s)", self.forget())
        if now < self._restarts.not_before:
            return
        self.limiter.forget()
        self._login_options = login_options(has_module=not self.needs_reset and self._settings.move is None)
        self._loaded = self._file_inputs(address, peers)
        self._write(address, peers)
        (self._run / f".s.PGSQL.{self._pooled.port}").unlink(missing_ok=True)
        self._has_answered = self._may_refuse = False
        self._timeout_s = CONSOLE_S
        child = self._spawn([PGBOUNCER, str(self._run / INI)], process_group=0, env=os.environ | ENVIRONMENT)
        resource.prlimit(child.pid, resource.RLIMIT_NOFILE, (self._max_files, self._max_files))
        self._restarts.started_at = now
        log.info("PgBouncer started, pid %d, for %d clients", child.pid, self.client_limit)

    def stop(self) -> None:
        """Stop PgBouncer at once. After SIGTERM or SIGINT it would wait for clients, and ignore RESUME meanwhile."""
        self._end(signal.SIGQUIT, STOP_S)

    @property
    def is_using_cpu(self) -> bool:
        """Whether the process is running or waiting for a core, instead of being stopped or asleep."""
        return any((stat := process(pid)) and stat[1] == "R" for pid in self.pids)

    @property
    def _lookup_role(self) -> str:
        """PgBouncer's auth_user: the lookup role, or its twin during a password rotation."""
        return LOOKUP_ROLES[twin_logins.user(self._settings.secrets, "monitor")]

    @property
    def lookup_login(self) -> tuple[int, dict[str, str]]:
        """PgBouncer's port, and libpq's `user` and `password` for the role with which it looks up passwords."""
        login = twin_logins.login(self._settings.secrets, "monitor")
        return self._pooled.port, login | {"user": self._lookup_role}

    @property
    def client_limit(self) -> int:
        """The client limit, capped by the file limit. Without a free descriptor a client hangs and is not refused."""
        return max(1, min(self._pooled.clients, self._max_files - SPARE_FILES))

    def set_upstream(self, address: str, peers: Sequence[str]) -> None:
        """Send new server connections to this address, and reload the password and certificate if they changed."""
        if self._is_shrunk:
            self._restore_pool_size()
        wanted = self._file_inputs(address, peers)
        if wanted == self._loaded:
            return
        self.limiter.forget()
        if self.is_paused:
            # Lookups that hang on a failed primary keep their connections, and must not block the new ones.
            hanging = sum(row["database"] == HOME for row in self.busy())
            self._lookups, self.limiter.least_pool = LOOKUPS + hanging, 1 + hanging
        else:
            # A new auth_user or certificate aborts pending server logins, with the same effect as in `pause`.
            self._finish_logins(RELOAD_LOGINS_S)
        self._write(address, peers)
        self.execute("RELOAD")
        # RELOAD also reports success for a file that it could not load, so check the result.
        if [row["host"] for row in self.execute("SHOW DATABASES") if row["name"] == HOME] != [address]:
            raise QueryFailed(f"PgBouncer did not load {INI}")
        self._loaded = wanted

    def _file_inputs(self, address: str, peers: Sequence[str]) -> tuple[object, ...]:
        """Return all variable inputs of PgBouncer's files, to detect when a reload is needed."""
        secrets = self._settings.secrets
        return (
            address,
            peers,
            own_passwords(secrets),
            self._lookup_role,
            files(self._run),
            self.redirects,
            self.needs_reset,
        )

    def _write(self, address: str, peers: Sequence[str]) -> None:
        settings = self._settings
        certificate, key = paths(self._run)
        put(self._run / AUTH_FILE, auth_file(settings.secrets, self.redirects.passwords))
        options = self._login_options
        is_marked = not settings.failpoints.on("pooled-mark-off")
        text = fill(
            "pgbouncer.ini",
            run=self._run,
            home=HOME,
            monitor=twin_logins.user(settings.secrets, "monitor"),
            auth_user=self._lookup_role,
            own_users=list(_own_logins(settings.secrets)),
            lookups=self._lookups,
            pool_size=self.limiter.pool_size,
            role_or_database=self.limiter.limits.role_or_database,
            address=address,
            redirects=self.redirects.databases,
            server_port=settings.port,
            pooled=self._pooled,
            clients=self.client_limit,
            peer_id=peer_id(_own_address(address)),
            peers={peer_id(peer): peer for peer in peers},
            auth_file=AUTH_FILE,
            no_password=NO_PASSWORD,
            certificate=certificate,
            key=key,
            mode=settings.tls.mode,
            wait_s=self._wait_s,
            keepalive=pgbouncer_keepalive(),
            pkt_buf=PKT_BUF,
            sbuf_loopcnt=SBUF_LOOPCNT,
            resets=self.needs_reset or any(self.redirects.databases.values()),
            tracked=tracked_parameters(options),
            connect_query=connect_query(options) if is_marked else "SELECT",
            home_connect_query=connect_query(options, except_for=[*LOOKUP_ROLES, *LOOKUP_ROLES.values()]),
        )
        put(self._run / INI, text)

    def let_clients_wait(self, seconds: int) -> None:
        """Set how long clients may wait for a server connection or a login before they get an error."""
        if seconds != self._wait_s:
            self.execute(f"SET query_wait_timeout = {seconds}")
            self.execute(f"SET client_login_timeout = {2 * seconds}")
            self._wait_s = seconds

    @property
    def is_paused(self) -> bool:
        """Whether new transactions wait."""
        return not self._is("active")

    def _is(self, state: str) -> bool:
        return {"key": state, "value": "yes"} in self.execute("SHOW STATE")

    def _signal(self, sig: signal.Signals, state: str) -> None:
        """Signal PgBouncer and wait for this state.

        Do nothing until PgBouncer has answered once, because it may not have installed its signal handlers before that.
        """
        if self._child is not None and self._has_answered:
            self._child.send_signal(sig)
            self._await(state)

    def _await(self, state: str) -> None:
        if not _within(self._timeout_s, lambda: self._is(state)):
            raise QueryFailed(f"PgBouncer is not {state}")

    def interrupt(self) -> None:
        """Pause PgBouncer by signal, the fastest way, because the primary has failed. Call `pause` afterwards.

        From a failed server login until the next successful one, an unpaused PgBouncer refuses every client.
        """
        self._may_refuse = True
        self._signal(signal.SIGUSR1, "paused")

    def pause(self, logins_s: float) -> None:
        """Make new transactions wait, and let running ones finish. Wait up to `logins_s` for pending server logins.

        If PAUSE interrupts a server login, PgBouncer refuses clients after RESUME (pgbouncer#420). A pool size of 1
        keeps it from starting further logins.
        """
        if self.is_paused:
            return
        self._finish_logins(logins_s)
        self._enter("paused", pipeline("PAUSE"))

    def _finish_logins(self, within_s: float) -> None:
        self.limiter.forget()
        if not self._settings.failpoints.on("pooled-logins-go-on"):
            self.execute("SET default_pool_size = 1")
        _within(within_s, lambda: not any(row["sv_login"] for row in self.execute("SHOW POOLS")))

    def _enter(self, state: str, messages: bytes) -> None:
        """Send a pipeline of commands in a new console session, and wait for `state`.

        psycopg2 cannot do that. PAUSE and SUSPEND answer only when the last transaction has finished, and stay in
        effect after this session closes.
        """
        try:
            with closing(self._connect(time.monotonic() + self._timeout_s)) as session:
                os.write(session.fileno(), messages)
                self._await(state)
        except psycopg2.Error as error:
            raise QueryFailed(str(error).strip()) from error

    def resume(self) -> None:
        """Undo `pause`, even if it was only partly done."""
        self.execute(f"SET default_pool_size = {self.limiter.pool_size}")
        if self._may_refuse and self._is("paused"):
            self._log_in_first()
        elif self.is_paused:
            self.execute("RESUME")
        self._may_refuse = False

    def _log_in_first(self) -> None:
        """Resume, but read from no open session until the waiting clients have a server connection.

        A paused PgBouncer closes every server login. A suspended one logs in for the waiting clients, and leaves the
        other sessions' input in their sockets. It still reads, and may refuse, a client whose login has begun.
        """
        try:
            self._enter("suspended", after_other_sockets("RESUME", "SUSPEND"))
            if not _within(FIRST_LOGINS_S, lambda: not any(map(_lacks_server, self.execute("SHOW POOLS")))):
                log.warning("PgBouncer may refuse clients: no server login within %.0f s", FIRST_LOGINS_S)
        finally:
            # Use a signal: if the console session broke, a suspended PgBouncer would accept no new one.
            self._signal(signal.SIGUSR2, "active")

    def users(self) -> set[str]:
        """Return the roles that PgBouncer knows from its files or from `auth_query`."""
        listed = {row["name"] for row in self.execute("SHOW USERS")}
        return listed | {row["user"] for row in self.execute("SHOW POOLS")}

    def busy(self) -> list[dict[str, Any]]:
        """Return the server connections that are in a transaction, except for replication, which never finishes."""
        rows = self.execute("SHOW SERVERS")
        return [row for row in rows if row["state"] == "active" and row["replication"] == "none"]

    def cut_off(self) -> int:
        """Close all server connections and the clients in a transaction on them. Return the number of those clients."""
        if any(self.redirects.databases.values()):
            # Transactions on the source of a move do not depend on this deployment's primary.
            for name in {row["database"] for row in self.execute("SHOW SERVERS")}:
                if not self.redirects.is_on_source(name):
                    self.execute(f"RECONNECT {quoted(name)}")
        else:
            self.execute("RECONNECT")
        if self._settings.failpoints.on("pooled-cut-off-off"):
            return 0
        servers = [row for row in self.execute("SHOW SERVERS") if row["close_needed"] and row["link"]]
        stale = {row["link"] for row in servers if not self.redirects.is_on_source(row["database"])}
        clients = [row for row in self.execute("SHOW CLIENTS") if row["ptr"] in stale] if stale else []
        for client in clients:
            try:
                self.execute(f"KILL_CLIENT {client['id']}")
                session = f"the PgBouncer client {client['user']!r} in {client['database']!r}"
                record(Reason.FORMER_PRIMARY, session, "its transaction is on a former primary")
            except QueryFailed as silence:
                # An error only means that this client has disconnected meanwhile.
                if not silence.answered:
                    raise
        return len(clients)

    def reconnect(self, database: str) -> bool:
        """Close a database's server connections after their transactions. Return False while one is logging in.

        If RECONNECT interrupts a server login, PgBouncer refuses clients until the next one succeeds. A pool size of 1
        keeps it from starting a login between the check and the command.
        """

        def must_wait() -> bool:
            pools = [row for row in self.execute("SHOW POOLS") if row["database"] == database]
            return any(row["sv_login"] for row in pools)

        if must_wait():
            return False
        self._is_shrunk = True
        try:
            self.execute("SET default_pool_size = 1")
            if must_wait():
                return False
            self.execute(f"RECONNECT {quoted(database)}")
            return True
        finally:
            self._restore_pool_size()

    def _restore_pool_size(self) -> None:
        self.execute(f"SET default_pool_size = {self.limiter.pool_size}")
        self._is_shrunk = False

    def cut_off_logins(self) -> bool:
        """Close the clients whose `auth_query` still waits for a former primary. Return whether none is left.

        KILL_CLIENT does not find them. KILL closes all clients that wait for an `auth_query`, so it is sent only when
        no other client does.
        """
        if not any(row["name"] == HOME and row["paused"] for row in self.execute("SHOW DATABASES")):
            stale = [row["close_needed"] for row in self.busy() if row["database"] == HOME]
            if not any(stale):
                self.limiter.least_pool = 1
                return True
            waiting = any(row["cl_waiting"] for row in self.execute("SHOW POOLS") if row["database"] == HOME)
            if waiting or not all(stale):
                return False
            self.execute(f"KILL {HOME}")
            for _ in stale:
                record(
                    Reason.FORMER_PRIMARY, "a PgBouncer login", "its password lookup is on a former primary"
                )
        self.execute(f"RESUME {HOME}")
        self.limiter.least_pool = 1
        return True

    def execute(self, command: str) -> list[dict[str, Any]]:
        """Run a console command and return its rows."""
        with self._console_lock:
            began = time.monotonic()
            deadline = began + self._timeout_s
            session, self._console = self._console, None
            try:
                session = session or self._connect(deadline)
                cursor = session.cursor()
                psycopg2.extensions.register_type(psycopg2.extensions.BYTES, cursor)
                cursor.execute(command.encode(errors="surrogateescape"))
                wait(session, deadline)
            except (psycopg2.Error, QueryFailed) as error:
                if session is not None:
                    session.close()
                if isinstance(error, QueryFailed):
                    self._timeout_s = min(2 * self._timeout_s, CONSOLE_MAX_S)
                answered = getattr(error, "pgcode", None) is not None
                raise QueryFailed(f"{command}: {str(error).strip()}", answered=answered) from error
            self._console, self._has_answered = session, True
            self._timeout_s = min(max(CONSOLE_S, 4 * (time.monotonic() - began)), CONSOLE_MAX_S)
            names = [column.name for column in cursor.description or ()]
            return [dict(zip(names, map(_text, row), strict=True)) for row in cursor] if names else []

    def _connect(self, deadline: float) -> psycopg2.extensions.connection:
        session = psycopg2.connect(
            async_=True, host=str(self._run), port=self._pooled.port, dbname=CONSOLE, user=CONSOLE
        )
        wait(session, deadline)
        return session
