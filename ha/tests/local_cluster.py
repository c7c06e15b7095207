"""Three real PostgreSQL servers on Unix sockets. The real agent's code manages postgres-1, but starts no threads."""

from __future__ import annotations

import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import psycopg2
import pytest

from ha.base.settings import Member, Settings
from ha.decider.loop import Decider
from ha.failover.election import VoteHandler
from ha.failover.instance import Instance
from ha.postgres import replication
from ha.postgres.conninfo import slot_name
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.monitoring.status_query import STATUS, read_status
from ha.postgres.server import Server
from ha.postgres.sessions.sql import QueryFailed, SqlSession
from ha.postgres.wal.wal_end import partial_record
from ha.postgres.wal.wal_names import parse_lsn
from ha.quorum.record import GENESIS, NEVER, Epoch, Record, Term
from ha.quorum.vote import Granted, Request
from ha.tests import local_postgres
from ha.tests.stand_ins import Others
from ha.tests.waiting import until

WITHIN_S = 20
USER = "postgres" if os.getuid() == 0 else None
"""The user that runs the servers if the tests run as root, because PostgreSQL refuses to run as root."""
CONFIG = """
listen_addresses = ''
fsync = off
shared_buffers = 16MB
autovacuum = off
wal_keep_size = 256MB
wal_retrieve_retry_interval = 20ms
wal_receiver_status_interval = 1s
synchronous_standby_names = 'ANY 1 ("postgres-0", "postgres-1", "postgres-2")'
synchronous_commit = local
"""


class Postgres:
    """One server; its folder is its volume."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.data = folder, folder / "pgdata"
        self.process: subprocess.Popen[bytes] | None = None
        folder.mkdir()
        if USER:
            shutil.chown(folder, USER)

    def start(self) -> None:
        command = [local_postgres.BINARIES[-1].with_name("postgres"), "-D", self.data, "-k", self.folder]
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen(command, user=USER, stderr=log)
        until(self._answers)

    def _answers(self) -> bool:
        assert self.process is not None
        assert self.process.poll() is None, (self.folder / "log").read_text()
        try:
            return bool(self.sql("SELECT 1"))
        except psycopg2.OperationalError:
            return False

    def crash(self, how: signal.Signals = signal.SIGQUIT) -> None:
        if self.process is not None:
            self.process.send_signal(how)
            self.process.wait(WITHIN_S)
        self.process = None

    def connect(self) -> Any:
        session = psycopg2.connect(host=str(self.folder), port=5432, user="postgres", dbname="postgres")
        session.autocommit = True
        return session

    def row(self, sql: str) -> tuple[Any, ...]:
        with closing(self.connect()) as session, session.cursor() as cursor:
            cursor.execute(sql)
            return (cursor.description and cursor.fetchone()) or (None,)

    def sql(self, sql: str) -> Any:
        return self.row(sql)[0]

    def lsn(self, function: str) -> int:
        return parse_lsn(self.sql(f"SELECT {function}()"))


class AgentsServer(Server):
    """Lets the agent's parts use a server that the test has started."""

    real: Postgres

    @property
    def running(self) -> bool:
        return self.real.process is not None

    def stop(self, *, immediate: bool = False) -> None:
        self.real.crash()

    def reload(self) -> None:
        assert self.real.process is not None
        self.real.process.send_signal(signal.SIGHUP)

    def connect(self, dbname: str = "") -> Any:
        return self.real.connect()

    def status(self, talk: SqlSession) -> NodeStatus:
        try:
            status = read_status("postgres-1", self.real.row(STATUS))
        except psycopg2.Error as error:
            raise QueryFailed(str(error)) from error
        settled = status.has_replayed_all_wal or bool(partial_record(self.real.data, status.lsn))
        return replace(status, has_replayed_all_wal=settled, system_id=self._volume.system_id())


