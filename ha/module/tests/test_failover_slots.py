"""A logical slot survives a failover although its consumer did not ask for that, on real servers."""

import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import psycopg2
import pytest
from psycopg2.extras import LogicalReplicationConnection

from ha.module.tests.servers import USER
from ha.tests.local_postgres import BINARIES, await_row, local_postgres, rows

pytestmark = [pytest.mark.full, pytest.mark.clients]
LOGICAL = "wal_level=logical", "wal_keep_size=64MB"
FOLLOWS = "primary_slot_name=standby", "hot_standby_feedback=on", "wal_retrieve_retry_interval=50ms"
TABLE = "CREATE TABLE orders (n int PRIMARY KEY)"
CREATE = "SELECT pg_create_logical_replication_slot('shop', 'test_decoding')"
COPY = "SELECT 1 FROM pg_replication_slots WHERE slot_name = '{}' AND synced AND NOT temporary"
FLAGS = "SELECT slot_name, failover FROM pg_replication_slots WHERE slot_type = 'logical' ORDER BY 1"
ORDERS = """
SELECT substring(data FROM 'n.integer.:([0-9]+)')::int FROM pg_logical_slot_get_changes('shop', NULL, NULL)
WHERE data LIKE 'table public.orders%'
"""
ROUNDS_S = 1.5
"""Three rounds of the slot sync worker."""


@pytest.fixture
def primary(servers):
    with servers.primary(*LOGICAL) as server:
        server.query(TABLE)
        yield server


@pytest.fixture
def standby(servers, primary):
    with following(servers, primary) as server:
        yield server


@contextmanager
def not_yet_copying(servers, primary, *parameters, with_module=True):
    """Run a standby whose slot sync worker has not started."""
    primary.query("SELECT pg_create_physical_replication_slot('standby')")
    with servers.standby_of(primary, *LOGICAL, *FOLLOWS, *parameters, with_module=with_module) as server:
        yield server


@contextmanager
def following(servers, primary, with_module=True):
    with not_yet_copying(servers, primary, with_module=with_module) as server:
        configure(server, "sync_replication_slots", "on")
        await_row(server, "SELECT FROM pg_stat_activity WHERE backend_type = 'slotsync worker'")
        yield server


def configure(server, name, value):
    server.query(f"ALTER SYSTEM SET {name} = %s", values=(value,))
    server.query("SELECT pg_reload_conf()")
    await_row(server, f"SELECT WHERE current_setting('{name}') = '{value}'")


def insert(server, *numbers):
    for number in numbers:
        server.query(f"INSERT INTO orders VALUES ({number})")


def received(server):
    return [number for (number,) in server.query(ORDERS)]


def catch_up(standby, primary):
    [(lsn,)] = primary.query("SELECT pg_current_wal_flush_lsn()")
    await_row(standby, f"SELECT WHERE pg_last_wal_replay_lsn() >= '{lsn}'")


def await_position(standby, primary):
    """Wait until the copy is where the original is, so that it repeats no change."""
    [(lsn,)] = primary.query("SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'shop'")
    await_row(standby, f"{COPY.format('shop')} AND confirmed_flush_lsn = '{lsn}'")


def promote(standby, primary):
    catch_up(standby, primary)
    standby.query("SELECT pg_promote()")


def replication_session(server):
    dsn = f"host={server.folder} port={server.port} user=postgres dbname=postgres"
    return closing(psycopg2.connect(dsn, connection_factory=LogicalReplicationConnection))


def by_function(servers, primary):
    primary.query(CREATE)


def by_copy(servers, primary):
    primary.query(
        "SELECT pg_create_logical_replication_slot('draft', 'test_decoding', temporary => true);"
        "SELECT pg_copy_logical_replication_slot('draft', 'shop', temporary => false)"
    )


def pg_recvlogical(servers, server, *flags):
    address = f"--host={server.folder}", f"--port={server.port}", "--username=postgres", "--dbname=postgres"
    command = [servers.binaries / "pg_recvlogical", *address, "--slot=shop", *flags]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=60).stdout


def by_pg_recvlogical(servers, primary):
    pg_recvlogical(servers, primary, "--create-slot")


def by_alter(servers, primary):
    with replication_session(primary) as session:
        rows(session, "CREATE_REPLICATION_SLOT shop LOGICAL test_decoding (FAILOVER true)")
        rows(session, "ALTER_REPLICATION_SLOT shop (FAILOVER false)")


