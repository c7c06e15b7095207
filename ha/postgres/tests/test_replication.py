"""Tests for stopping the walreceiver (with a fake /proc), logging in to peers, and managing slots."""

from __future__ import annotations

import signal
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import psycopg2
import pytest
from psycopg2.extras import PhysicalReplicationConnection

from ha.base.settings import Settings
from ha.base.tests.test_credentials import mounted
from ha.postgres.monitoring.status import CLOSED, NodeStatus
from ha.postgres.replication import (
    ReceiverShutdown,
    Upstream,
    awaits_wal,
    connect_to,
    ensure_slots,
    receivers,
    startup_process,
)
from ha.postgres.sessions.passfile import passfile_line
from ha.postgres.slots.absent_standby import DROP, RESTART_LSN, recreate_slot
from ha.quorum.record import Epoch
from ha.tests.local_postgres import local_postgres

SLEEPING = "State:\tS (sleeping)\nSigPnd:\t0000000000000000\nShdPnd:\t0000000000000000\nvoluntary_ctxt_switches:\t{}\n"
PENDING = "State:\tT (stopped)\nSigPnd:\t0000000000000001\nShdPnd:\t0000000000000000\nvoluntary_ctxt_switches:\t{}\n"


def process(proc: Path, pid: int, title: str, status: str) -> None:
    folder = proc / str(pid)
    folder.mkdir(exist_ok=True)
    (folder / "cmdline").write_bytes(title.encode() + b"\0\0")
    (folder / "status").write_text(status)


@pytest.fixture
def proc(tmp_path: Path) -> Path:
    (tmp_path / "self").mkdir()
    process(
        tmp_path, 7, "postgres: postgres-1: startup recovering 000000010000000000000003", SLEEPING.format(5)
    )
    process(tmp_path, 8, "postgres: postgres-1: walreceiver streaming 0/3000148", SLEEPING.format(9))
    process(tmp_path, 9, "postgres: postgres-1: todo todo 10.0.0.1(1) walreceiver", SLEEPING.format(9))
    return tmp_path


def test_processes_are_found_by_their_titles(proc: Path) -> None:
    assert (receivers(proc), startup_process(proc)) == ([8], 7)
    process(proc, 8, "postgres: walreceiver ", SLEEPING.format(9))
    assert receivers(proc) == [8]


@pytest.mark.parametrize(("state", "awaits"), [("S", True), ("R", False), ("D", False)])
def test_waiting_for_wal_is_detected_from_the_process_state(proc: Path, state: str, awaits: bool) -> None:
    (proc / "7" / "stat").write_text(f"7 (postgres) {state} 1 0")
    assert awaits_wal(proc) is awaits


def test_a_server_without_a_startup_process_is_not_waiting_for_wal(tmp_path: Path) -> None:
    assert not awaits_wal(tmp_path)


class Kernel:
    """A fake kernel that delivers signals.

    state: the startup process's state after a SIGHUP; None means that the process never goes to sleep.
    """

    def __init__(self, proc: Path, *, state: str | None = "S", stops: bool = True) -> None:
        self.proc, self.state, self.stops = proc, state, stops
        self.sent: list[tuple[int, int]] = []

    def __call__(self, pid: int, number: int) -> None:
        self.sent.append((pid, number))
        if number == signal.SIGHUP and self.state:
            status = SLEEPING.format(5 + len(self.sent)).replace("\tS ", f"\t{self.state} ")
            process(self.proc, 7, "postgres: startup waiting", status)
        if number == signal.SIGTERM and self.stops:
            (self.proc / str(pid) / "cmdline").unlink()


SIGNALS = [(7, signal.SIGHUP), (7, signal.SIGHUP), (8, signal.SIGTERM), (8, signal.SIGCONT)]


def test_receiver_shutdown_completes_after_the_reload_and_the_walreceivers_exit(proc: Path) -> None:
    kernel, replayed = Kernel(proc), Mock()
    assert ReceiverShutdown(replayed, proc, kernel).wait(5)
    assert kernel.sent == SIGNALS
    replayed.assert_not_called()


@pytest.mark.parametrize(
    "kernel",
    [
        pytest.param({"state": None}, id="the startup process is busy with one record"),
        pytest.param({"state": "D"}, id="it waits for its disk"),
        pytest.param({"state": "T"}, id="it is stopped"),
        pytest.param({"stops": False}, id="a receiver is left"),
    ],
)
def test_receiver_shutdown_is_incomplete_without_the_reload_or_the_exit(
    proc: Path, kernel: dict[str, Any]
) -> None:
    assert not ReceiverShutdown(lambda: 100, proc, Kernel(proc, **kernel)).wait(0.03)


def test_a_stopped_startup_process_has_not_reloaded(proc: Path) -> None:
    process(proc, 7, "postgres: startup", PENDING.format(5))
    shutdown = ReceiverShutdown(count().__next__, proc, lambda pid, number: None)
    assert not any(shutdown.wait(0) for _ in range(50))


def test_two_advances_of_the_replay_prove_the_reload_over_many_calls(proc: Path) -> None:
    kernel, replayed = Kernel(proc, state=None), Mock()
    shutdown = ReceiverShutdown(replayed, proc, kernel)
    for lsn, is_certain in ((100, False), (None, False), (200, False), (300, True)):
        replayed.return_value = lsn
        assert any(shutdown.wait(0) for _ in range(20)) is is_certain
    assert kernel.sent == SIGNALS


