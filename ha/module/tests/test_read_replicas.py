"""A read replica receives only WAL that the synchronous standbys have acknowledged, on real servers."""

import os
import signal
import subprocess
import time
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from types import SimpleNamespace

import psycopg2
import psycopg2.errors
import pytest
from psycopg2.extras import PhysicalReplicationConnection

from ha.decider.action import Step
from ha.decider.decide import admit_readers
from ha.module.tests.servers import USER
from ha.postgres.monitoring.status_query import STATUS, read_status
from ha.tests.local_postgres import await_row
from ha.tests.waiting import until

pytestmark = pytest.mark.full
READER = "postgres-reader-0"
COMMON = "wal_keep_size=64MB", "wal_log_hints=on", "wal_retrieve_retry_interval=100ms"
HOLDS = f"""
SELECT pid FROM pg_stat_activity WHERE application_name = '{READER}' AND wait_event = 'WaitForStandbyConfirmation'
"""
SETTLE_S = 0.7
"""How long a replica gets to show a row, before the test says that it is hidden."""


@pytest.fixture(autouse=True)
def small_segments(monkeypatch):
    monkeypatch.setattr("ha.failover.non_voting.SEGMENT_BYTES", 1 << 20)


@contextmanager
def cluster(servers, standbys=1, *, needed=1, replica=READER, with_module=True):
    """Yield a primary whose commits need that many of its standbys, the standbys, and one more replica."""
    names = [f"postgres-{n + 1}" for n in range(standbys)]
    listed = f'ANY {needed} ("postgres-1", "postgres-2")' if needed else ""
    # The tests' own commits do not wait, so that they need no threads. The WAL is the same.
    parameters = f"synchronous_standby_names={listed}", "synchronous_commit=local", *COMMON
    with ExitStack() as stack:
        primary = stack.enter_context(servers.primary(*parameters, with_module=with_module))
        primary.query("CREATE TABLE orders (n int)")
        others = [stack.enter_context(servers.standby_of(primary, *parameters, name=name)) for name in names]
        last = replica and stack.enter_context(servers.standby_of(primary, *COMMON, name=replica))
        for one in filter(None, (*others, last)):
            write_and_await(primary, one, 0)
        yield primary, others, last


def write_and_await(primary, replica, n):
    primary.query(f"INSERT INTO orders VALUES ({n})")
    [(lsn,)] = primary.query("SELECT pg_current_wal_flush_lsn()")
    await_row(replica, f"SELECT WHERE pg_last_wal_replay_lsn() >= '{lsn}'")


def sender(primary, name):
    return await_row(primary, f"SELECT pid FROM pg_stat_replication WHERE application_name = '{name}'")[0]


@contextmanager
def paused(pid):
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def without_wal(primary, standby="postgres-1"):
    return paused(sender(primary, standby))


def is_hidden(replica, n=1):
    time.sleep(SETTLE_S)
    return not replica.query(f"SELECT n FROM orders WHERE n = {n}")


def configure(server, name, value):
    server.query(f"ALTER SYSTEM SET {name} = %s", values=(value,))
    server.query("SELECT pg_reload_conf()")


def stop(server, how=signal.SIGINT):
    os.kill(int((server.folder / "data/postmaster.pid").read_text().split()[0]), how)


def await_exit(server):
    until(lambda: not (server.folder / "data/postmaster.pid").exists())


def copy_of(server):
    return lambda data: subprocess.run(["cp", "--archive", server.folder / "data", data], check=True)


def follow(replica, upstream, name):
    where = f"host={upstream.folder} port={upstream.port} user=postgres application_name={name}"
    configure(replica, "primary_conninfo", where)


def is_admitted(replica):
    status = read_status(READER, replica.query(STATUS)[0])
    # The agent's verdict must also be right in the moment in which a walreceiver has connected and received nothing.
    now = SimpleNamespace(me=replace(status, streaming=True), may_admit=True)
    return admit_readers(now) is Step.ADMIT_CLIENTS


@pytest.mark.parametrize("with_module", [True, False])
def test_a_failover_removes_a_row_that_a_replica_has_shown_only_without_the_module(servers, with_module):
    with cluster(servers, with_module=with_module) as (primary, [standby], replica):
        with without_wal(primary):
            primary.query("INSERT INTO orders VALUES (1)")
            assert is_hidden(replica) is with_module
            standby.query("SELECT pg_promote()")
        assert not standby.query("SELECT n FROM orders WHERE n = 1")