@pytest.mark.parametrize("create", [by_function, by_copy, by_pg_recvlogical, by_alter])
def test_a_slot_that_was_never_read_survives(servers, primary, standby, create):
    create(servers, primary)
    insert(primary, 1, 2)
    await_row(standby, COPY.format("shop"))
    assert primary.query(FLAGS) == [("shop", True)]
    insert(primary, 3)
    promote(standby, primary)
    insert(standby, 4)
    assert received(standby) == [1, 2, 3, 4]


def test_without_the_module_the_slot_is_lost(servers):
    with (
        servers.primary(*LOGICAL, with_module=False) as primary,
        following(servers, primary, with_module=False) as standby,
    ):
        primary.query(CREATE)
        time.sleep(ROUNDS_S)
        promote(standby, primary)
        assert standby.query(FLAGS) == []


def start_copying_late(standby, primary):
    """Start the worker when the standby's checkpoint and the catalog are well past the slot."""
    for statement in ("ALTER TABLE orders ADD note text", "VACUUM", "CHECKPOINT"):
        primary.query(statement)
    catch_up(standby, primary)
    standby.query("CHECKPOINT")
    configure(standby, "sync_replication_slots", "on")
    await_row(standby, COPY.format("shop"))


def test_an_idle_slot_of_a_primary_without_the_module_survives_an_upgrade(servers):
    with (
        servers.primary(*LOGICAL, with_module=False) as primary,
        not_yet_copying(servers, primary) as standby,
    ):
        primary.query(TABLE)
        primary.query(CREATE)
        insert(primary, 1)
        start_copying_late(standby, primary)
        assert primary.query(FLAGS) == [("shop", False)]
        promote(standby, primary)
        assert (received(standby), standby.query(FLAGS)) == ([1], [("shop", True)])


def test_a_slot_whose_consumer_stopped_among_open_transactions_survives(servers, primary):
    with not_yet_copying(servers, primary) as standby:
        with closing(primary.connect()) as old, closing(primary.connect()) as new:
            primary.query(CREATE)
            rows(old, "BEGIN; INSERT INTO orders VALUES (1)")
            primary.query("SELECT pg_log_standby_snapshot()")
            rows(new, "BEGIN; INSERT INTO orders VALUES (2)")
            rows(old, "COMMIT")
            primary.query("SELECT pg_log_standby_snapshot()")
            insert(primary, 3)
            assert received(primary) == [1, 3]
            primary.query("SELECT pg_log_standby_snapshot()")
            insert(primary, 4)
            assert received(primary) == [4]
            rows(new, "COMMIT")
        start_copying_late(standby, primary)
        promote(standby, primary)
        assert received(standby) == [2]


def write_segments(primary, *numbers):
    for number in numbers:
        insert(primary, number)
        primary.query("SELECT pg_switch_wal()")


def streamed(servers, server):
    """Return the orders that pg_recvlogical receives."""
    [(end,)] = server.query("SELECT pg_current_wal_flush_lsn()")
    flags = "--start", "--no-loop", "--file=-", f"--endpos={end}"
    return [
        int(number) for number in re.findall(r"n.integer.:(\d+)", pg_recvlogical(servers, server, *flags))
    ]


def test_a_new_standby_copies_an_idle_slot_that_is_older_than_its_wal_and_timeline(servers):
    with servers.primary(*LOGICAL) as first, following(servers, first) as second:
        first.query(TABLE)
        first.query(CREATE)
        write_segments(first, 1, 2)
        await_row(second, COPY.format("shop"))
        insert(first, 3)
        promote(second, first)
        write_segments(second, 4, 5)
        with following(servers, second) as third:
            await_row(third, COPY.format("shop"))
            promote(third, second)
            assert streamed(servers, third) == [1, 2, 3, 4, 5]


