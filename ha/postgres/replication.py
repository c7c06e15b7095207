"""Set this standby's upstream, reliably stop it from receiving WAL, and manage the agents' replication slots.

The upstream is the primary that this standby streams from. A standby must stop receiving WAL before it votes in an
election.

PostgreSQL starts no walreceiver while it still has WAL in pg_wal to replay (a replay backlog). During that time the
agent receives WAL itself, with a BacklogReceiver.
"""

from __future__ import annotations

import logging
import re
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from itertools import count
from pathlib import Path

import psycopg2
import psycopg2.extensions

from ha.base import twin_logins
from ha.base.process import all_pids, process, send
from ha.base.settings import Member, Settings
from ha.postgres.config.files import Admission
from ha.postgres.conninfo import conninfo, fetch_settings, slot_name, upstream_settings
from ha.postgres.data_directory import ARCHIVE_SLOT, OWN_SLOT, Volume
from ha.postgres.monitoring.health import Sampler
from ha.postgres.monitoring.status import CLOSED, NodeStatus
from ha.postgres.server import Server
from ha.postgres.sessions.deadline import GRACE_S, cursor_with_deadline
from ha.postgres.sessions.passfile import log_in_with
from ha.postgres.sessions.platform_sessions import options
from ha.postgres.sessions.sql import LISTED
from ha.postgres.wal.backlog_receiver import BacklogReceiver, LocalStandby
from ha.postgres.wal.replay_backlog import ReplayBacklog
from ha.postgres.wal.wal_end import has_record_after
from ha.quorum.record import Epoch
from ha.quorum.vote_record import Voter

__all__ = [
    "ReceiverShutdown",
    "Upstream",
    "awaits_wal",
    "connect_to",
    "drop_slots",
    "ensure_slot",
    "ensure_slots",
    "members_listed",
    "receivers",
    "register_upstream",
    "startup_process",
    "title",
    "write_epoch",
]

log = logging.getLogger("ha.node")
DETACH_S = 0.45
"""How long to wait for the walreceiver to exit. It is less than a candidate's timeout for a vote request."""
POLL_S = 0.01
QUERY_EVERY = 5
"""Query the replay LSN on every fifth poll.

An idle startup process reloads its configuration sooner than that, so it needs no query at all.
"""
TITLE_BYTES = 512
SIGHUP_BIT = 1 << (signal.SIGHUP - 1)
AWAIT_RECYCLING = "SELECT 1 FROM pg_control_system()"
"""A query that waits until any recycling of a WAL segment in progress has finished.

It needs ControlFileLock, which PostgreSQL holds from finding a free segment name until it has used that name.
"""
REFUSED = "authentication failed"
"""Part of PostgreSQL's error for a wrong password. psycopg2 provides no SQLSTATE for failed logins."""


