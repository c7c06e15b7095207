"""A commit ends only with a standby's acknowledgement or with the server, on real servers."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager, suppress

import psycopg2
import psycopg2.errors
import pytest

from ha.tests.local_postgres import await_row, rows
from ha.tests.waiting import until

pytestmark = pytest.mark.full
SYNCHRONOUS = "synchronous_standby_names=standby"
LOCAL = "SET synchronous_commit = local"
INSERT = "INSERT INTO orders VALUES (1)"
WAITER = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
SETTLE_S = 0.3
"""How long a backend gets to act on a signal, before the test says that it has not acted."""
COMMITS = {
    "autocommit": ([], INSERT),
    "commit": (["BEGIN", INSERT], "COMMIT"),
    "procedure": ([], f"DO $$ BEGIN {INSERT}; COMMIT; END $$"),
    "prepared": (["BEGIN", INSERT, "PREPARE TRANSACTION 'order'"], "COMMIT PREPARED 'order'"),
}
"""What runs while the standby is there, and the statement that then commits."""


@pytest.fixture(scope="module")
def pair(servers):
    with servers.primary(SYNCHRONOUS) as primary, servers.standby_of(primary):
        primary.query("CREATE TABLE orders (n int PRIMARY KEY)")
        yield primary


@pytest.fixture
def primary(pair):
    pair.query("TRUNCATE orders")
    return pair


@pytest.fixture
def session(primary):
    with closing(primary.connect()) as found:
        yield found


@contextmanager
def unacknowledged(primary, session, statement):
    """Stop the WAL sender, and yield the future of a statement whose commit waits."""
    [(sender,)] = primary.query("SELECT pid FROM pg_stat_replication")
    with ThreadPoolExecutor(1) as thread:
        os.kill(sender, signal.SIGSTOP)
        try:
            commit = thread.submit(rows, session, statement)
            await_row(primary, WAITER)
            yield commit
        finally:
            os.kill(sender, signal.SIGCONT)


def is_hidden(primary, commit):
    return not wait([commit], SETTLE_S).done and not primary.query("SELECT 1 FROM orders")


@contextmanager
def without_standby(servers, *parameters, with_module=True):
    """Yield a primary whose standby never came, and the future of a commit that waits there."""
    with (
        ThreadPoolExecutor(1) as thread,
        servers.primary(SYNCHRONOUS, *parameters, with_module=with_module) as one,
    ):
        one.query(f"{LOCAL}; CREATE TABLE orders (n int PRIMARY KEY)")
        commit = thread.submit(one.query, INSERT)
        await_row(one, WAITER)
        yield one, commit


def postmaster(server):
    return int((server.folder / "data/postmaster.pid").read_text().split()[0])


@pytest.mark.parametrize("kind", COMMITS)
@pytest.mark.parametrize("signals", ["cancel", "terminate", "cancel cancel terminate"])
def test_no_signal_makes_the_rows_visible_before_the_standby_has_them(primary, session, kind, signals):
    before, statement = COMMITS[kind]
    for one in before:
        rows(session, one)
    log = primary.folder / "log"
    logged = log.read_text().count("commit keeps waiting")
    with unacknowledged(primary, session, statement) as commit:
        for one in signals.split():
            assert primary.query(f"SELECT pg_{one}_backend(pid) FROM ({WAITER})") == [(True,)]
            assert is_hidden(primary, commit)
    await_row(primary, "SELECT FROM orders")
    assert log.read_text().count("commit keeps waiting") == logged + 1
    if "terminate" in signals:
        await_row(
            primary, f"SELECT WHERE {session.info.backend_pid} NOT IN (SELECT pid FROM pg_stat_activity)"
        )
    elif kind != "procedure":
        assert commit.exception() is None
        assert rows(session, "SELECT count(*) FROM orders, pg_sleep(0.05)") == [(1,)]
        assert not session.notices


def test_a_timeout_stops_a_procedure_after_its_commit(primary, session):
    rows(session, "SET statement_timeout = '200ms'")
    procedure = f"DO $$ BEGIN {INSERT}; COMMIT; INSERT INTO orders VALUES (2); END $$"
    with unacknowledged(primary, session, procedure) as commit:
        assert is_hidden(primary, commit)
    assert "statement timeout" in str(commit.exception())
    assert primary.query("SELECT n FROM orders") == [(1,)]


def test_a_cancel_before_the_commit_rolls_back(primary, session):
    with ThreadPoolExecutor(1) as thread:
        statement = thread.submit(rows, session, f"{INSERT}; SELECT pg_sleep(60)")
        await_row(primary, "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
        session.cancel()
        assert isinstance(statement.exception(), psycopg2.errors.QueryCanceled)
    assert not primary.query("SELECT 1 FROM orders")


@pytest.mark.parametrize(
    ("level", "with_module", "hidden"),
    [("warning", False, False), ("error", True, True), ("log", True, True), ("panic", True, True)],
)
def test_only_the_module_hides_the_rows_whatever_is_logged(servers, level, with_module, hidden):
    quiet = f"log_min_messages={level}", "client_min_messages=error"
    with without_standby(servers, *quiet, with_module=with_module) as (primary, commit):
        primary.query(f"SELECT pg_cancel_backend(pid) FROM ({WAITER})")
        assert is_hidden(primary, commit) == hidden


@pytest.mark.parametrize("level", ["notice", "warning", "error", "log", "fatal"])
def test_log_min_messages_works_as_without_the_module(servers, level):
    def logged(with_module):
        with servers.primary(with_module=with_module) as server, closing(server.connect()) as session:
            rows(session, f"SET log_min_messages = {level}")
            for one in ("NOTICE", "WARNING", "LOG", "EXCEPTION"):
                with suppress(psycopg2.errors.RaiseException):
                    rows(session, f"DO $$ BEGIN RAISE {one} 'marked'; END $$")
            lines = (server.folder / "log").read_text().splitlines()
            levels = [line.split()[-2] for line in lines if line.endswith("marked")]
            return levels, rows(session, "SHOW log_min_messages")

    assert logged(with_module=True) == logged(with_module=False)


@pytest.mark.parametrize("was_terminated", [False, True])
@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGQUIT, signal.SIGKILL], ids=lambda one: one.name)
def test_the_end_of_the_server_ends_the_wait_with_an_error(servers, ending, was_terminated):
    with without_standby(servers) as (primary, commit):
        if was_terminated:
            primary.query(f"SELECT pg_terminate_backend(pid) FROM ({WAITER})")
            assert is_hidden(primary, commit)
        os.kill(postmaster(primary), ending)
        assert isinstance(commit.exception(timeout=20), psycopg2.Error)


@pytest.mark.parametrize(("with_module", "is_read"), [(True, False), (False, True)])
def test_a_backend_that_outlives_the_postmaster_reports_no_row(servers, with_module, is_read):
    # A busy loop does not notice the postmaster's death.
    busy = "DO $$ BEGIN WHILE NOT EXISTS (SELECT 1 FROM orders) LOOP END LOOP; END $$"
    with ThreadPoolExecutor(1) as thread, without_standby(servers, with_module=with_module) as (primary, _):
        reader = thread.submit(primary.query, busy)
        await_row(primary, "SELECT FROM pg_stat_activity WHERE query LIKE 'DO%' AND state = 'active'")
        os.kill(postmaster(primary), signal.SIGKILL)
        assert (reader.exception(timeout=20) is None) == is_read


@pytest.mark.parametrize(("with_module", "is_told"), [(True, False), (False, True)])
def test_a_retry_that_a_shutdown_has_not_reached_yet_is_not_told_that_the_row_is_stored(
    servers, with_module, is_told
):
    with (
        ThreadPoolExecutor(1) as thread,
        without_standby(servers, with_module=with_module) as (primary, commit),
    ):
        retry = thread.submit(primary.query, f"{INSERT} ON CONFLICT DO NOTHING")
        await_row(primary, "SELECT FROM pg_stat_activity WHERE wait_event = 'transactionid'")
        # A smart shutdown signals no backend, so the test decides which of them is first.
        (waiter,) = await_row(primary, WAITER)
        os.kill(postmaster(primary), signal.SIGTERM)
        until(lambda: "stopping" in (primary.folder / "data/postmaster.pid").read_text())
        os.kill(waiter, signal.SIGTERM)
        assert commit.exception(timeout=20)
        assert (retry.exception(timeout=20) is None) == is_told