def test_a_slot_whose_wal_the_standby_has_removed_blocks_no_other_and_is_copied_once_it_is_read(
    servers, primary
):
    with not_yet_copying(servers, primary, "wal_keep_size=0") as standby:
        primary.query(CREATE)
        write_segments(primary, 1, 2, 3)
        primary.query("CHECKPOINT")
        catch_up(standby, primary)
        standby.query("CHECKPOINT")
        primary.query(CREATE.replace("shop", "young"))
        configure(standby, "sync_replication_slots", "on")
        await_row(standby, COPY.format("young"))
        assert not standby.query(COPY.format("shop"))
        for number in (4, 5):
            primary.query("SELECT pg_log_standby_snapshot()")
            insert(primary, number)
            received(primary)
        await_position(standby, primary)
        insert(primary, 6)
        promote(standby, primary)
        assert streamed(servers, standby) == [6]


def test_a_copy_follows_a_slot_that_moves_back(primary, standby):
    primary.query(f"{CREATE}; SELECT pg_copy_logical_replication_slot('shop', 'earlier')")
    insert(primary, 1)
    assert received(primary) == [1]
    await_position(standby, primary)
    await_row(standby, COPY.format("earlier"))
    primary.query(
        "SELECT pg_drop_replication_slot('shop'), pg_copy_logical_replication_slot('earlier', 'shop')"
    )
    await_position(standby, primary)
    promote(standby, primary)
    assert received(standby) == [1]


def test_a_former_primary_keeps_its_slot_as_a_copy(servers):
    with servers.primary(*LOGICAL) as old:
        old.query(TABLE)
        with following(servers, old) as new:
            old.query(CREATE)
            insert(old, 1)
            await_row(new, COPY.format("shop"))
            subprocess.run(
                [servers.binaries / "pg_ctl", "stop", "-W", "-D", old.folder / "data"], user=USER, check=True
            )
            while (old.folder / "data/postmaster.pid").exists():
                time.sleep(0.01)
            new.query("SELECT pg_promote()")
            new.query("SELECT pg_create_physical_replication_slot('standby')")
            insert(new, 2)

            def old_data(folder):
                subprocess.run(["cp", "--archive", old.folder / "data", folder], check=True)
                (folder / "standby.signal").touch()

            upstream = f"primary_conninfo=host={new.folder} port={new.port} user=postgres dbname=postgres"
            with servers.start(old_data, *LOGICAL, *FOLLOWS, upstream, "sync_replication_slots=on") as again:
                await_row(again, COPY.format("shop"))
                assert "sync-ready" not in (again.folder / "log").read_text(), "the slot was never dropped"
                promote(again, new)
                assert received(again) == [1, 2]


@pytest.mark.parametrize("command", [None, "ALTER_REPLICATION_SLOT shop (FAILOVER false)"])
def test_a_stream_has_no_change_that_the_standby_lacks(primary, command):
    configure(primary, "synchronized_standby_slots", "absent")
    with replication_session(primary) as session, session.cursor() as stream:
        stream.execute("CREATE_REPLICATION_SLOT shop LOGICAL test_decoding (SNAPSHOT 'nothing')")
        insert(primary, 1)
        if command:
            stream.execute(command)
        stream.start_replication("shop", decode=True)
        time.sleep(0.5)
        assert stream.read_message() is None
        configure(primary, "synchronized_standby_slots", "")
        await_row(primary, "SELECT FROM pg_stat_replication WHERE sent_lsn = pg_current_wal_flush_lsn()")
        assert stream.read_message().payload.startswith("BEGIN")


def test_a_function_returns_no_change_that_the_standby_lacks(primary):
    configure(primary, "synchronized_standby_slots", "absent")
    # One statement creates and reads the slot, and another commits in between, so only that commit can set the flag.
    read = """DO $$BEGIN
        PERFORM pg_create_logical_replication_slot('shop', 'test_decoding');
        PERFORM pg_advisory_lock(1);
        PERFORM pg_logical_slot_peek_changes('shop', NULL, NULL);
    END$$"""
    write = """DO $$BEGIN
        WHILE NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted) LOOP END LOOP;
        INSERT INTO orders VALUES (1);
        COMMIT;
        PERFORM pg_advisory_unlock(1), pg_sleep(0.5);
    END$$"""
    with closing(primary.connect()) as writer, ThreadPoolExecutor(1) as thread:
        rows(writer, "SELECT pg_advisory_lock(1)")
        reading = thread.submit(primary.query, read)
        rows(writer, write)
        assert not reading.done()
        configure(primary, "synchronized_standby_slots", "")
    reading.result()


