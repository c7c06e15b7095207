"""The archiver retains unarchived WAL with a slot, on real servers with segments of 1 MB."""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from ha.backup.identity.installation_state import InstallationState
from ha.backup.wal_archiving.archive_position import ArchiveTerm
from ha.backup.wal_archiving.archiving import Archiving
from ha.backup.wal_archiving.wal_retention import WalRetention
from ha.base.failpoints import Failpoints
from ha.base.tests.test_settings import backup_settings
from ha.module.tests.servers import INITDB, USER, Servers, _installed
from ha.postgres.config.alter_system import AlterSystem, sizes
from ha.postgres.data_directory import ARCHIVE_SLOT, Volume
from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.replication import ensure_slots
from ha.postgres.server import Server
from ha.postgres.slots import archive_slot, wal_limit
from ha.postgres.slots.abandoned_slots import slot_warnings
from ha.postgres.wal.wal_names import Segment, parse_lsn
from ha.quorum.record import Epoch
from ha.quorum.vote_record import Voter
from ha.tests.local_postgres import await_row, rows
from ha.tests.waiting import until
from kube_flask.synth.settings.versions import MAJORS

pytestmark = pytest.mark.full
MB, GB = 1 << 20, 1 << 30
LIMIT = 128
CONFIG = f"wal_keep_size = 16MB\nmax_slot_wal_keep_size = {LIMIT}MB\nmax_wal_size = 1GB\nwal_recycle = off\n"
WRITE = "SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal() FROM generate_series(1, %s)"
LSN = (
    "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END"
)
SLOT = (
    f"SELECT div(restart_lsn - '0/0', {MB})::int FROM pg_replication_slots WHERE slot_name = '{ARCHIVE_SLOT}'"
)
NEARLY_FULL = DiskSpace(130 * MB, 2 * GB)


class Running(Server):
    """A server that the test has started."""

    reloads = 0

    def reload(self):
        self.reloads += 1
        for file in self._settings.run.glob("*.conf"):
            shutil.chown(file, USER or os.getuid())
        self.query("SELECT pg_reload_conf()")


class Agent:
    """The archiver of one server. The test says how far the archive has come, and how much space is free."""

    def __init__(self, settings, postgres, **changes):
        self.postgres, self.voter, folder = postgres, Voter(settings), postgres.folder
        self.data, self.space, self.is_up = folder / "data", DiskSpace(9 * GB, 10 * GB), True
        (folder / "pgdata").symlink_to(self.data)
        (self.data / "postgresql.conf").write_text(f"{CONFIG}include_if_exists = '{folder}/wal-kept.conf'\n")
        place = {"run": folder, "volume": folder, "port": postgres.port}
        self.settings = replace(settings, backup=backup_settings("volume"), **place, **changes)
        self.server = Running(self.settings, Volume(folder), lambda: None)
        self.server.reload()
        await_row(postgres, f"SELECT WHERE current_setting('max_slot_wal_keep_size') = '{LIMIT}MB'")
        self.restart()

    def restart(self):
        retention = WalRetention(self.settings.run, AlterSystem(self.data, self.server.connect))
        installation = InstallationState(self.settings)
        self.archiving = Archiving(
            self.settings, self.voter, self.server, dict, self.status, installation, retention
        )

    def status(self):
        if not self.is_up:
            return NodeStatus("postgres-1", "stopped")
        space = {"free_bytes": self.space.free, "size_bytes": self.space.size}
        return NodeStatus("postgres-1", "standby", lsn=parse_lsn(self.postgres.query(LSN)[0][0]), **space)

    @property
    def present(self):
        return self.status().lsn // MB

    @property
    def slot(self):
        return next((number for (number,) in self.postgres.query(SLOT)), None)

    @property
    def raised_mb(self):
        """The wal_keep_size that the agent has set, or 0."""
        found = re.search(r"\d+", (self.settings.run / "wal-kept.conf").read_text())
        return int(found[0]) if found else 0

    def poll(self):
        self.archiving.keeper.poll()
        if self.raised_mb:
            await_row(
                self.postgres,
                f"SELECT WHERE pg_size_bytes(current_setting('wal_keep_size')) >= {self.raised_mb * MB}",
            )

    def catch_up(self):
        """Report all complete segments as archived, and return the first one that is not."""
        self.archiving.archived = Segment(self.present - 1, 1)
        self.poll()
        return self.present

    def write(self, segments):
        self.postgres.query(WRITE, values=(segments,))

    def has(self, number):
        return (self.data / "pg_wal" / Segment(number, 1).name).exists()

    def checkpoint(self):
        self.postgres.query("CHECKPOINT")