class Upstream:
    """Connects the standby to a primary or detaches it, and tracks whether WAL can still arrive.

    Callers hold the vote lock.
    """

    def __init__(
        self,
        settings: Settings,
        voter: Voter,
        volume: Volume,
        server: Server,
        sampler: Sampler,
        admission: Admission,
        changed: Callable[[], None],
    ) -> None:
        self._settings = settings
        self._voter = voter
        self._volume = volume
        self._server = server
        self._sampler = sampler
        self._admission = admission
        self._changed = changed
        """Called when the upstream changes, so that observations of the previous primary are discarded."""
        self._detached = True
        self._shutdown: ReceiverShutdown | None = None
        self._user = ""
        self._receiver: BacklogReceiver | None = None
        self._in_agent = False
        self._agent_flushed = 0
        """The LSN up to which the agent's earlier, now stopped, BacklogReceivers wrote since PostgreSQL started."""
        self.backlog = ReplayBacklog(volume.pgdata, sampler.query_status)

    @property
    def receiving(self) -> bool:
        """Whether WAL may still arrive; False only when it certainly cannot."""
        return self._voter.following is not None or self._in_agent or not self._detached or bool(receivers())

    @property
    def in_agent(self) -> bool:
        """Whether the agent receives WAL in place of the walreceiver, or is about to. This needs no lock."""
        return self._in_agent

    def query_status(self) -> NodeStatus | None:
        """Query PostgreSQL's status, and add the WAL that the agent has received.

        PostgreSQL notices that WAL only at its next poll of pg_wal, and seems to have replayed everything until then.
        """
        status = self._sampler.query_status()
        if status is None or not status.in_recovery or status.lsn >= self._agent_flushed:
            return status
        settled = status.has_replayed_all_wal and not has_record_after(self._volume.pgdata, status.lsn)
        return replace(
            status, has_replayed_all_wal=settled, received=max(status.received, self._agent_flushed)
        )

    def receive_during_replay(self) -> None:
        """Receive WAL in the agent during a replay backlog, then switch back to the walreceiver. Call repeatedly."""
        epoch, status = self._voter.following, self._sampler.query_status()
        if epoch is None or status is None or not status.in_recovery:
            return
        if status.has_replayed_all_wal or not has_record_after(self._volume.pgdata, status.lsn):
            if self._in_agent and self.stop_in_agent():
                log.info("the replay has caught up: the walreceiver takes over")
                self._shutdown = None
                self._set(self._voter.owner(epoch), epoch)
                self._server.reload()
        elif self._receiver is None and (self._in_agent or not status.streaming):
            self._in_agent = True
            if self._stop_walreceiver():
                self._start_in_agent(epoch)

    def _start_in_agent(self, epoch: Epoch) -> None:
        status, primary = self.query_status(), self._voter.owner(epoch)
        if status is None or (end := self.backlog.read_end(status)) is None:
            return
        log.info("the agent receives from %s while %d bytes are replayed", primary.name, end[1] - status.lsn)
        standby = self._local_standby(status, *end)
        self._receiver = BacklogReceiver(standby, lambda: upstream_settings(self._settings, primary, epoch))
        self._receiver.start()

    def fetch_from(self, source: Member, is_same_history: Callable[[int], bool]) -> None:
        """Copy WAL from another standby until the next `detach` (failover.md, rule 22).

        Does nothing unless this standby has no upstream and has replayed all its WAL. BacklogReceiver explains
        `is_same_history`.
        """
        if self.receiving or (status := self.query_status()) is None or not status.has_replayed_all_wal:
            return
        log.info("decision fetch: %s has more WAL, but cannot become primary", source.name)
        self.backlog.forget()
        standby = self._local_standby(status, status.timeline, status.lsn)
        self._receiver = BacklogReceiver(
            standby, lambda: fetch_settings(self._settings, source), is_same_history
        )
        self._in_agent = True
        self._receiver.start()

    def _local_standby(self, status: NodeStatus, timeline: int, end: int) -> LocalStandby:
        return LocalStandby(
            self._volume.pgdata / "pg_wal",
            status.system_id,
            timeline,
            end,
            replayed=lambda: self._sampler.status.lsn,
            await_recycling=lambda: self._server.query(AWAIT_RECYCLING),
        )

    def stop_in_agent(self, within_s: float = DETACH_S) -> bool:
        """Stop receiving in the agent, and return whether that is certain. A hung disk can delay it."""
        if self._receiver is not None:
            if not self._receiver.stop(within_s):
                return False
            self._agent_flushed = max(self._agent_flushed, self._receiver.flushed)
        self._receiver, self._in_agent = None, False
        return True

    def reset(self) -> None:
        """Note that PostgreSQL is about to start without an upstream."""
        self._detached, self._shutdown, self._agent_flushed = True, None, 0
        self.backlog.forget()

    def detach(self, *, standby: bool) -> None:
        """Stop receiving WAL. `receiving` shows whether that has completed. standby: PostgreSQL is in recovery."""
        if self._volume.empty:
            return
        self._voter.following = None
        self._changed()
        if not self.stop_in_agent() or not standby or (self._detached and not receivers()):
            return
        self._detached = False
        self._detached = self._stop_walreceiver()
        self._sampler.move(None)

    def _stop_walreceiver(self) -> bool:
        """Begin or continue to stop the walreceiver, and return whether that is done."""
        if self._shutdown is None:
            self._volume.set_upstream({})
            self._server.reload()
            self._shutdown = ReceiverShutdown(self._replayed)
        # Clear the attribute during the wait, so that a shutdown that raises an error is not resumed.
        shutdown, self._shutdown = self._shutdown, None
        if shutdown.wait(DETACH_S):
            return True
        self._shutdown = shutdown
        return False

    def _replayed(self) -> int | None:
        status = self._sampler.query_status()
        # A status that was read from files instead of with SQL holds the received LSN, not the replayed one. So it
        # cannot show that the startup process has reloaded its configuration.
        return None if status is None or status.note == CLOSED or status.damage else status.lsn

    def connect(self, primary: Member, epoch: Epoch) -> None:
        """Stream from the primary of `epoch`, over that epoch's slot. Do not call this while `in_agent` is true."""
        self._detached, self._shutdown = False, None
        self.backlog.forget()
        self._voter.following = epoch
        try:
            self._set(primary, epoch)
            # `publish` reloads if the epoch has changed. A second reload would make every backend reread its settings.
            if not self._admission.publish(epoch):
                self._server.reload()
        except OSError:
            # The next tick then tries again. Otherwise this standby would wait for WAL until it is recloned.
            self._voter.following = None
            raise
        self._changed()
        self._sampler.move(primary.name)

    @property
    def has_outdated_role(self) -> bool:
        """Whether a password rotation has changed the role that the walreceiver must use. This needs no lock."""
        has_walreceiver = self._voter.following is not None and not self._in_agent
        return has_walreceiver and self._user != twin_logins.user(self._settings.secrets, "repmgr")

    def reconnect_with_current_role(self) -> None:
        """Reconnect to the same primary with the current role. PostgreSQL restarts the walreceiver at once."""
        if (epoch := self._voter.following) is not None and not self._detached and not self._in_agent:
            self._set(self._voter.owner(epoch), epoch)
            self._server.reload()

    def _set(self, primary: Member, epoch: Epoch) -> None:
        # Read the login role first. If a password rotation changes it before the write, `has_outdated_role` becomes
        # true and the settings are written again later.
        user = twin_logins.user(self._settings.secrets, "repmgr")
        self._volume.set_upstream(upstream_settings(self._settings, primary, epoch))
        self._user = user