@contextmanager
def older_subscriber():
    def initdb(data):
        command = [BINARIES[0], "--no-sync", "--username=postgres", "--auth=trust", data]
        subprocess.run(command, user=USER, cwd="/", check=True, stdout=subprocess.DEVNULL)

    with local_postgres(
        initdb, "wal_retrieve_retry_interval=50ms", program=BINARIES[0].with_name("postgres")
    ) as one:
        yield one


@pytest.mark.skipif(not BINARIES, reason="needs a PostgreSQL in /usr/lib/postgresql")
def test_a_default_subscription_continues_and_leaves_no_slot_of_its_table_copy(primary, standby):
    """The subscriber is this machine's oldest PostgreSQL. Before version 17 it does not know `failover`."""
    source = "host={0.folder} port={0.port} user=postgres dbname=postgres".format
    primary.query("CREATE PUBLICATION p FOR TABLE orders")
    insert(primary, 1)
    with older_subscriber() as subscriber:
        subscriber.query(TABLE)
        subscriber.query(f"CREATE SUBSCRIPTION shop CONNECTION '{source(primary)}' PUBLICATION p")
        await_row(subscriber, "SELECT FROM pg_subscription_rel WHERE srsubstate IN ('s', 'r')")
        await_row(standby, "SELECT FROM pg_replication_slots HAVING array_agg(slot_name) = '{shop}'")
        await_row(standby, COPY.format("shop"))
        subscriber.query("ALTER SUBSCRIPTION shop DISABLE")
        await_row(primary, "SELECT FROM pg_replication_slots WHERE slot_name = 'shop' AND NOT active")
        insert(primary, 2)
        promote(standby, primary)
        insert(standby, 3)
        subscriber.query(f"ALTER SUBSCRIPTION shop CONNECTION '{source(standby)}'")
        subscriber.query("ALTER SUBSCRIPTION shop ENABLE")
        await_row(subscriber, "SELECT FROM orders HAVING array_agg(n ORDER BY n) = '{1,2,3}'")


def test_temporary_physical_and_a_moves_slots_are_not_copied(primary, standby):
    with closing(primary.connect()) as session:
        rows(session, "SELECT pg_create_logical_replication_slot('brief', 'pgoutput', temporary => true)")
        rows(session, "SELECT pg_create_logical_replication_slot('kube_flask_move_1', 'pgoutput')")
        rows(session, "SELECT pg_create_physical_replication_slot('receivewal', true)")
        rows(session, CREATE)
        await_row(standby, COPY.format("shop"))
        flagged = "SELECT slot_name FROM pg_replication_slots WHERE failover ORDER BY 1"
        assert primary.query(flagged) == [("brief",), ("shop",)]
        assert standby.query("SELECT slot_name FROM pg_replication_slots") == [("shop",)]


def test_a_slot_on_a_standby_is_left_alone_and_blocks_no_copy(primary, standby):
    with ThreadPoolExecutor(1) as thread:
        created = thread.submit(standby.query, CREATE)
        while not created.done():
            primary.query("SELECT pg_log_standby_snapshot()")
    created.result()
    insert(primary, 1)
    primary.query(f"{CREATE}; {CREATE.replace('shop', 'other')}")
    await_row(standby, COPY.format("other"))
    assert standby.query(FLAGS) == [("other", True), ("shop", False)]
    assert received(standby) == [1]


def test_a_single_instance_serves_its_consumer(primary):
    primary.query(CREATE)
    insert(primary, 1)
    assert received(primary) == [1]


def test_a_copy_takes_about_a_second_also_after_a_quiet_time(primary, standby):
    """PostgreSQL's own worker doubles its sleep in each quiet round: this slot would wait for the round at 12.4 s."""
    time.sleep(6.5)
    primary.query(CREATE)
    start = time.monotonic()
    await_row(standby, COPY.format("shop"))
    assert time.monotonic() - start < 3


def test_a_dropped_slot_or_database_leaves_no_copy(primary, standby):
    primary.query("CREATE DATABASE gone")
    primary.query(CREATE.replace("shop", "in_gone"), "gone")
    primary.query(CREATE)
    await_row(standby, "SELECT FROM pg_replication_slots WHERE NOT temporary HAVING count(*) = 2")
    primary.query("DROP DATABASE gone")
    primary.query("SELECT pg_drop_replication_slot('shop')")
    await_row(standby, "SELECT FROM pg_replication_slots HAVING count(*) = 0")
