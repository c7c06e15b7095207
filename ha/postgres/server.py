"""Run one PostgreSQL as the agent's child: write its configuration files, start and stop it, read its status.

The run folder (`settings.run`) holds the generated configuration files and the Unix socket. "Limits" are the
parameters, such as max_connections, that must not be lower on a standby than on its primary.
"""

from __future__ import annotations

import logging
import re
import signal
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

import psycopg2
import psycopg2.extensions

from ha.base import twin_logins
from ha.base.atomic_file import put
from ha.base.process import IMMEDIATE_STOP_S, POLL_S, Child, catches, on_exit, process, processes, send
from ha.base.settings import Member, Settings
from ha.base.template import fill
from ha.base.terminations import Reason
from ha.net import certificate_reload, tls
from ha.postgres.config.additions import Additions
from ha.postgres.config.alter_system import (
    AGENT_PARAMETERS,
    FIXED,
    STANDBY_LIMITS,
    Values,
    command_line,
    preloaded,
    sizes,
    wal_level,
)
from ha.postgres.data_directory import Volume
from ha.postgres.limits.backends import is_logical_walsender, terminate
from ha.postgres.limits.cpu_priority import BELOW_AGENT, title_of
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.monitoring.status_query import STATUS, read_status
from ha.postgres.sessions.passfile import keep_passfile
from ha.postgres.sessions.platform_sessions import AGENT, HOME, options
from ha.postgres.sessions.refusals import is_damage, reason
from ha.postgres.sessions.sql import QueryFailed, SqlSession
from ha.postgres.version import active, binaries
from ha.postgres.wal.wal_end import partial_record
from ha.quorum.record import NEVER, Epoch

__all__ = [
    "Admission",
    "Server",
    "clear_stale_socket",
    "conninfo",
    "render_config",
    "render_repmgr_config",
    "slot_name",
    "upstream_settings",
]

log = logging.getLogger("ha.server")
T = TypeVar("T")
INCLUDE = "include_if_exists = '{run}/kube-flask.conf'\n"
FAST_STOP_S = 45.0
"""The timeout of a fast shutdown, which waits for walsenders to send all WAL. The pod's grace period is longer."""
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
_RENDERING = threading.Lock()


def conninfo(settings: Settings, member: Member, **extra: str) -> str:
    """Return the connection string with which repmgr and walreceivers reach an instance.

    The keepalives and tcp_user_timeout close a connection to a vanished node within 5 s.
    """
    parts = {
        "host": member.host,
        "port": str(settings.port),
        "user": twin_logins.user(settings.secrets, "repmgr"),
        "passfile": str(settings.run / "pgpass"),
        "connect_timeout": str(settings.timing.connect_timeout_s),
        "keepalives": "1",
        "keepalives_idle": "5",
        "keepalives_interval": "2",
        "keepalives_count": "2",
        "tcp_user_timeout": "5000",
        **tls.keywords(settings),
        "gssencmode": "disable",
        **extra,
    }
    return " ".join(f"{key}={value}" for key, value in parts.items())


def upstream_settings(settings: Settings, primary: Member, epoch: Epoch) -> dict[str, str]:
    """Return primary_conninfo and primary_slot_name for streaming from `primary`, valid only during `epoch`."""
    return {
        # Logical slot synchronization needs a dbname. The walreceiver ignores it.
        "primary_conninfo": conninfo(settings, primary, dbname="repmgr", application_name=settings.me),
        "primary_slot_name": slot_name(settings.self_member, epoch),
    }


def slot_name(member: Member, epoch: Epoch) -> str:
    """Return an instance's slot name for one epoch, so that a stale walreceiver finds no slot on a newer primary."""
    return f"node_{member.node_id}_epoch_{epoch}"