class Cluster:
    """postgres-0 is the first primary, with the table `t`. The test plays the agents of postgres-0 and postgres-2."""

    def __init__(self, settings: Settings, servers: list[Postgres]) -> None:
        self.old, self.slow, self.new = self.servers = servers
        self.settings = replace(settings, volume=self.slow.folder, run=self.slow.folder)
        self.instance = Instance(self.settings, AgentsServer, Others)
        assert isinstance(self.instance.server, AgentsServer)
        self.instance.server.real = self.slow
        self.control, self.decider = self.instance.control, Decider(self.instance)
        self.history = GENESIS.history
        self.leader: NodeStatus | None = None

    def begin(self) -> None:
        # pg_resetwal leaves wal_level = minimal in pg_control, which a standby refuses.
        self.old.start()
        self.old.crash(signal.SIGINT)
        for standby in (self.slow, self.new):
            subprocess.run(["cp", "-a", "--sparse=always", self.old.data, standby.data], check=True)
            (standby.data / "standby.signal").touch()
        self.old.start()
        self.old.sql("CREATE TABLE t (n int)")
        self.stream(self.new, self.old)
        self.new.start()
        self.slow.start()
        self.instance.voter.persist(replace(GENESIS, leading=NEVER))
        self._announce(self.old, Epoch(0), confirming=1)
        self.tick_until(lambda: self.control.status().streaming and self.slow.sql("SELECT to_regclass('t')"))

    def stream(self, standby: Postgres, primary: Postgres) -> None:
        """Configure a stopped standby that has no agent to stream from `primary`."""
        upstream = f"host={primary.folder} user=postgres application_name={standby.folder.name}"
        (standby.data / "standby.signal").touch()
        (standby.data / "postgresql.auto.conf").write_text(f"primary_conninfo = '{upstream}'\n")

    def pause_replay(self) -> None:
        self.slow.sql("SELECT pg_wal_replay_pause()")
        until(lambda: self.slow.sql("SELECT pg_get_wal_replay_pause_state() = 'paused'"))

    def write(self, primary: Postgres, *standbys: Postgres, sql: str = "INSERT INTO t VALUES (1)") -> None:
        """Run a statement, and wait until these standbys have flushed it."""
        primary.sql(sql)
        end = primary.lsn("pg_current_wal_flush_lsn")
        until(lambda: all(standby.lsn("pg_last_wal_receive_lsn") >= end for standby in standbys))

    def promote(self, winner: Postgres, epoch: Epoch) -> int:
        """Promote a standby, and return the LSN at which its timeline begins."""
        winner.sql("SELECT pg_promote(false)")
        until(lambda: not winner.sql("SELECT pg_is_in_recovery()"))
        winner.sql("CREATE TABLE IF NOT EXISTS epochs (n int); INSERT INTO epochs VALUES (1)")
        timeline = len(self.history) + 1
        last = (winner.data / "pg_wal" / f"{timeline:08X}.history").read_text().splitlines()[-1]
        fork = parse_lsn(last.split()[1])
        self.history = (*self.history, Term(epoch, fork, timeline))
        self._announce(winner, epoch, confirming=0)
        return fork

    def _announce(self, primary: Postgres, epoch: Epoch, confirming: int) -> None:
        primary.sql(
            f"SELECT pg_create_physical_replication_slot('{slot_name(self.settings.self_member, epoch)}')"
        )
        record = Record(epoch, epoch, leading=epoch, history=self.history)
        self.leader = NodeStatus(
            primary.folder.name,
            "primary",
            vote_record=record,
            primary_in_epoch=epoch,
            confirming=confirming,
            started_with=3,
        )

    def vote(self, epoch: Epoch) -> Granted:
        """Request the vote of postgres-1 until it is granted."""
        handler = VoteHandler(self.settings, self.instance.voter, self.control, self.instance.peers)
        granted: Granted = until(lambda: isinstance(a := handler.vote(Request(epoch)), Granted) and a)
        return granted

    def tick_until(self, true: Callable[[], Any]) -> None:
        """Run the main loop of postgres-1's agent until `true` returns a true value."""

        def tick() -> Any:
            assert self.leader is not None
            self.instance.watcher.observe(
                self.settings.member(self.leader.name), self.leader, time.monotonic()
            )
            self.control.sampler.query_status()
            self.instance.peers.say = {self.leader.name: self.leader}
            self.decider.tick()
            return true()

        until(tick)


@contextmanager
def local_cluster(
    settings: Settings, new_database: Callable[[Path], None], monkeypatch: pytest.MonkeyPatch
) -> Iterator[Cluster]:
    """Run the three servers until both standbys stream."""
    binaries = local_postgres.BINARIES[-1].parent
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ha-pg-")))
        new_database(folder / "first")
        if USER:
            shutil.chown(folder, USER)
            _create_files_as(USER, folder, monkeypatch)
        servers = [Postgres(folder / f"postgres-{ordinal}") for ordinal in range(3)]
        for each in servers:
            stack.callback(each.crash)
        data = (folder / "first").rename(servers[0].data)
        resize = [binaries / "pg_resetwal", "--wal-segsize=16", data]
        (data / "postgresql.conf").write_text(CONFIG)
        subprocess.run(resize, user=USER, check=True, capture_output=True)
        _confine(monkeypatch, servers[1])
        monkeypatch.setenv("PATH", f"{binaries}:{os.environ['PATH']}")
        cluster = Cluster(settings, servers)
        stack.callback(cluster.control.ended)
        cluster.begin()
        yield cluster


def _create_files_as(user: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the files that the agent creates in this folder to PostgreSQL's user, which has to read them."""
    plain, uid = os.open, pwd.getpwnam(user).pw_uid

    def create(path: Any, flags: int, *more: Any, **named: Any) -> int:
        file = plain(path, flags, *more, **named)
        if flags & os.O_CREAT and str(path).startswith(str(folder)):
            os.fchown(file, uid, -1)
        return file

    monkeypatch.setattr(os, "open", create)


def _confine(monkeypatch: pytest.MonkeyPatch, own: Postgres) -> None:
    """Let the agent see only its own server's processes, as in a container, and reach the others by their sockets."""
    titled = replication._titled

    def children(proc: Path, kind: str) -> list[int]:
        found = [replication.process(pid) for pid in titled(proc, kind)]
        return [one[0] for one in found if one and own.process and one[2] == own.process.pid]

    def conninfo(settings: Settings, member: Member, **extra: str) -> str:
        return f"host={own.folder.with_name(member.name)} user=postgres application_name={settings.me}"

    monkeypatch.setattr(replication, "_titled", children)
    monkeypatch.setattr("ha.postgres.conninfo.conninfo", conninfo)