def receivers(proc: Path = Path("/proc")) -> list[int]:
    """Return the pids of the walreceivers, connecting ones included."""
    return _titled(proc, "walreceiver")


def startup_process(proc: Path = Path("/proc")) -> int | None:
    """Return the pid of the process that replays WAL; there is one exactly while PostgreSQL is in recovery."""
    return next(iter(_titled(proc, "startup")), None)


def awaits_wal(proc: Path = Path("/proc")) -> bool:
    """Return whether the startup process is sleeping. If it sleeps at every poll, it is waiting for WAL.

    This needs no session. During replay the process is running or waiting for the disk (proc(5): state D). Its title is
    not enough: the title shows a wait for a missing segment, but not for the rest of an incomplete one.
    """
    replayer = startup_process(proc)
    found = process(replayer, proc) if replayer is not None else None
    return found is not None and found[1] == "S"


class ReceiverShutdown:
    """Ensures that no WAL can arrive after primary_conninfo was cleared (docs/design/failover.md, rule 5).

    pg_stat_wal_receiver hides a walreceiver that is still connecting, and the startup process may launch another one
    until it has reloaded the configuration. So this class watches the processes in /proc. A slow startup process can
    take longer than a vote request may wait, so each call of `wait` resumes where the last one stopped.

    replayed: queries the replayed LSN, and returns None when PostgreSQL does not answer.
    """

    def __init__(
        self,
        replayed: Callable[[], int | None],
        proc: Path = Path("/proc"),
        kill: Callable[[int, int], None] = send,
    ) -> None:
        self._replayed = replayed
        self._proc = proc
        self._kill = kill
        self._steps = self._run()

    def wait(self, within_s: float) -> bool:
        """Continue for at most `within_s`, and return whether no walreceiver is left and none can start."""
        deadline = time.monotonic() + within_s
        for _ in self._steps:
            if time.monotonic() >= deadline:
                return False
            time.sleep(POLL_S)
        return True

    def _run(self) -> Iterator[None]:
        """Yield whenever there is something to wait for."""
        if (replayer := startup_process(self._proc)) is not None:
            yield from self._await_reload(replayer)
        while left := receivers(self._proc):
            # Terminate the walreceiver directly. A startup process that still has WAL to replay would stop it only on
            # reaching the next segment.
            for pid in left:
                self._kill(pid, signal.SIGTERM)
                # A process that a signal has stopped would never handle that, and this standby could never vote.
                self._kill(pid, signal.SIGCONT)
            yield

    def _await_reload(self, replayer: int) -> Iterator[None]:
        """Yield until the startup process has reread the configuration.

        After a SIGHUP the process does so before it waits for WAL again, and before each record
        (HandleStartupProcInterrupts). One record may already have been in progress when the signal arrived, so only a
        second advance of the replayed LSN proves the reload.
        """
        # The postmaster forwards its SIGHUP at an unknown time. Send one directly, so that its delivery can be
        # observed.
        self._kill(replayer, signal.SIGHUP)
        while _pending(self._proc, replayer):
            yield
        slept, lsns = _sleeps(self._proc, replayer), set()
        self._kill(replayer, signal.SIGHUP)
        for polls in count(1):
            if _sleeps_again(self._proc, replayer, slept):
                return
            if polls % QUERY_EVERY == 0 and (lsn := self._replayed()) is not None:
                lsns.add(lsn)
                if len(lsns) > 2:
                    return
            yield