@pytest.fixture(scope="module", params=list(MAJORS))
def servers(request):
    """Start servers without the library kube_flask and its sanitizers, which would take most of the time."""
    binaries = _installed(request.param) / "bin"
    with TemporaryDirectory(prefix="ha-slot-") as name:
        shutil.chown(folder := Path(name), USER or os.getuid())
        (folder / "postgres").symlink_to(binaries / "postgres")
        initdb = [binaries / "initdb", f"--pgdata={folder}/empty", "--auth-local=trust", *INITDB]
        subprocess.run(initdb, user=USER, cwd="/", check=True, stdout=subprocess.DEVNULL)
        # The agent's session uses the database repmgr.
        single = [binaries / "postgres", "--single", "-F", "-D", folder / "empty", "template1"]
        subprocess.run(
            single, input=b"CREATE DATABASE repmgr STRATEGY file_copy\n", user=USER, cwd="/", check=True
        )
        yield Servers(request.param, binaries, folder)


@pytest.fixture
def postgres(servers, monkeypatch):
    for name, module in list(sys.modules.items()):
        if name.startswith("ha.") and ".tests." not in name and hasattr(module, "SEGMENT_BYTES"):
            monkeypatch.setattr(module, "SEGMENT_BYTES", MB)
    monkeypatch.setattr(archive_slot, "REFRESH_S", 0)
    with servers.primary(with_module=False) as server:
        server.query(WRITE, values=(2,))
        yield server


@pytest.fixture
def agent(settings, postgres):
    return Agent(settings, postgres)


@contextmanager
def stalled_checkpoint(agent):
    """Keep a checkpoint from opening a table's file, by a lease on it (fcntl(2)). It does not reload meanwhile."""
    [(pid, path)] = agent.postgres.query(
        "CREATE TABLE slow (n int); INSERT INTO slow VALUES (1); SELECT pg_backend_pid(), pg_relation_filepath('slow')"
    )
    until(lambda: not os.path.exists(f"/proc/{pid}"))
    with ThreadPoolExecutor(1) as thread:
        with (agent.data / path).open() as file:
            fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
            checkpoint = thread.submit(agent.checkpoint)
            until(lambda: fcntl.fcntl(file, fcntl.F_GETLEASE) == fcntl.F_UNLCK)
            yield
        checkpoint.result()


@pytest.mark.parametrize("has_slot", [True, False], ids=["with the slot", "with wal_keep_size alone"])
def test_a_burst_during_a_slow_checkpoint_stays_only_with_the_slot(agent, has_slot):
    if not has_slot:
        agent.archiving.keeper._slot.advance = lambda *_: None
    first = agent.catch_up()
    agent.write(2)
    agent.poll()
    with stalled_checkpoint(agent):
        for _ in range(4):
            agent.write(5)
            agent.poll()
    assert (agent.has(first), bool(agent.raised_mb)) == (has_slot, not has_slot)


def test_the_failpoint_leaves_a_gap(settings, postgres):
    agent = Agent(settings, postgres, failpoints=Failpoints({"archive-slot-off": True}))
    first = agent.catch_up()
    agent.write(20)
    agent.poll()
    agent.checkpoint()
    assert (agent.slot, agent.has(first)) == (None, False)


def test_archived_wal_is_released_without_a_reload(agent):
    first, reloads = agent.catch_up(), agent.server.reloads
    agent.write(40)
    agent.poll()
    agent.checkpoint()
    assert agent.has(first)
    assert agent.catch_up() - 1 == agent.slot
    agent.checkpoint()
    assert (agent.has(first), agent.server.reloads) == (False, reloads)


