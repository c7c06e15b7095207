"""Set this instance's upstream, make certain that it stops receiving WAL, and keep slots and epoch rows."""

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
from ha.base.process import process, send
from ha.base.settings import Member, Settings
from ha.postgres.data_directory import OWN_SLOT, Volume
from ha.postgres.deadline import GRACE_S, cursor_with_deadline
from ha.postgres.health import Sampler
from ha.postgres.passfile import log_in_with
from ha.postgres.platform_sessions import options
from ha.postgres.server import Admission, Server, conninfo, slot_name, upstream_settings
from ha.postgres.sql import LISTED
from ha.postgres.status import CLOSED, NodeStatus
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
    "startup_process",
    "tell_upstream",
    "title",
    "write_epoch",
]

log = logging.getLogger("ha.node")
DETACH_S = 0.45
"""How long to wait for the walreceiver to go: less than a candidate waits for one answer."""
POLL_S = 0.01
QUERY_EVERY = 5
"""Every so many polls query the replayed LSN. An idle startup process has reread its configuration before the first."""
SIGHUP_BIT = 1 << (signal.SIGHUP - 1)
AWAIT_RECYCLING = "SELECT 1 FROM pg_control_system()"
"""Waits for ControlFileLock, which PostgreSQL holds from finding a free segment name until it has used that name."""
REFUSED = "authentication failed"
"""In PostgreSQL's answer to a wrong password; psycopg2 has no SQLSTATE for a login."""


class Upstream:
    """Connects to an upstream or detaches from it, and knows when that is certain. Callers hold the vote's lock."""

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
        """Called when the upstream changes, so that what was seen of the former one is forgotten."""
        self._detached = True
        self._shutdown: ReceiverShutdown | None = None
        self._user = ""
        self._receiver: BacklogReceiver | None = None
        self._in_agent = False
        self._agent_flushed = 0
        """How far stopped BacklogReceivers have filled pg_wal since PostgreSQL started."""
        self.backlog = ReplayBacklog(volume.pgdata, sampler.look)

    @property
    def receiving(self) -> bool:
        """Whether WAL may still arrive; False only when it certainly cannot."""
        return self._voter.following is not None or self._in_agent or not self._detached or bool(receivers())

    @property
    def in_agent(self) -> bool:
        """Whether the agent receives WAL in place of the walreceiver, or is about to. This needs no lock."""
        return self._in_agent

    def look(self) -> NodeStatus | None:
        """Query PostgreSQL's status, and add the WAL that the agent has received.

        PostgreSQL notices that WAL only at its next poll of pg_wal, and seems to have replayed everything until then.
        """
        status = self._sampler.look()
        if status is None or not status.in_recovery or status.lsn >= self._agent_flushed:
            return status
        settled = status.settled and not has_record_after(self._volume.pgdata, status.lsn)
        return replace(status, settled=settled, received=max(status.received, self._agent_flushed))

    def receive_during_replay(self) -> None:
        """Take the next step: replace the walreceiver while there is a backlog, and give its job back afterwards."""
        epoch, status = self._voter.following, self._sampler.look()
        if epoch is None or status is None or not status.in_recovery:
            return
        if status.settled or not has_record_after(self._volume.pgdata, status.lsn):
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
        status, primary = self.look(), self._voter.owner(epoch)
        if status is None or (end := self.backlog.read_end(status)) is None:
            return
        log.info("the agent receives from %s while %d bytes are replayed", primary.name, end[1] - status.lsn)
        standby = LocalStandby(
            self._volume.pgdata / "pg_wal",
            status.system_id,
            *end,
            replayed=lambda: self._sampler.status.lsn,
            await_recycling=lambda: self._server.query(AWAIT_RECYCLING),
        )
        self._receiver = BacklogReceiver(standby, lambda: upstream_settings(self._settings, primary, epoch))
        self._receiver.start()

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
        """Stop receiving; `receiving` says whether that is certain already. standby: PostgreSQL runs as one."""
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
        # Taken out meanwhile: one that has raised an error must not be continued.
        shutdown, self._shutdown = self._shutdown, None
        if shutdown.wait(DETACH_S):
            return True
        self._shutdown = shutdown
        return False

    def _replayed(self) -> int | None:
        status = self._sampler.look()
        # The status of a standby that refuses sessions has the received LSN, which proves nothing here.
        return None if status is None or status.note == CLOSED or status.damage else status.lsn

    def connect(self, primary: Member, epoch: Epoch) -> None:
        """Receive from the primary of this epoch, over a slot that exists for it only. Not while `in_agent`."""
        self._detached, self._shutdown = False, None
        self.backlog.forget()
        self._voter.following = epoch
        self._set(primary, epoch)
        # One reload for both: each makes every backend read its configuration again.
        if not self._admission.say(epoch):
            self._server.reload()
        self._changed()
        self._sampler.move(primary.name)

    @property
    def has_former_login(self) -> bool:
        """Whether the walreceiver is to log in as another role by now (ha/base/twin_logins.py). This needs no lock."""
        has_walreceiver = self._voter.following is not None and not self._in_agent
        return has_walreceiver and self._user != twin_logins.user(self._settings.secrets, "repmgr")

    def log_in_anew(self) -> None:
        """Receive from the same primary as the present role; PostgreSQL starts another walreceiver at once."""
        if (epoch := self._voter.following) is not None and not self._detached and not self._in_agent:
            self._set(self._voter.owner(epoch), epoch)
            self._server.reload()

    def _set(self, primary: Member, epoch: Epoch) -> None:
        # Read first: if it changes in between, the settings are written once more.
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
    """Return whether the startup process sleeps: if it does at every poll, it waits for WAL. This needs no session.

    While it replays it runs, or is in uninterruptible sleep for its disk (proc(5): state D). Its title tells only of a
    segment that is missing, not of one that ends too soon.
    """
    replayer = startup_process(proc)
    found = process(replayer, proc) if replayer is not None else None
    return found is not None and found[1] == "S"