def render_config(
    settings: Settings,
    floor: Mapping[str, int] | None = None,
    wanted: Values | None = None,
    declared: Values | None = None,
    *,
    epoch: Epoch = NEVER,
    is_open: bool = False,
    additions: Additions | None = None,
) -> None:
    """Write kube-flask.conf, pg_hba.conf, pg_ident.conf, repmgr.conf and the password file into the run folder.

    - floor: the minimum limits that this data needs as a standby.
    - wanted: the parameters derived from the sizes, or requested by ALTER SYSTEM or `postgres.parameters`.
    - declared: only those of `postgres.parameters`.
    - epoch: the epoch in which this instance is primary or standby. The pooler pods' agents read it.
    - is_open: whether pg_hba.conf accepts clients.
    """
    run, wanted, additions = settings.run, wanted or {}, additions or Additions()
    own = {
        name: value
        for name, value in (declared or {}).items()
        if name.lower() not in (*FIXED, *AGENT_PARAMETERS)
    }
    values = {
        "s": settings,
        "me": settings.self_member,
        "sync_standbys": 0 if settings.failpoints.on("sync-off") else settings.sync_standbys,
        "room": sizes(settings, floor or {}, wanted),
        "preloaded": preloaded(wanted),
        "wal_level": wal_level(wanted),
        "derived": {name: value for name, value in additions.derived.items() if name not in FIXED},
        "declared": own,
        "rules": additions.pg_hba,
        "epoch": epoch,
        "is_open": is_open,
        "agent": AGENT,
    }
    # Write pg_hba.conf first. Otherwise a reload between the writes could make PostgreSQL report kube_flask.open = 'on'
    # (clients are accepted) while pg_hba.conf still rejects them.
    for name in ("pg_hba.conf", "kube-flask.conf", "pg_ident.conf"):
        put(run / name, fill(name, **values))
    keep_passfile(settings)
    render_repmgr_config(settings)


def render_repmgr_config(settings: Settings) -> None:
    """Write repmgr.conf, and promote.conf, which differs in logging in over the Unix socket. Thread-safe."""
    me = settings.self_member
    socket = {"host": str(settings.run), "connect_timeout": str(LOGIN_S), "target_session_attrs": "any"}
    with _RENDERING:
        user = twin_logins.user(settings.secrets, "repmgr")
        for file, route in (("promote.conf", socket), ("repmgr.conf", {})):
            login = conninfo(settings, me, dbname="repmgr", **route)
            put(
                settings.run / file,
                fill("repmgr.conf", s=settings, me=me, conninfo=login, user=user, bin=binaries(active())),
            )


