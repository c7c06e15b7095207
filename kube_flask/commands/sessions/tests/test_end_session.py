"""`kube-flask sessions --end` terminates the session that it has shown, and no other."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import psycopg2
import pytest

from ha.module.tests.conftest import servers
from ha.tests.local_postgres import await_row, rows, terminated_commit, unacknowledged_commit
from kube_flask.__main__ import main
from kube_flask.base.shell import StepFailed
from kube_flask.commands.sessions import end_session
from kube_flask.conftest import pod_for
from kube_flask.installation.activity import read_activity
from kube_flask.installation.instances import probe
from kube_flask.installation.pooler_clients import Origin

__all__ = ["servers"]


def shown(server, connection):
    instance = probe(pod_for(server))
    return instance, next(
        one for one in read_activity(instance).sessions if one.pid == connection.get_backend_pid()
    )


def is_open(connection):
    try:
        return rows(connection, "SELECT 1") == [(1,)]
    except psycopg2.OperationalError:
        return False


def answer(monkeypatch, readline):
    monkeypatch.setattr("sys.stdin", SimpleNamespace(isatty=lambda: True, readline=readline))
    monkeypatch.setattr(
        "kube_flask.base.prompt.select", SimpleNamespace(select=lambda *waited_for: waited_for)
    )


@pytest.mark.parametrize(("typed", "code"), [("y\n", 0), ("\n", 1), ("", 1)])
def test_only_the_confirmed_session_ends(connect, run_sessions, monkeypatch, typed, code):
    chosen, other = connect(), connect()
    rows(chosen, "BEGIN; SELECT 'forgotten'")
    answer(monkeypatch, lambda: typed)
    found, text = run_sessions("--end", str(chosen.get_backend_pid()))
    assert text.index("SELECT 'forgotten'") < text.index(
        "Its transaction is rolled back, unless it is already committing. [y/N]"
    )
    assert (found, is_open(chosen), is_open(other)) == (code, bool(code), True)


def test_without_a_terminal_it_needs_yes(connect, run_sessions):
    session = connect()
    pid = str(session.get_backend_pid())
    code, text = run_sessions("--end", pid)
    assert (code, "add --yes" in text, is_open(session)) == (1, True, True)
    assert (run_sessions("--end", pid, "--yes")[0], is_open(session)) == (0, False)
    assert f"there is no session {pid} on postgres-0" in run_sessions("--end", pid, "--yes")[1]


@pytest.mark.parametrize("arguments", [["--end", "0"], ["--end", "1; DROP"], ["--end", "9" * 10], ["--yes"]])
def test_bad_arguments_are_usage_errors(arguments):
    with pytest.raises(SystemExit, match="2"):
        main(["sessions", *arguments])


def test_the_platforms_sessions_are_refused(server, connect, run_sessions):
    with closing(server.connect()) as agent:
        rows(agent, "SET application_name = ha")
        for session in (agent, connect("monitor")):
            code, text = run_sessions("--end", str(session.get_backend_pid()), "--yes")
            assert (code, "kube-flask's own sessions" in text, is_open(session)) == (1, True, True)
    [(pid,)] = server.query("SELECT pid FROM pg_stat_activity WHERE backend_type = 'autovacuum launcher'")
    assert "PostgreSQL's own processes" in run_sessions("--end", str(pid), "--yes")[1]


@pytest.mark.parametrize(
    ("of_instance", "of_session", "message"),
    [
        pytest.param(
            {}, {"started": "2020-01-01T00:00:00.5+00:00"}, "closed meanwhile", id="the pid was reused"
        ),
        pytest.param({"is_standby": True}, {}, "failover", id="the standby was promoted"),
        pytest.param({"epoch": 7}, {}, "failover", id="another epoch"),
        pytest.param(
            {}, {"origin": Origin("PgBouncer")}, "another client", id="PgBouncer's next transaction"
        ),
    ],
)
def test_a_session_that_is_no_longer_the_one_shown_stays(server, connect, of_instance, of_session, message):
    connection = connect()
    instance, session = shown(server, connection)
    rows(connection, "BEGIN")
    with pytest.raises(StepFailed, match=message):
        end_session.terminate(replace(instance, **of_instance), replace(session, **of_session))
    assert is_open(connection)


def test_the_same_transaction_of_pgbouncer_ends(server, connect):
    connection = connect()
    rows(connection, "BEGIN")
    instance, session = shown(server, connection)
    end_session.terminate(instance, replace(session, origin=Origin("PgBouncer")))
    assert not is_open(connection)


def test_a_connection_that_pgpool_has_given_to_another_client_stays(connect, run_sessions, monkeypatch):
    connection, client = connect(), ["10.0.0.1"]
    monkeypatch.setattr(
        "kube_flask.installation.activity.origin_of", lambda *_: Origin("pgpool", client[-1], 4000)
    )
    answer(monkeypatch, lambda: client.append("10.0.0.2") or "y")
    code, text = run_sessions("--end", str(connection.get_backend_pid()))
    assert (code, "no longer serves the client" in text, is_open(connection)) == (1, True, True)


def test_without_the_library_a_session_that_may_be_committing_stays(server, connect):
    connection = connect()
    instance, session = shown(server, connection)
    with unacknowledged_commit(server, connection, "INSERT INTO orders VALUES (2)"):
        with pytest.raises(StepFailed, match="was not terminated: it runs a statement"):
            end_session.terminate(instance, session)
        assert server.query("SELECT 1 FROM orders WHERE id = 2") == []
    assert is_open(connection)


@pytest.mark.full
def test_a_waiting_commit_is_reported_and_exits_after_its_acknowledgement(servers, monkeypatch):
    monkeypatch.setattr(end_session, "COMMIT_MS", 300)
    with servers.primary() as server, closing(server.connect()) as connection:
        instance, session = shown(server, connection)
        with (
            terminated_commit(server, connection),
            pytest.raises(StepFailed, match="its commit waits for a standby"),
        ):
            end_session.terminate(instance, session)


@pytest.mark.full
def test_with_the_library_a_running_statement_ends(servers):
    with (
        servers.primary() as server,
        closing(server.connect()) as connection,
        ThreadPoolExecutor(1) as thread,
    ):
        running = thread.submit(rows, connection, "SELECT pg_sleep(20)")
        await_row(server, "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
        end_session.terminate(*shown(server, connection))
        assert isinstance(running.exception(), psycopg2.OperationalError)


def test_success_is_not_reported_while_the_backend_is_still_there(server, connect, monkeypatch):
    monkeypatch.setattr(end_session, "EXIT_MS", 100)
    instance, session = shown(server, connect())
    os.kill(session.pid, signal.SIGSTOP)
    try:
        with pytest.raises(StepFailed, match="was signalled, but has not exited"):
            end_session.terminate(instance, session)
    finally:
        os.kill(session.pid, signal.SIGCONT)