def title(proc: Path, pid: int) -> str:
    """Return the title that PostgreSQL gave a process (ps_status.c), or an empty string if it has exited."""
    try:
        # A vote reads every title each 10 ms, where pathlib would cost noticeable CPU time.
        with open(f"{proc}/{pid}/cmdline", "rb", buffering=0) as file:
            return file.read(TITLE_BYTES).replace(b"\0", b" ").decode(errors="replace")
    except OSError:
        return ""


def _titled(proc: Path, kind: str) -> list[int]:
    """Return the pids of the processes titled "postgres: [cluster_name: ]KIND ..."."""
    named = re.compile(rf"postgres: (\S+: )?{kind}\b")
    return [pid for pid in all_pids(proc) if named.match(title(proc, pid))]


def _status(proc: Path, pid: int) -> dict[str, str]:
    """Return the fields of /proc/PID/status, or an empty dict if the process has exited."""
    try:
        lines = (proc / str(pid) / "status").read_text().splitlines()
    except OSError:
        return {}
    return dict(line.split(":", 1) for line in lines if ":" in line)


def _pending(proc: Path, pid: int) -> bool:
    status = _status(proc, pid)
    return any(int(status.get(name, "0"), 16) & SIGHUP_BIT for name in ("SigPnd", "ShdPnd"))


def _sleeps(proc: Path, pid: int) -> int:
    status = _status(proc, pid)
    return int(status["voluntary_ctxt_switches"]) if "voluntary_ctxt_switches" in status else 0


def _sleeps_again(proc: Path, pid: int, slept: int) -> bool:
    """Return whether a process has exited or gone to sleep again. A disk wait or SIGSTOP does not count as sleep."""
    status = _status(proc, pid)
    return not status or (
        int(status["voluntary_ctxt_switches"]) > slept and status["State"].split()[0] == "S"
    )


