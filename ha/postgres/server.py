"""Run one PostgreSQL as the agent's child: start and stop it, log in to it, and read its status."""

from __future__ import annotations

import logging
import re
import signal
import threading
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import psycopg2
import psycopg2.extensions

from ha.base.atomic_file import put
from ha.base.process import IMMEDIATE_STOP_S, POLL_S, Child, catches, on_exit, process, processes, send
from ha.base.settings import Settings
from ha.base.terminations import Reason
from ha.postgres.config.alter_system import (
    command_line,
)
from ha.postgres.data_directory import Volume
from ha.postgres.limits.backends import is_foreign_walsender, is_walsender, sends_base_backup, terminate
from ha.postgres.limits.cpu_priority import BELOW_AGENT, title_of
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.monitoring.status_query import STATUS, read_status
from ha.postgres.sessions.platform_sessions import AGENT, HOME, options
from ha.postgres.sessions.refusals import is_damage, reason
from ha.postgres.sessions.sql import QueryFailed, SqlSession
from ha.postgres.tablespace_locations import vacate_tablespace_locations
from ha.postgres.wal.wal_end import partial_record

__all__ = ["NO_JOBS", "Server", "clear_stale_socket"]

log = logging.getLogger("ha.server")
FAST_STOP_S = 45.0
"""The timeout of a fast shutdown, which waits for walsenders to send all WAL. The pod's grace period is longer."""
WALSENDERS_S = 5.0
"""For how long a fast shutdown repeats SIGTERM to the walsenders that it does not wait for."""
STOPPING = "stopping.conf"
"""A file that overrides parameters during a fast shutdown; kube-flask.conf includes it from the run folder."""
ORPHANS_S = 2.0
"""How long to wait for backends to exit after their postmaster has died, before they are killed.

They exit at once unless they are paused or in an uninterruptible system call.
"""
LOGIN_S = 10
"""The timeout of a login over the socket. A busy machine needs seconds; the liveness probe allows twice as long."""
OPTIONS = options()
STATUS_TIMEOUT_S = 2.0
"""The timeout of one status query, a new session included."""
LOGINS = (
    ("postgres", HOME),
    ("postgres", "postgres"),
    (AGENT, HOME),
    (AGENT, "postgres"),
    ("postgres", "template1"),
)
"""The (superuser, database) pairs to log in with, tried in order if one is refused.
template1 comes last, because a session in it blocks CREATE DATABASE.
"""
ROLE_REFUSED = re.compile(r'role ".*" (?:does not exist|is not permitted to log in)|authentication failed')
DATABASE_REFUSED = re.compile(r'database ".*" (?:does not exist|is not currently accepting connections)')
FALLBACK_LOGIN_S = 10.0
"""How long a fallback login is used before the first of LOGINS is tried again.

The primary's agent repairs that login's role and database, so the login may work again by then.
"""
SHUTTING_DOWN = "the database system is shutting down"
NO_JOBS = {"max_logical_replication_workers": "0", "cron.launch_active_jobs": "off"}
"""The parameters for a copy of the data. Its subscriptions would consume changes that are meant for its source."""