@pytest.mark.parametrize(
    ("fields", "lsn"), [({}, 100), ({"note": CLOSED}, None), ({"damage": "a page"}, None)]
)
def test_the_replayed_lsn_is_trusted_only_if_it_comes_from_sql(
    settings: Settings, fields: dict[str, Any], lsn: int | None
) -> None:
    sampler = Mock(query_status=lambda: NodeStatus("postgres-1", "standby", lsn=100, **fields))
    assert Upstream(settings, Mock(), Mock(), Mock(), sampler, Mock(), Mock())._replayed() == lsn


class Session:
    autocommit = False


@pytest.mark.parametrize("valid", ["old", "new"])
def test_the_accepted_password_is_written_to_the_password_file(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, valid: str
) -> None:
    def connect(dsn: str, password: str, dbname: str) -> Any:
        if password != valid:
            raise psycopg2.OperationalError('FATAL:  password authentication failed for user "repmgr"')
        return Session()

    monkeypatch.setattr(psycopg2, "connect", connect)
    secrets = mounted(settings.run, repmgr_password="old")
    (settings.run / "repmgr-password").write_text("new")
    secrets.renew()
    connect_to(replace(settings, secrets=secrets), settings.peers[0])
    assert (settings.run / "pgpass").read_text() == passfile_line(valid)


def test_a_refused_connection_is_not_retried(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    tried = []

    def connect(dsn: str, password: str, dbname: str) -> Any:
        tried.append(password)
        raise psycopg2.OperationalError("connection refused")

    monkeypatch.setattr(psycopg2, "connect", connect)
    with pytest.raises(psycopg2.OperationalError, match="refused"):
        connect_to(replace(settings, secrets=mounted(settings.run, repmgr_password=" a")), settings.peers[0])
    assert tried == [" a"]


def test_only_the_agents_slots_of_earlier_epochs_are_dropped(
    settings: Settings, new_database: Callable[[Path], None]
) -> None:
    with local_postgres(new_database) as server, closing(server.connect()) as session:
        cursor = session.cursor()
        for name in ("node_1000_epoch_3", "receivewal", "node_of_mine"):
            cursor.execute("SELECT pg_create_physical_replication_slot(%s, true)", (name,))
        for _ in range(2):
            ensure_slots(session, settings, Epoch(5))
            cursor.execute("SELECT slot_name::text FROM pg_replication_slots")
            found = {name for (name,) in cursor.fetchall()}
            assert found == {"node_1000_epoch_5", "node_1002_epoch_5", "receivewal", "node_of_mine"}


def test_a_primary_that_starts_again_in_its_epoch_keeps_the_slots_of_read_replicas(
    settings: Settings, new_database: Callable[[Path], None]
) -> None:
    """Without its slot, a read replica receives no WAL, and is cloned after a minute."""
    with local_postgres(new_database) as server, closing(server.connect()) as session:
        for name in ("node_1005_epoch_3", "node_1005_epoch_5"):
            server.query("SELECT pg_create_physical_replication_slot(%s, true)", values=(name,))
        ensure_slots(session, settings, Epoch(5))
        found = server.query("SELECT slot_name::text FROM pg_replication_slots WHERE slot_name ~ '1005'")
        assert found == [("node_1005_epoch_5",)]


def test_a_recreated_slot_still_retains_its_wal(new_database: Callable[[Path], None]) -> None:
    """If the slot lost its WAL, the standby would need a new clone when it returns."""
    with local_postgres(new_database) as server, closing(server.connect()) as session:
        cursor = session.cursor()

        def query(sql: str, values: tuple[object, ...] = ()) -> list[tuple[Any, ...]]:
            cursor.execute(sql, values)
            return cursor.fetchall()

        def receive() -> PhysicalReplicationConnection:
            where = {"host": str(server.folder), "port": server.port, "user": "postgres"}
            return psycopg2.connect(**where, connection_factory=PhysicalReplicationConnection)

        query("SELECT pg_create_physical_replication_slot('node_1000_epoch_5', true)")
        [(begins,)] = query(RESTART_LSN, ("node_1000_epoch_5",))
        query("SELECT pg_switch_wal()")
        recreate_slot("node_1000_epoch_5", begins, query, receive)
        query("CREATE TABLE IF NOT EXISTS later (n int); SELECT pg_switch_wal()")
        found = query("SELECT slot_name::text, restart_lsn::text FROM pg_replication_slots ORDER BY 1")
        assert found == [("node_1000_epoch_5", begins), ("node_1000_epoch_5_aside", begins)]
        query(DROP, ("^node",))
        assert query("SELECT slot_name::text FROM pg_replication_slots") == [("node_1000_epoch_5",)]


def test_a_password_rotation_changes_the_login_but_never_reattaches_a_detached_standby(
    settings: Settings,
) -> None:
    settings = replace(settings, secrets=mounted(settings.run, repmgr_password="a", repmgr_twin_password="b"))
    primary, volume = settings.peers[0], Mock(empty=False)
    voter = Mock(following=None, owner=lambda epoch: primary)
    upstream = Upstream(settings, voter, volume, Mock(), Mock(), Mock(), Mock())
    upstream.connect(primary, Epoch(3))
    [first] = volume.set_upstream.call_args.args
    assert not upstream.has_outdated_role
    (settings.run / "rotation").write_text("twins")
    assert upstream.has_outdated_role
    upstream.reconnect_with_current_role()
    as_twin = first["primary_conninfo"].replace("user=repmgr ", "user=repmgr.twin ")
    volume.set_upstream.assert_called_with(first | {"primary_conninfo": as_twin})
    assert not upstream.has_outdated_role
    # The agent has noticed a password rotation. Before it can take the lock and reconnect, a vote in an election
    # detaches the standby from its primary.
    (settings.run / "rotation").write_text("after")
    upstream.detach(standby=False)
    volume.reset_mock()
    upstream.reconnect_with_current_role()
    volume.set_upstream.assert_not_called()