class ReceiverShutdown:
    """Makes certain that no WAL can arrive after primary_conninfo was emptied (failover.md, rule 5).

    pg_stat_wal_receiver hides a walreceiver that is still connecting, and the startup process may launch another one
    until it has reread the configuration. So this watches the processes. A slow startup process needs longer than a
    voter may wait, so the progress is kept between the calls of `wait`.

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
            # A startup process with a backlog would stop the walreceiver only at its next segment.
            for pid in left:
                self._kill(pid, signal.SIGTERM)
            yield

    def _await_reload(self, replayer: int) -> Iterator[None]:
        """Yield until the startup process has reread the configuration.

        After a SIGHUP it does so before it waits for WAL again, and before each record (HandleStartupProcInterrupts).
        One record may have been under way, so the replayed LSN has to advance twice.
        """
        # The postmaster passes its own SIGHUP on; one of ours makes sure that there is one to wait for.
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
    """Return the title that PostgreSQL gave a process (ps_status.c), or an empty text when it has ended."""
    try:
        return (proc / str(pid) / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
    except OSError:
        return ""


def _titled(proc: Path, kind: str) -> list[int]:
    """Return the pids of the processes titled "postgres: [cluster_name: ]KIND ..."."""
    named = re.compile(rf"postgres: (\S+: )?{kind}\b")
    pids = (int(entry.name) for entry in proc.iterdir() if entry.name.isdigit())
    return [pid for pid in pids if named.match(title(proc, pid))]


def _status(proc: Path, pid: int) -> dict[str, str]:
    """Return a process's status (proc(5)); it is empty when the process has ended, which ends the wait for it."""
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
    """Return whether a process has ended, or has gone to sleep since. A wait for its disk or a SIGSTOP is no sleep."""
    status = _status(proc, pid)
    return not status or (
        int(status["voluntary_ctxt_switches"]) > slept and status["State"].split()[0] == "S"
    )


def connect_to(
    settings: Settings, member: Member, timeout_s: float = 10.0, dbname: str = "repmgr"
) -> psycopg2.extensions.connection:
    """Open a session as repmgr on another member; it never waits for a standby. Raises psycopg2.Error.

    timeout_s limits each statement, even if the backend is frozen.
    After a change of the Secret the member may know the former password only. The one it takes is in `pgpass` then.
    """
    # The owner of a database can set defaults for it, such as search_path. These options outrank them.
    pinned = options(role="repmgr", synchronous_commit="local", statement_timeout=f"{timeout_s:.0f}s")
    login = twin_logins.login(settings.secrets, "repmgr")
    dsn = psycopg2.extensions.make_dsn(conninfo(settings, member, user=login["user"]), options=pinned)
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
    """Create a physical slot unless it is there; it keeps no WAL before it was first used.

    One that has lost its WAL is of no use to who begins anew: it never keeps any again.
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
    """Create this epoch's slot for every peer, and drop the agents' other slots. Users' slots stay."""
    wanted = [slot_name(peer, epoch) for peer in settings.peers]
    for slot in wanted:
        ensure_slot(connection, slot)
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"
            " WHERE NOT active AND slot_type = 'physical' AND slot_name ~ %s AND slot_name <> ALL(%s)",
            (f"^{OWN_SLOT}$", wanted),
        )


def drop_slots(connection: psycopg2.extensions.connection, slots: list[str]) -> bool:
    """Drop those of these slots that nobody uses; returns whether all are gone."""
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT active, CASE WHEN NOT active THEN pg_drop_replication_slot(slot_name) END"
            " FROM pg_replication_slots WHERE slot_name = ANY (%s)",
            (slots,),
        )
        return not any(active for active, _ in cursor.fetchall())


def members_listed(connection: psycopg2.extensions.connection) -> int:
    """Return how many members a server's synchronous_standby_names has."""
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT {LISTED}")
        [(members,)] = cursor.fetchall()
    return int(members)


def write_epoch(connection: psycopg2.extensions.connection, settings: Settings, epoch: Epoch) -> None:
    """Write an epoch's first row into the database repmgr, so that the WAL says who wrote it (failover.md, rule 3).

    Raises psycopg2.Error.
    """
    with connection.cursor() as cursor:
        cursor.execute(
            "INSERT INTO kube_flask.epochs (epoch, node) VALUES (%s, %s)"
            " ON CONFLICT (epoch) DO UPDATE SET at = now()",
            (epoch, settings.me),
        )


def tell_upstream(settings: Settings, primary: Member) -> None:
    """Write into repmgr.nodes, on the new primary, that this instance follows it: repmgrd reads it at once.

    Raises psycopg2.Error.
    """
    with closing(connect_to(settings, primary)) as connection, connection.cursor() as cursor:
        cursor.execute(
            "UPDATE repmgr.nodes SET type = 'standby', upstream_node_id = %s, active = true WHERE node_id = %s",
            (primary.node_id, settings.self_member.node_id),
        )