@pytest.mark.parametrize("needed", [1, 2])
def test_a_replica_stays_connected_and_gets_the_rows_with_the_last_acknowledgement(servers, needed):
    with cluster(servers, needed, needed=needed) as (primary, _, replica):
        configure(replica, "wal_receiver_timeout", "3s")
        before = sender(primary, READER)
        with without_wal(primary):
            primary.query("INSERT INTO orders SELECT generate_series(1, 50000)")
            time.sleep(4)
            assert is_hidden(replica)
        await_row(replica, "SELECT FROM orders WHERE n = 50000")
        assert replica.query("SELECT sum(n) FROM orders") == [(50000 * 50001 // 2,)]
        assert sender(primary, READER) == before


def test_one_slow_standby_of_two_delays_no_replica(servers):
    with cluster(servers, 2) as (primary, _, replica), without_wal(primary):
        write_and_await(primary, replica, 1)


def test_a_single_instance_holds_nothing_back(servers):
    with cluster(servers, 0, needed=0) as (primary, _, replica):
        write_and_await(primary, replica, 1)


@pytest.mark.parametrize(
    "name", ["postgres-3", "shop-reader-postgres-3", "reader-0", "my-reader-prod", "mine"]
)
def test_other_replicas_and_clones_get_all_wal(servers, name):
    """A clone must not wait, because it may become the standby whose acknowledgement is missing."""
    with cluster(servers, 0, replica=name) as (primary, _, replica):
        write_and_await(primary, replica, 1)


def test_a_clone_admits_clients_only_when_its_rows_are_acknowledged(servers):
    with cluster(servers, replica=None) as (primary, _, _), ExitStack() as stack:
        with without_wal(primary):
            primary.query("INSERT INTO orders VALUES (1)")
            replica = stack.enter_context(servers.standby_of(primary, name=READER))
            await_row(replica, "SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'")
            assert not is_hidden(replica)
            assert not is_admitted(replica)

            stop(replica)
            await_exit(replica)
            restarted = stack.enter_context(servers.start(copy_of(replica), f"cluster_name={READER}"))
            primary.query("INSERT INTO orders VALUES (2)")
            await_row(primary, HOLDS)
            assert not is_admitted(restarted)
            assert primary.query("SELECT DISTINCT state FROM pg_stat_replication") == [("streaming",)]
        until(lambda: is_admitted(restarted))


def test_a_rewound_replica_admits_clients_only_when_its_rows_are_acknowledged(servers):
    with cluster(servers, 2, replica=None) as (old, [new, standby], _), ExitStack() as stack:
        new.query("SELECT pg_promote()")
        follow(standby, new, "postgres-2")
        old.query("INSERT INTO orders VALUES (9)")
        stop(old)
        await_exit(old)

        def rewound(data):
            copy_of(old)(data)
            source = f"--source-server=host={new.folder} port={new.port} user=postgres dbname=postgres"
            command = [servers.binaries / "pg_rewind", "-D", data, source, "-R", "--no-sync"]
            subprocess.run(command, user=USER, cwd="/", check=True)

        write_and_await(new, standby, 0)
        with without_wal(new, "postgres-2"):
            new.query("INSERT INTO orders VALUES (1); CHECKPOINT")
            replica = stack.enter_context(servers.start(rewound, *COMMON, f"cluster_name={READER}"))
            await_row(new, HOLDS)
            assert not is_hidden(replica)
            assert not is_admitted(replica)
        new.query("INSERT INTO orders VALUES (2)")  # In place of the agent's probe record.
        until(lambda: is_admitted(replica))


def test_a_former_primary_sends_its_unacknowledged_wal_only_once_it_is_safe(servers):
    """Its replica reconnects by itself. After a new election, a standby must also have WAL of the new epoch."""
    with cluster(servers) as (old, [standby], replica), ExitStack() as stack:
        configure(standby, "primary_conninfo", "")
        await_row(old, "SELECT FROM pg_stat_replication HAVING count(*) = 1")
        old.query("INSERT INTO orders VALUES (1)")
        [(end,)] = old.query("SELECT pg_current_wal_flush_lsn() - '0/0'")
        stop(old, signal.SIGQUIT)
        await_exit(old)
        (old.folder / "data/standby.signal").touch()
        again = stack.enter_context(servers.start(copy_of(old), "synchronous_standby_names=voter"))
        follow(replica, again, READER)
        await_row(again, HOLDS)
        assert is_hidden(replica)

        again.query("SELECT pg_promote()")
        with stream(again, "voter") as voter:
            await_row(
                again,
                "SELECT FROM pg_stat_replication WHERE application_name = 'voter' AND state = 'streaming'",
            )
            voter.send_feedback(flush_lsn=int(end), force=True)
            await_row(
                again,
                f"SELECT FROM pg_stat_replication WHERE flush_lsn - '0/0' = {end} AND sync_priority > 0",
            )
            assert is_hidden(replica)
            [(promoted,)] = again.query("SELECT pg_current_wal_flush_lsn() - '0/0'")
            voter.send_feedback(flush_lsn=int(promoted), force=True)
            await_row(replica, "SELECT FROM orders WHERE n = 1")


@contextmanager
def stream(server, name):
    """Yield a replication cursor that streams from the end of the WAL."""
    where = {"host": str(server.folder), "port": server.port, "user": "postgres", "application_name": name}
    with closing(psycopg2.connect(**where, connection_factory=PhysicalReplicationConnection)) as connection:
        cursor = connection.cursor()
        cursor.start_replication(start_lsn=server.query("SELECT pg_current_wal_flush_lsn()::text")[0][0])
        yield cursor


def test_held_wal_does_not_outlive_its_stream(servers):
    with cluster(servers, replica=None) as (primary, _, _), stream(primary, READER) as replica:
        with without_wal(primary):
            primary.query("INSERT INTO orders VALUES (1)")
            primary.query("SELECT pg_cancel_backend(%s)", values=await_row(primary, HOLDS))
            with pytest.raises(psycopg2.errors.QueryCanceled):
                until(lambda: replica.read_message() and False)
        [(lsn, start)] = primary.query("SELECT l::text, l - '0/0' FROM pg_current_wal_flush_lsn() l")
        replica.start_replication(start_lsn=lsn)
        primary.query("INSERT INTO orders VALUES (2)")
        assert until(replica.read_message).data_start == start


def test_a_replica_can_end_its_stream_while_wal_is_held(servers):
    with cluster(servers, replica=None) as (primary, _, _), without_wal(primary):
        primary.query("INSERT INTO orders VALUES (1)")
        source = f"host={primary.folder} port={primary.port} user=postgres application_name={READER}"
        command = [servers.binaries / "pg_receivewal", "-d", source, "-D", primary.folder, "--no-loop"]
        with subprocess.Popen(command, user=USER, cwd="/") as replica:
            try:
                await_row(primary, HOLDS)
                replica.send_signal(signal.SIGINT)
                assert replica.wait(10) == 0
            finally:
                replica.kill()


@pytest.mark.parametrize("needed", [1, 2])
def test_a_shutdown_sends_its_checkpoint_to_the_replica(servers, needed):
    """A major upgrade needs that. The first standby has left before the last one acknowledges."""
    with cluster(servers, needed, needed=needed) as (primary, standbys, replica):
        first = sender(primary, "postgres-1")
        with paused(standbys[-1].query("SELECT pid FROM pg_stat_wal_receiver")[0][0]):
            stop(primary)
            if needed > 1:
                until(lambda: not os.path.exists(f"/proc/{first}"))
            time.sleep(SETTLE_S)
        await_exit(primary)
        [(end,)] = standbys[0].query("SELECT pg_last_wal_receive_lsn()")
        assert replica.query("SELECT pg_last_wal_receive_lsn()") == [(end,)]


@pytest.mark.parametrize("needed", [1, 2])
def test_a_shutdown_without_enough_standbys_neither_waits_nor_sends_the_rows(servers, needed):
    with cluster(servers, needed, needed=needed) as (primary, standbys, replica):
        stop(standbys[0])
        await_exit(standbys[0])
        primary.query("INSERT INTO orders VALUES (1)")
        await_row(primary, HOLDS)
        stop(primary)
        await_exit(primary)
        assert "database system is shut down" in (primary.folder / "log").read_text()
        assert is_hidden(replica)