class Server(Child):
    """Starts, stops and queries the local PostgreSQL. Starting and stopping need the vote lock."""

    def __init__(self, settings: Settings, volume: Volume, beat: Callable[[], None]) -> None:
        super().__init__(beat)
        self._settings = settings
        self._volume = volume
        self._login, self._retry_first_at = 0, 0.0
        self._session: psycopg2.extensions.connection | None = None
        self._session_lock = threading.Lock()
        self.refusal = ""
        """The error message of the last status query; empty if it succeeded."""
        self._system_id: str | None = None
        self._stopping: set[int] = set()
        """The postmaster that is in a fast shutdown. It forks to refuse each login, which slows that shutdown."""
        self.exited: Callable[[], None] = lambda: None
        """Called as soon as the postmaster has exited, whatever the reason."""
        self.overrides: Callable[[], Mapping[str, str]] = dict
        """Returns parameters for the next start that neither the settings nor ALTER SYSTEM may change."""
        self.lagging: Callable[[], Collection[int]] = tuple
        """Returns the pids of the instances' walsenders for which a fast shutdown must not wait."""

    def start(self) -> None:
        """Start the postmaster, after all processes of the previous one have exited."""
        self._await_orphans()
        self._volume.clear_stale_pid()
        vacate_tablespace_locations(self._volume, self._volume.pgdata)
        put(self._settings.run / STOPPING, "")
        self.refusal, self._system_id, self._stopping = "", self._volume.system_id(), set()
        clear_stale_socket(self._settings.run, self._settings.port)
        self._volume.pgdata.chmod(0o700)
        command = ["postgres", "-D", str(self._volume.pgdata)]
        for name, value in {"ident_file": self._settings.run / "pg_ident.conf", **self.overrides()}.items():
            command += ["-c", f"{name}={value}"]
        child = self._spawn([*command, *command_line(self._settings)], below=BELOW_AGENT)
        try:
            on_exit(child, self.exited)
        except RuntimeError as error:
            # After an error here, the agent would take its own primary for one that was promoted manually.
            log.warning("only the next tick will notice an exit of postgres: %s", error)
        log.info("postgres started, pid %d", child.pid)

    def stop(self, *, immediate: bool = False) -> None:
        """Stop PostgreSQL: fast, which sends all WAL to the standbys, or immediately, as a deposed primary must."""
        if self._child is None:
            return
        log.info("stopping postgres (%s)", "immediate" if immediate else "fast")
        if immediate:
            self._end(signal.SIGQUIT, IMMEDIATE_STOP_S)
            for pid in orphans():
                send(pid, signal.SIGKILL)
        else:
            self._stopping = self.pids
            self._child.send_signal(signal.SIGINT)
            self._hurry_walsenders()
            self._end(signal.SIGINT, FAST_STOP_S)

    def kill(self) -> None:
        """Send SIGKILL to all PostgreSQL processes. Any thread may call this; the main loop then notices the exit.

        Even an immediate shutdown first writes to the volume, so on a stalled disk it would keep the port open. The
        backends are killed before the postmaster: a backend that notices the postmaster's death stops waiting for the
        standbys, which makes its unacknowledged commit visible.
        """
        for pid in sorted(orphans(), key=lambda pid: pid in self.pids):
            send(pid, signal.SIGKILL)

    def kill_and_wait(self) -> None:
        """Kill all PostgreSQL processes in this container while the agent's own server is stopped."""
        self.kill()
        self._await_orphans()

    def _hurry_walsenders(self) -> None:
        """Keep walsenders from delaying a fast shutdown, during which clients wait.

        PostgreSQL waits until every standby and logical consumer has acknowledged all WAL. So the instances now get the
        short wal_sender_timeout. Many logical consumers acknowledge only once a minute, and a user's own replica may be
        far behind, so their walsenders are terminated, like those of lagging read replicas. They get the rest from the
        next primary. PostgreSQL aborts a clone's base backup itself, but with one SIGTERM, which may not be enough, and
        it would still send that clone all WAL.
        """
        timeout = f"wal_sender_timeout = '{self._settings.timing.wal_sender_timeout_s}s'\n"
        put(self._settings.run / STOPPING, timeout)
        terminated, lagging = [], self.lagging()
        for title, pid in ((title_of(pid), pid) for pid, _, parent, _ in processes() if parent in self.pids):
            is_lagging = pid in lagging and is_walsender(title)
            if is_foreign_walsender(title) or sends_base_backup(title) or is_lagging:
                if terminate(pid, Reason.SHUTDOWN, "its consumer would delay the shutdown"):
                    terminated.append(pid)
            elif is_walsender(title):
                # Signal the walsender directly, because a postmaster that is shutting down does not forward SIGHUP.
                send(pid, signal.SIGHUP)
        self._terminate_again(terminated)

    def _terminate_again(self, walsenders: list[int]) -> None:
        """Repeat SIGTERM until these walsenders have exited.

        A terminated walsender first sends its error message, which blocks while a slow consumer's socket is full. Only
        another SIGTERM makes it give that up (ProcessClientWriteInterrupt in postgres.c).
        """
        deadline = time.monotonic() + WALSENDERS_S
        while walsenders and time.monotonic() < deadline:
            self._beat()
            time.sleep(POLL_S)
            walsenders = [pid for pid in walsenders if is_walsender(title_of(pid))]
            for pid in walsenders:
                send(pid, signal.SIGTERM)

    def _await_orphans(self) -> None:
        """Wait for the last postmaster's backends, and kill those that hang: they must not run beside a new one."""
        deadline = time.monotonic() + ORPHANS_S
        while left := orphans():
            self._beat()
            if time.monotonic() > deadline:
                log.warning("backends of the last postmaster still run, SIGKILL: %s", left)
                for pid in left:
                    send(pid, signal.SIGKILL)
                deadline = time.monotonic() + ORPHANS_S
            time.sleep(POLL_S)

    @property
    def paused(self) -> bool:
        """Whether the postmaster was sent a SIGSTOP (proc(5): state T)."""
        return any(one is not None and one[1] == "T" for one in map(process, self.pids))

    @property
    def socket(self) -> Path:
        """The path of the postmaster's Unix socket."""
        return self._settings.run / f".s.PGSQL.{self._settings.port}"

    @property
    def address(self) -> dict[str, Any]:
        """The connection parameters for a superuser session over the Unix socket."""
        if time.monotonic() > self._retry_first_at:
            self._login = 0
        user, dbname = LOGINS[self._login]
        name = {"user": user, "dbname": dbname, "application_name": "ha"}
        return {"host": str(self._settings.run), "port": self._settings.port, **name, "options": OPTIONS}

    def connect(self, dbname: str = "") -> psycopg2.extensions.connection:
        """Open a superuser session over the socket. Its commits do not wait for standbys. Raises psycopg2.Error.

        dbname: if empty, the database repmgr is used, or a fallback if that is unavailable.
        """
        if self._stopping & self.pids:
            raise psycopg2.OperationalError(SHUTTING_DOWN)
        more = {
            "connect_timeout": LOGIN_S,
            "options": options(synchronous_commit="local", statement_timeout="10s"),
        }
        there = {"dbname": dbname} if dbname else {}
        connection: psycopg2.extensions.connection = self._log_in(
            lambda address: psycopg2.connect(**{**address, **there, **more}), anywhere=not dbname
        )
        connection.autocommit = True
        if dbname == HOME:
            self._login = 0
        return connection

    def _log_in[T](self, log_in: Callable[[dict[str, Any]], T], *, anywhere: bool = True) -> T:
        """Log in with the first of LOGINS that is accepted. anywhere: also fall back if the database is unavailable."""
        refusals: list[Exception] = []
        for _ in LOGINS:
            address, login = self.address, self._login
            try:
                return log_in(address)
            except (psycopg2.OperationalError, QueryFailed) as error:
                is_refused = ROLE_REFUSED.search(str(error)) or (
                    anywhere and DATABASE_REFUSED.search(str(error))
                )
                if not is_refused:
                    raise
                refusals.append(error)
                self._login, self._retry_first_at = (
                    (login + 1) % len(LOGINS),
                    time.monotonic() + FALLBACK_LOGIN_S,
                )
        raise next((error for error in refusals if is_damage(reason(error))), refusals[-1])

    def query(self, sql: str, values: tuple[Any, ...] = (), dbname: str = "") -> list[tuple[Any, ...]]:
        """Run one statement in a session of its own and return its rows. Raises psycopg2.Error."""
        with closing(self.connect(dbname)) as connection:
            return _rows(connection, sql, values)

    def poll(self, sql: str, values: tuple[Any, ...] = ()) -> list[tuple[Any, ...]]:
        """Run one statement in the shared persistent session, and return its rows."""
        return self.with_session(lambda session: _rows(session, sql, values))

    def with_session[T](self, work: Callable[[psycopg2.extensions.connection], T]) -> T:
        """Run `work` in the shared persistent session of the database repmgr. Raises psycopg2.Error.

        `work` must be short and safe to repeat, because it is retried if the session was closed. Threads take turns, so
        do not use this for anything that a failover waits for.
        """
        with self._session_lock:
            if self._session is not None:
                try:
                    return work(self._session)
                except psycopg2.Error:
                    if not self._session.closed:
                        raise
            self._session = self.connect(HOME)
            return work(self._session)

    def reload(self) -> None:
        """Make PostgreSQL reload its configuration. This uses SIGHUP, so it works before connections are accepted."""
        # SIGHUP would kill a postmaster that has not installed its handler yet. That one has not read its files either.
        if self._child is not None and catches(self._child.pid, signal.SIGHUP):
            self._child.send_signal(signal.SIGHUP)

    def ask(self, talk: SqlSession, sql: str, within_s: float) -> tuple[Any, ...]:
        """Run a query as a superuser in that session, and return its first row. Raises QueryFailed."""
        if self._stopping & self.pids:
            raise QueryFailed(SHUTTING_DOWN, answered=True, ended=True)
        return self._log_in(lambda address: talk.ask(sql, within_s=within_s, **address))

    def status(self, talk: SqlSession) -> NodeStatus:
        """Query the running server's status. Raises QueryFailed after STATUS_TIMEOUT_S at the latest."""
        try:
            row = self.ask(talk, STATUS, STATUS_TIMEOUT_S)
        except QueryFailed as silence:
            self.refusal = reason(silence)
            raise
        self.refusal = ""
        status = read_status(self._settings.me, row)
        known = {member.name for member in self._settings.possible}
        replicas = tuple(r for r in status.replicas if r.name in known)
        settled = status.has_replayed_all_wal or bool(partial_record(self._volume.pgdata, status.lsn))
        return replace(status, replicas=replicas, has_replayed_all_wal=settled, system_id=self._system_id)


def _rows(
    session: psycopg2.extensions.connection, sql: str, values: tuple[Any, ...]
) -> list[tuple[Any, ...]]:
    with session.cursor() as cursor:
        cursor.execute(sql, values)
        return list(cursor.fetchall()) if cursor.description else []


def clear_stale_socket(run: Path, port: int) -> None:
    """Remove the socket and its lock file. Call this only while no PostgreSQL process is running.

    Both survive a container restart in the pod's volume. The lock file names a pid of the previous container, and
    PostgreSQL does not start if any process or thread now has that number (kill(2); miscinit.c, CreateLockFile).
    """
    for name in (f".s.PGSQL.{port}", f".s.PGSQL.{port}.lock"):
        (run / name).unlink(missing_ok=True)


def orphans() -> list[int]:
    """Return the pids of this container's living PostgreSQL processes; without a postmaster they are orphans."""
    return [pid for pid, state, _, name in processes() if name == "postgres" and state != "Z"]