def test_a_backlog_outlasts_the_limit_of_slots(agent):
    first = agent.catch_up()
    agent.write(LIMIT // 2)
    agent.poll()
    with stalled_checkpoint(agent):
        agent.write(LIMIT // 2 + 8)
    assert agent.has(first)
    agent.poll()
    agent.write(LIMIT // 2)
    agent.checkpoint()
    assert agent.has(first)
    assert agent.slot <= first
    agent.catch_up()
    assert not agent.raised_mb


@pytest.fixture
def follow_limit(agent, monkeypatch):
    """Let the agent manage max_slot_wal_keep_size, and return a function that polls until it has a value."""
    monkeypatch.setattr(wal_limit, "allowed", lambda *_: LIMIT * MB)
    monkeypatch.setattr(wal_limit, "disk_space_of", lambda _: agent.space)
    with (agent.data / "postgresql.conf").open("a") as file:
        file.write(f"include_if_exists = '{agent.settings.run / wal_limit.FILE}'\n")
    limit = wal_limit.SlotWalLimit(agent.settings, agent.server)

    def follow(size):
        limit.run_once()
        await_row(
            agent.postgres, f"SELECT WHERE pg_size_bytes(current_setting('max_slot_wal_keep_size')) = {size}"
        )

    return follow


@pytest.mark.parametrize("is_lifted", [True, False], ids=["lifted", "with a fixed limit"])
def test_more_than_the_limit_of_slots_during_one_checkpoint_stays(agent, follow_limit, is_lifted):
    if is_lifted:
        follow_limit(wal_limit.LIFTED)
    first = agent.catch_up()
    agent.write(2)
    with stalled_checkpoint(agent):
        agent.write(LIMIT + 8)
        agent.poll()
    assert agent.has(first) == is_lifted


@pytest.mark.parametrize("has_backlog", [False, True])
def test_another_slot_still_loses_its_wal_at_the_limit(agent, follow_limit, has_backlog):
    follow_limit(wal_limit.LIFTED)
    agent.postgres.query("SELECT pg_create_physical_replication_slot('mine', true)")
    agent.catch_up()
    agent.write(LIMIT - 20)
    agent.catch_up()
    agent.write(30)
    first = agent.slot if has_backlog else agent.catch_up()
    if has_backlog:
        follow_limit(wal_limit.LIFTED)
        agent.space = DiskSpace(GB, 10 * GB)
    follow_limit(LIMIT * MB)
    agent.checkpoint()
    assert agent.postgres.query("SELECT slot_name FROM pg_replication_slots WHERE wal_status = 'lost'") == [
        ("mine",)
    ]
    assert agent.has(first)
    follow_limit(wal_limit.LIFTED)


def test_a_backlog_that_is_older_than_the_slot_stays_until_the_archive_reaches_the_slot(agent):
    """As after an upgrade, a rewind or a clone."""
    first = agent.present
    agent.write(12)
    agent.checkpoint()
    agent.archiving.archived = Segment(first - 1, 1)
    agent.poll()
    assert agent.slot == first + 12
    agent.write(30)
    agent.checkpoint()
    assert agent.has(first)
    agent.archiving.archived = Segment(first + 11, 1)
    agent.poll()
    assert not agent.raised_mb


def test_a_restarted_agent_does_not_advance_the_slot_until_it_knows_the_end_of_the_archive(agent):
    first = agent.catch_up()
    agent.write(30)
    agent.restart()
    agent.poll()
    agent.checkpoint()
    assert (agent.has(first), agent.slot) == (True, first - 1)


@pytest.mark.parametrize("is_primary", [True, False], ids=["primary", "standby"])
@pytest.mark.parametrize("backlog", [30, LIMIT + 10])
def test_a_nearly_full_volume_gets_the_space_of_its_backlog(agent, is_primary, backlog):
    archiving, first = agent.archiving, agent.catch_up()
    archiving.term = ArchiveTerm(Epoch(1), 1, (), 0) if is_primary else None
    agent.write(backlog)
    agent.poll()
    agent.checkpoint()
    agent.space = NEARLY_FULL
    archiving.keeper.poll(pushing=True)
    assert agent.has(first), "an upload is reading it"
    for _ in range(3):
        agent.poll()
        assert not agent.has(first)
        first = agent.present
        agent.write(20)
        agent.poll()
        agent.checkpoint()
    assert archiving.broken == is_primary


def test_a_restarted_agent_drops_a_slot_that_it_has_never_advanced(agent):
    first = agent.catch_up()
    agent.write(30)
    agent.restart()
    agent.space, agent.archiving.archived = NEARLY_FULL, Segment(first - 1, 1)
    agent.poll()
    assert not agent.has(first)


def test_a_backup_after_a_gap_keeps_its_wal(agent):
    agent.catch_up()
    agent.archiving.is_lost = True
    agent.write(20)
    agent.archiving.backing_up()
    first = agent.present
    agent.poll()
    agent.write(20)
    agent.checkpoint()
    assert (agent.has(first - 2), agent.has(first), agent.raised_mb) == (False, True, 0)


@pytest.mark.parametrize("fate", ["dropped", "invalidated", "created without WAL"])
def test_a_useless_slot_is_replaced(agent, fate):
    agent.catch_up()
    if fate == "invalidated":
        agent.write(LIMIT + 2)
        agent.checkpoint()
    else:
        agent.postgres.query(f"SELECT pg_drop_replication_slot('{ARCHIVE_SLOT}')")
    if fate == "created without WAL":
        agent.postgres.query(f"SELECT pg_create_physical_replication_slot('{ARCHIVE_SLOT}')")
    assert agent.slot is None
    first = agent.catch_up()
    agent.write(20)
    agent.checkpoint()
    assert agent.has(first)


def test_wal_keep_size_retains_the_backlog_if_no_slot_is_free(agent, caplog):
    agent.postgres.query(
        "SELECT pg_create_physical_replication_slot('s' || n) FROM generate_series(1, 10) AS n"
    )
    first = agent.catch_up()
    agent.write(20)
    agent.poll()
    agent.checkpoint()
    assert agent.has(first)
    assert "all replication slots are in use" in caplog.text


def test_a_slot_that_waits_for_the_repository_is_not_idle(agent):
    """PostgreSQL 18 invalidates a slot by this time, if idle_replication_slot_timeout is set."""
    agent.catch_up()
    [(before,)] = agent.postgres.query("SELECT inactive_since FROM pg_replication_slots")
    agent.poll()
    assert agent.postgres.query("SELECT inactive_since FROM pg_replication_slots")[0][0] > before


def test_an_idle_instance_is_not_queried_at_each_poll(agent, monkeypatch):
    monkeypatch.setattr(archive_slot, "REFRESH_S", 3600)
    agent.catch_up()
    before = agent.postgres.query("SELECT inactive_since FROM pg_replication_slots")
    agent.poll()
    assert agent.postgres.query("SELECT inactive_since FROM pg_replication_slots") == before


def test_a_standby_keeps_the_backlog_through_restartpoints_and_its_promotion(settings, servers, postgres):
    postgres.query("ALTER SYSTEM SET wal_keep_size = '64MB'")
    postgres.query("SELECT pg_reload_conf()")
    with servers.standby_of(postgres, with_module=False) as standby:
        standby.query("ALTER SYSTEM RESET wal_keep_size")
        agent = Agent(settings, standby)

        def write_and_replay(segments):
            postgres.query(WRITE, values=(segments,))
            postgres.query("CHECKPOINT")
            [(lsn,)] = postgres.query("SELECT pg_current_wal_flush_lsn()")
            await_row(standby, f"SELECT WHERE pg_last_wal_replay_lsn() >= '{lsn}'")
            agent.checkpoint()

        write_and_replay(2)
        first = agent.catch_up()
        write_and_replay(30)
        assert (agent.has(first - 2), agent.has(first)) == (False, True)
        with closing(standby.connect()) as session:
            ensure_slots(session, agent.settings, Epoch(5))
            rows(session, "SELECT pg_promote()")
        agent.checkpoint()
        assert (agent.has(first), agent.raised_mb) == (True, 0)


def test_the_slot_is_no_users_slot_to_warn_about(agent, monkeypatch):
    monkeypatch.setattr("ha.postgres.slots.abandoned_slots.GRACE_S", 0)
    agent.catch_up()
    agent.postgres.query("SELECT pg_create_physical_replication_slot('mine', true)")
    agent.write(2)
    assert [one.split()[3] for one in slot_warnings("postgres-1", agent.server)] == ["mine"]


def test_wal_keep_size_takes_over_when_a_rewind_has_removed_the_slot(agent):
    agent.catch_up()
    agent.write(30)
    agent.poll()
    agent.is_up = False
    agent.poll()
    assert not agent.raised_mb
    agent.postgres.query(f"SELECT pg_drop_replication_slot('{ARCHIVE_SLOT}')")
    agent.poll()
    assert agent.raised_mb > 30


@pytest.mark.parametrize(
    ("kind", "space", "stays"),
    [("volume", NEARLY_FULL, True), ("none", NEARLY_FULL, False), ("volume", DiskSpace(MB, GB), False)],
    ids=["backups on", "backups off", "a full volume"],
)
def test_the_slot_outlasts_a_crash_unless_it_is_unwanted(servers, agent, monkeypatch, kind, space, stays):
    first = agent.catch_up()
    agent.write(30)
    monkeypatch.setattr(archive_slot, "disk_space_of", lambda _: space)

    def crashed(data):
        subprocess.run(["cp", "--archive", agent.data, data], check=True)
        (data / "postmaster.pid").unlink()
        (data.parent / "pgdata").symlink_to(data)
        volume, backup = Volume(data.parent), replace(agent.settings.backup, kind=kind)
        volume.make_standby()
        volume.make_primary()
        shutil.chown(data / "postgresql.auto.conf", USER or os.getuid())
        archive_slot.remove_unwanted_slot(replace(agent.settings, volume=data.parent, backup=backup))

    with servers.start(crashed, with_module=False) as again:
        again.query("CHECKPOINT")
        assert bool(again.query(SLOT)) == stays
        assert (again.folder / "data/pg_wal" / Segment(first, 1).name).exists() == stays


def test_the_slot_takes_none_from_the_users(settings):
    off = settings
    on = replace(off, backup=backup_settings("volume"))
    for wanted, count in (({}, 10), ({"max_replication_slots": "20"}, 20)):
        assert [sizes(one, {}, wanted)["max_replication_slots"] for one in (off, on)] == [count, count + 1]