def connect_to(
    settings: Settings, member: Member, timeout_s: float = 10.0, dbname: str = "repmgr", **extra: str
) -> psycopg2.extensions.connection:
    """Open a session as repmgr on another instance. Its commits do not wait for standbys. Raises psycopg2.Error.

    timeout_s limits each statement, even if the backend is frozen. After the Secret has changed, the instance may still
    expect a previous password, so each known one is tried. The one that works is written to `pgpass`. `extra` are
    further keywords of libpq.
    """
    # The owner of a database can set defaults for it, such as search_path. These options override them.
    pinned = options(role="repmgr", synchronous_commit="local", statement_timeout=f"{timeout_s:.0f}s")
    login = twin_logins.login(settings.secrets, "repmgr")
    dsn = psycopg2.extensions.make_dsn(
        conninfo(settings, member, user=login["user"], **extra), options=pinned
    )
    is_twin = login["user"] != "repmgr"
    known = [login["password"]] if is_twin else list(settings.secrets.known("repmgr_password")) or [""]
    while True:
        password = known.pop(0)
        try:
            connection = psycopg2.connect(dsn, password=password, dbname=dbname)
            break
        except psycopg2.OperationalError as error:
            if not known or REFUSED not in str(error):
                raise
    if not is_twin:
        log_in_with(settings, password)
    connection.autocommit = True
    connection.cursor_factory = cursor_with_deadline(timeout_s + GRACE_S)
    return connection


def ensure_slot(connection: psycopg2.extensions.connection, slot: str) -> None:
    """Create a physical slot if it does not exist. It retains no WAL until it is first used.

    An invalidated slot (wal_status 'lost') is recreated, because it would never retain WAL again.
    """
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"
            " WHERE slot_name = %s AND wal_status = 'lost' AND NOT active",
            (slot,),
        )
        cursor.execute(
            "SELECT pg_create_physical_replication_slot(%s)"
            " WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = %s)",
            (slot, slot),
        )


def ensure_slots(connection: psycopg2.extensions.connection, settings: Settings, epoch: Epoch) -> None:
    """Drop the agents' other slots, and create this epoch's slot for every peer.

    Users' slots and the archive's stay. So do this epoch's slots of non-voting instances, as after a primary's restart.
    """
    wanted = [slot_name(peer, epoch) for peer in settings.peers]
    non_voting = [slot_name(one, epoch) for one in settings.possible if one not in settings.members]
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"
            " WHERE NOT active AND slot_type = 'physical' AND slot_name ~ %s AND slot_name <> ALL(%s)",
            (f"^{OWN_SLOT}$", [*wanted, *non_voting, ARCHIVE_SLOT]),
        )
    for slot in wanted:
        ensure_slot(connection, slot)


def drop_slots(connection: psycopg2.extensions.connection, slots: list[str]) -> bool:
    """Drop those of the given slots that are inactive, and return whether all are gone."""
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT active, CASE WHEN NOT active THEN pg_drop_replication_slot(slot_name) END"
            " FROM pg_replication_slots WHERE slot_name = ANY (%s)",
            (slots,),
        )
        return not any(active for active, _ in cursor.fetchall())


def members_listed(connection: psycopg2.extensions.connection) -> int:
    """Return the number of instances in a server's synchronous_standby_names."""
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT {LISTED}")
        [(members,)] = cursor.fetchall()
    return int(members)


def write_epoch(connection: psycopg2.extensions.connection, settings: Settings, epoch: Epoch) -> None:
    """Insert the epoch and its primary into kube_flask.epochs, so that the WAL records which primary wrote it.

    See docs/design/failover.md, rule 3. Raises psycopg2.Error.
    """
    with connection.cursor() as cursor:
        cursor.execute(
            "INSERT INTO kube_flask.epochs (epoch, node) VALUES (%s, %s)"
            " ON CONFLICT (epoch) DO UPDATE SET at = now()",
            (epoch, settings.me),
        )


def register_upstream(settings: Settings, primary: Member) -> None:
    """Record in repmgr.nodes on the new primary that this instance follows it, since repmgrd reads that at once.

    Raises psycopg2.Error.
    """
    with closing(connect_to(settings, primary)) as connection, connection.cursor() as cursor:
        cursor.execute(
            "UPDATE repmgr.nodes SET type = 'standby', upstream_node_id = %s, active = true WHERE node_id = %s",
            (primary.node_id, settings.self_member.node_id),
        )
