"""A subscriber reports no row to its publisher that its standby lacks, on real servers."""

import time
from contextlib import closing, contextmanager

import pytest

from ha.module.tests.test_commit_wait import LOCAL, SETTLE_S, SYNCHRONOUS, WAITER
from ha.tests.local_postgres import await_row, rows

pytestmark = pytest.mark.full
TABLE = "CREATE TABLE orders (n int PRIMARY KEY)"
QUICK = "wal_retrieve_retry_interval=50ms", "wal_receiver_status_interval=1", "wal_writer_delay=10ms"
SWITCH = "kube_flask.synchronous_subscriptions"


@pytest.fixture
def publisher(servers):
    with servers.primary("wal_level=logical", with_module=False) as server:
        server.query(f"{TABLE}; CREATE PUBLICATION p FOR TABLE orders")
        yield server


def locally(server, *statements):
    with closing(server.connect()) as session:
        for statement in (LOCAL, *statements):
            rows(session, statement)


def subscribe(primary, publisher, options="copy_data = false"):
    source = f"host={publisher.folder} port={publisher.port} user=postgres dbname=postgres"
    locally(primary, TABLE, f"CREATE SUBSCRIPTION s CONNECTION '{source}' PUBLICATION p WITH ({options})")


def write(publisher, statement="INSERT INTO orders VALUES (1)"):
    """Return a query that has a row once the subscriber has reported this change as stored."""
    publisher.query(statement)
    [(lsn,)] = publisher.query("SELECT pg_current_wal_lsn()")
    return f"SELECT 1 FROM pg_replication_slots WHERE slot_name = 's' AND confirmed_flush_lsn >= '{lsn}'"


def assert_waits(primary, publisher, is_reported, visible=0):
    await_row(primary, WAITER)
    primary.query(f"SELECT pg_terminate_backend(pid) FROM ({WAITER})")
    time.sleep(SETTLE_S)
    assert primary.query("SELECT count(*) FROM orders") == [(visible,)]
    assert not publisher.query(is_reported)


@contextmanager
def streaming(servers, publisher, options="copy_data = false"):
    """Yield a primary whose subscription has applied a row, and whose standby has stopped since."""
    with servers.primary(SYNCHRONOUS, *QUICK) as primary:
        with servers.standby_of(primary, *QUICK):
            subscribe(primary, publisher, options)
            write(publisher, "INSERT INTO orders VALUES (0)")
            await_row(primary, "SELECT FROM orders")
        yield primary


@pytest.mark.parametrize("options", ["copy_data = false", "copy_data = true"])
def test_the_first_transaction_waits_for_the_standby(servers, publisher, options):
    with servers.primary(SYNCHRONOUS, *QUICK) as primary:
        subscribe(primary, publisher, options)
        is_reported = write(publisher)
        assert_waits(primary, publisher, is_reported)
        with servers.standby_of(primary, *QUICK) as standby:
            await_row(standby, "SELECT FROM orders")
            await_row(publisher, is_reported)
        assert primary.query("SELECT subsynccommit FROM pg_subscription") == [("off",)]


def test_a_terminated_worker_reports_nothing_also_after_a_change_of_its_subscription(servers, publisher):
    with streaming(servers, publisher) as primary:
        locally(primary, "ALTER SUBSCRIPTION s SET (disable_on_error = true)")
        assert_waits(primary, publisher, write(publisher), visible=1)


def test_commit_prepared_waits_for_the_standby(servers, publisher):
    with servers.primary(SYNCHRONOUS, *QUICK) as primary:
        with servers.standby_of(primary, *QUICK):
            subscribe(primary, publisher, "copy_data = false, two_phase = true")
            publisher.query("BEGIN; INSERT INTO orders VALUES (1); PREPARE TRANSACTION 'order'")
            await_row(primary, f"SELECT FROM pg_prepared_xacts WHERE NOT EXISTS ({WAITER})")
        locally(primary, "ALTER SUBSCRIPTION s SET (disable_on_error = true)")
        assert_waits(primary, publisher, write(publisher, "COMMIT PREPARED 'order'"))


def test_a_new_worker_reports_no_position_that_only_the_primary_has(servers, publisher):
    with servers.primary(SYNCHRONOUS, *QUICK) as primary:
        subscribe(primary, publisher, "copy_data = false, enabled = false")
        is_reported = write(publisher)
        [(lsn,)] = publisher.query("SELECT pg_current_wal_lsn()")
        # This is what recovery leaves of a commit that was waiting at a crash.
        advance = f"SELECT pg_replication_origin_advance('pg_' || oid, '{lsn}') FROM pg_subscription"
        locally(primary, advance, "ALTER SUBSCRIPTION s ENABLE")
        assert_waits(primary, publisher, is_reported)


@pytest.mark.parametrize(
    ("parameters", "options"),
    [
        ((SYNCHRONOUS, f"{SWITCH}=off"), "copy_data = false"),
        ((SYNCHRONOUS,), "copy_data = false, synchronous_commit = false"),
        ((SYNCHRONOUS,), "copy_data = false, synchronous_commit = local"),
        ((), "copy_data = false"),
    ],
    ids=["turned off", "false", "local", "single instance"],
)
def test_a_subscription_that_must_not_wait(servers, publisher, parameters, options):
    with servers.primary(*parameters, *QUICK) as primary:
        subscribe(primary, publisher, options)
        await_row(publisher, write(publisher))


def test_a_change_of_the_parameter_reaches_a_running_worker(servers, publisher):
    def turn(value):
        locally(primary, f"ALTER SYSTEM SET {SWITCH} = {value}", "SELECT pg_reload_conf()")
        await_row(primary, f"SELECT WHERE current_setting('{SWITCH}') = '{value}'")
        time.sleep(SETTLE_S)

    with streaming(servers, publisher) as primary:
        turn("off")
        await_row(publisher, write(publisher, "INSERT INTO orders VALUES (2)"))
        turn("on")
        assert_waits(primary, publisher, write(publisher), visible=2)