def point_at_config(pgdata: Path, run: Path) -> None:
    """Write a postgresql.conf that only includes kube-flask.conf. It is in PGDATA, where pg_rewind needs it."""
    (pgdata / "postgresql.conf").write_text(INCLUDE.format(run=run))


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

    def start(self) -> None:
        """Start the postmaster, after all processes of the previous one have exited."""
        self._await_orphans()
        self._volume.clear_stale_pid()
        put(self._settings.run / STOPPING, "")
        self.refusal, self._system_id, self._stopping = "", self._volume.system_id(), set()
        clear_stale_socket(self._settings.run, self._settings.port)
        self._volume.pgdata.chmod(0o700)
        command = ["postgres", "-D", str(self._volume.pgdata)]
        ident = ["-c", f"ident_file={self._settings.run / 'pg_ident.conf'}"]
        child = self._spawn([*command, *ident, *command_line(self._settings)], below=BELOW_AGENT)
        on_exit(child.pid, self.exited)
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

        PostgreSQL waits until every standby and logical consumer has acknowledged all WAL. So standbys now get the
        short wal_sender_timeout. Many logical consumers acknowledge only once a minute, so their walsenders are
        terminated. They reconnect to the next primary and resume from their slot.
        """
        timeout = f"wal_sender_timeout = '{self._settings.timing.wal_sender_timeout_s}s'\n"
        put(self._settings.run / STOPPING, timeout)
        for title, pid in ((title_of(pid), pid) for pid, _, parent, _ in processes() if parent in self.pids):
            if is_logical_walsender(title):
                terminate(pid, Reason.SHUTDOWN, "its consumer would delay the shutdown")
            elif " walsender " in title:
                # Signal the walsender directly, because a postmaster that is shutting down does not forward SIGHUP.
                send(pid, signal.SIGHUP)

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

    def _log_in(self, log_in: Callable[[dict[str, Any]], T], *, anywhere: bool = True) -> T:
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

    def with_session(self, work: Callable[[psycopg2.extensions.connection], T]) -> T:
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
        settled = status.settled or bool(partial_record(self._volume.pgdata, status.lsn))
        return replace(status, replicas=replicas, settled=settled, system_id=self._system_id)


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


class Admission:
    """Writes the epoch, and whether clients may connect, into the configuration files.

    It writes only on a change: every reload makes each backend read its configuration again.
    """

    def __init__(self, settings: Settings, server: Server) -> None:
        self._settings = settings
        self._server = server
        self._floor: Mapping[str, int] = {}
        self._wanted: Values = {}
        self._declared: Values = {}
        self._written: tuple[Epoch, bool] = (NEVER, False)
        self.additions: Callable[[], Additions] = Additions
        """Returns the additions that the settings ask for now."""
        self._added = Additions()

    @property
    def is_open(self) -> bool:
        """Whether pg_hba.conf accepts clients."""
        return self._written[1]

    def prefer(self, declared: Values) -> None:
        """Store the values of the setting `postgres.parameters` for the next `reset`."""
        self._declared = declared

    def resize(self, members: int) -> None:
        """Set the number of instances that synchronous_standby_names lists after the next `reset`."""
        self._settings = self._settings.resized(members)

    def reset(self, floor: Mapping[str, int], wanted: Values | None = None) -> None:
        """Write the files for a start, with no epoch and with clients rejected. The arguments go to `render_config`."""
        self._added = self.additions()
        self._floor, self._written = floor, (NEVER, False)
        self._wanted = {**self._added.derived, **(wanted or {})}
        certificate_reload.ensure(self._settings.run, self._settings.self_member.host)
        self._write(self._written, self._declared, self._added)

    @property
    def is_current(self) -> bool:
        """Whether the files have the additions that the settings ask for."""
        return self._added == self.additions()

    def take(self, declared: Values) -> bool:
        """Write `postgres.parameters` and the additions if they have changed. Return whether PostgreSQL must reload."""
        added = self.additions()
        if (declared, added) == (self._declared, self._added):
            return False
        self._write(self._written, declared, added)
        self._declared, self._added = declared, added
        return True

    @property
    def limits(self) -> tuple[int, ...]:
        """The running server's values of the limits that must not be lower on a standby than on its primary."""
        has = sizes(self._settings, self._floor, self._wanted)
        return tuple(has[name] for name in STANDBY_LIMITS)

    def lacks(self, floor: Mapping[str, int]) -> bool:
        """Return whether PostgreSQL was started with lower limits than its data now requires."""
        has = sizes(self._settings, self._floor, self._wanted)
        return any(need > has[name] for name, need in floor.items())

    def publish(self, epoch: Epoch, *, is_open: bool | None = None) -> bool:
        """Write the epoch and `is_open` (None: unchanged). If either has changed, reload and return True."""
        is_open = self.is_open if is_open is None else is_open
        if (epoch, is_open) == self._written:
            return False
        self._write((epoch, is_open), self._declared, self._added)
        self._written = (epoch, is_open)
        self._server.reload()
        return True

    def _write(self, state: tuple[Epoch, bool], declared: Values, added: Additions) -> None:
        settings, floor, (epoch, is_open) = self._settings, self._floor, state
        render_config(settings, floor, self._wanted, declared, epoch=epoch, is_open=is_open, additions=added)
