"""Tests for the rendered configuration files, the agent's local logins, and the status query."""

from __future__ import annotations

import os
import signal
import subprocess
from dataclasses import replace
from pathlib import Path
from subprocess import PIPE
from types import SimpleNamespace
from typing import Any, cast

import psycopg2
import pytest

from ha.base.settings import Settings
from ha.postgres import server as postgres
from ha.postgres.config.files import Admission, render_config
from ha.postgres.conninfo import upstream_settings
from ha.postgres.data_directory import Volume
from ha.postgres.limits.backends import is_foreign_walsender
from ha.postgres.server import clear_stale_socket
from ha.postgres.sessions.platform_sessions import AGENT
from ha.postgres.sessions.sql import QueryFailed
from ha.postgres.wal.tests.test_wal_end import write
from ha.quorum.record import Epoch


def test_commits_wait_for_a_quorum_of_standbys(settings: Settings) -> None:
    render_config(settings)
    text = (settings.run / "kube-flask.conf").read_text()
    assert 'synchronous_standby_names = \'ANY 1 ("postgres-0", "postgres-1", "postgres-2")\'' in text
    assert "synchronous_commit = on\n" in text
    assert "restart_after_crash = off\n" in text


def test_cluster_name_identifies_the_instance(settings: Settings) -> None:
    render_config(settings)
    assert "cluster_name = 'postgres-1'\n" in (settings.run / "kube-flask.conf").read_text()


def test_a_standbys_limits_are_at_least_its_primarys(settings: Settings) -> None:
    render_config(settings, {"max_connections": 660, "max_wal_senders": 4, "max_locks_per_transaction": 128})
    text = (settings.run / "kube-flask.conf").read_text()
    assert "max_connections = 660\n" in text
    assert "max_wal_senders = 10\n" in text
    assert "max_locks_per_transaction = 128\n" in text


@pytest.mark.parametrize(("is_open", "method"), [(False, "reject"), (True, "scram-sha-256")])
def test_pg_hba_rejects_clients_until_the_instance_is_open(
    settings: Settings, is_open: bool, method: str
) -> None:
    render_config(settings, is_open=is_open)
    lines = [line.split() for line in (settings.run / "pg_hba.conf").read_text().splitlines()]
    own = "repmgr", "monitor", "repmgr.twin", "monitor.twin", "kube_flask.lookup", "kube_flask.lookup.twin"
    own += ("/^kube_flask[.](loader|restore)[.]", "postgres")
    others = [line for line in lines if line[0] == "host" and line[2] not in own]
    assert ["host", "all", "all", "all", method] in others
    assert {line[-1] for line in others} == {method}


def test_the_epoch_is_published_as_a_parameter(settings: Settings) -> None:
    render_config(settings, epoch=Epoch(7))
    assert "kube_flask.epoch = '7'\n" in (settings.run / "kube-flask.conf").read_text()


def test_pg_hba_is_written_before_the_open_flag_and_the_reload(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    steps: list[str] = []
    files: dict[str, str] = {}

    def put(file: Path, text: str) -> None:
        steps.append(file.name)
        files[file.name] = text

    monkeypatch.setattr("ha.postgres.config.files.put", put)
    admission = Admission(settings, cast(Any, SimpleNamespace(reload=lambda: steps.append("reload"))))
    for is_open, word in ((False, "off"), (True, "on"), (False, "off")):
        steps.clear()
        admission.publish(Epoch(7), is_open=is_open)
        assert f"kube_flask.open = '{word}'\n" in files["kube-flask.conf"]
        assert steps.index("pg_hba.conf") < steps.index("kube-flask.conf") < steps.index("reload")


def test_repmgr_logs_in_over_the_socket_only_for_a_promotion(settings: Settings) -> None:
    render_config(settings)
    usual, promoting = ((settings.run / file).read_text() for file in ("repmgr.conf", "promote.conf"))
    assert f"conninfo = 'host={settings.self_member.host} " in usual
    assert f"conninfo = 'host={settings.run} " in promoting
    assert ("target_session_attrs" in usual, "target_session_attrs=any" in promoting) == (False, True)


def test_repmgr_delegates_its_decisions_to_the_agent(settings: Settings) -> None:
    render_config(settings)
    text = (settings.run / "repmgr.conf").read_text()
    assert "node_id = 1001\n" in text
    for hook in ("promote", "follow", "validate"):
        assert f"'/usr/local/bin/ha {hook}" in text
    assert "primary_visibility_consensus = false\n" in text


def test_primary_visibility_consensus_can_be_enabled(settings: Settings) -> None:
    render_config(replace(settings, timing=replace(settings.timing, primary_visibility_consensus=True)))
    assert "primary_visibility_consensus = true\n" in (settings.run / "repmgr.conf").read_text()


def test_the_password_is_in_one_private_file(settings: Settings) -> None:
    render_config(settings)
    holders = [file for file in settings.run.iterdir() if "hidden" in file.read_text()]
    assert [file.name for file in holders] == ["pgpass"]
    assert holders[0].stat().st_mode & 0o077 == 0


def test_the_upstream_settings_name_the_standby_and_its_slot(settings: Settings) -> None:
    wanted = upstream_settings(settings, settings.member("postgres-2"), Epoch(5))
    assert "host=postgres-2.postgres." in wanted["primary_conninfo"]
    assert wanted["primary_conninfo"].endswith("application_name=postgres-1")
    assert wanted["primary_slot_name"] == "node_1001_epoch_5"


def test_only_the_stale_socket_and_its_lock_file_are_removed(tmp_path: Path) -> None:
    for name in (".s.PGSQL.5432", ".s.PGSQL.5432.lock", ".s.PGSQL.5433.lock", "pgpass"):
        (tmp_path / name).touch()
    for _ in range(2):
        clear_stale_socket(tmp_path, 5432)
        assert sorted(path.name for path in tmp_path.iterdir()) == [".s.PGSQL.5433.lock", "pgpass"]


@pytest.fixture
def admission(settings: Settings) -> Admission:
    admission = Admission(settings, cast(Any, SimpleNamespace(reload=lambda: None)))
    admission.reset({"max_connections": 200, "max_wal_senders": 10})
    return admission


@pytest.mark.parametrize(
    ("needed", "lacks"),
    [
        ({"max_connections": 200, "max_wal_senders": 10}, False),
        ({"max_connections": 201, "max_wal_senders": 10}, True),
        ({"max_connections": 200, "max_wal_senders": 11}, True),
        ({"max_connections": 1, "max_wal_senders": 1}, False),
    ],
)
def test_limits_below_what_the_data_now_requires_are_detected(
    admission: Admission, needed: dict[str, int], lacks: bool
) -> None:
    assert admission.lacks(needed) is lacks


@pytest.mark.parametrize(
    ("title", "expected"),
    [
        ("postgres: postgres-0: walsender report shop 10.244.1.6(52494) START_REPLICATION", True),
        ("postgres: walsender report shop [local] START_REPLICATION", True),
        ("postgres: postgres-0: walsender repmgr 10.244.1.6(52494) streaming 0/61C0AC0", False),
        ("postgres: postgres-0: walsender repmgr 10.244.1.6(52494)", False),
        ("postgres: postgres-0: walsender repmgr.twin 10.244.1.6(52494) streaming 0/61C0AC0", False),
        ("postgres: postgres-0: walsender repmgr shop 10.244.1.6(52494) START_REPLICATION", True),
        ("postgres: postgres-0: walsender report 10.244.1.6(52494) streaming 0/61C0AC0", True),
        ("postgres: postgres-0: report shop 10.244.1.6(52494) idle", False),
        ("", False),
    ],
)
def test_only_the_instances_walsenders_may_delay_a_shutdown(title: str, expected: bool) -> None:
    assert is_foreign_walsender(title) is expected


@pytest.mark.parametrize("length", [24, 8192])
def test_a_partial_last_record_leaves_nothing_to_replay(
    settings: Settings, tmp_path: Path, length: int
) -> None:
    (tmp_path / "pgdata" / "pg_wal").mkdir(parents=True)
    write(tmp_path / "pgdata", 8192 - 64, length, 8192)

    class FakeSession:
        def ask(self, _: str, **__: object) -> tuple[Any, ...]:
            return (True, "0/2000", "0/1FC0", None, None, "00000001", None, None, "", None)

    server = postgres.Server(settings, Volume(tmp_path), lambda: None)
    assert server.status(cast("Any", FakeSession())).has_replayed_all_wal is (length > 64)


REFUSALS = {
    "no database": 'FATAL:  database "{dbname}" does not exist',
    "closed": 'FATAL:  database "{dbname}" is not currently accepting connections',
    "no login": 'FATAL:  role "{user}" is not permitted to log in',
}


@pytest.mark.parametrize(
    ("refused", "why", "login"),
    [
        ({}, "", ("postgres", "repmgr")),
        ({"repmgr"}, "no database", ("postgres", "postgres")),
        ({"repmgr", "postgres"}, "closed", ("postgres", "template1")),
        ({"postgres"}, "no login", (AGENT, "repmgr")),
    ],
)
def test_the_agent_falls_back_to_another_role_or_database(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, refused: set[str], why: str, login: tuple[str, str]
) -> None:
    def connect(**address: Any) -> Any:
        if address["user" if why == "no login" else "dbname"] in refused:
            raise psycopg2.OperationalError(REFUSALS[why].format(**address))
        return SimpleNamespace(**address)

    monkeypatch.setattr("psycopg2.connect", connect)
    server = postgres.Server(settings, Volume(settings.volume), lambda: None)
    session: Any = server.connect()
    assert (session.user, session.dbname) == login
    # The agent keeps the fallback for a while, and returns to the first login as soon as that works again.
    assert (server.address["user"], server.address["dbname"]) == login
    refused.clear() if refused else None
    server.connect("repmgr")
    assert (server.address["user"], server.address["dbname"]) == postgres.LOGINS[0]


def test_no_fallback_login_is_tried_while_the_server_is_starting(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    tried: list[str] = []

    def connect(**address: Any) -> Any:
        tried.append(address["dbname"])
        raise psycopg2.OperationalError("FATAL:  the database system is starting up")

    monkeypatch.setattr("psycopg2.connect", connect)
    server = postgres.Server(settings, Volume(settings.volume), lambda: None)
    with pytest.raises(psycopg2.OperationalError):
        server.connect()
    with pytest.raises(psycopg2.OperationalError):
        server.query("SELECT 1", dbname="shop")
    assert tried == ["repmgr", "shop"]


def test_the_agents_sessions_override_global_defaults(settings: Settings) -> None:
    address = postgres.Server(settings, Volume(settings.volume), lambda: None).address
    for pinned in (
        "statement_timeout=0",
        "search_path=pg_catalog,\\ pg_temp",
        "event_triggers=off",
        "role=none",
    ):
        assert f"-c {pinned}" in address["options"]


def test_a_failed_status_query_records_its_error(settings: Settings) -> None:
    errors = [
        "connection to server failed: FATAL:  remaining connection slots are reserved",
        "no answer in time",
    ]

    class Refuses:
        def ask(self, _: str, **__: object) -> tuple[Any, ...]:
            raise QueryFailed(errors[0])

    server = postgres.Server(settings, Volume(settings.volume), lambda: None)
    for expected in ("remaining connection slots are reserved", "no answer in time"):
        with pytest.raises(QueryFailed):
            server.status(cast("Any", Refuses()))
        assert server.refusal == expected
        errors.pop(0)


@pytest.mark.parametrize(("given", "consensus", "used"), [(1, False, 5), (9, False, 9), (1, True, 1)])
def test_repmgrd_checks_rarely_unless_its_consensus_needs_fresh_checks(
    settings: Settings, given: int, consensus: bool, used: int
) -> None:
    timing = replace(settings.timing, monitor_interval_s=given, primary_visibility_consensus=consensus)
    render_config(replace(settings, timing=timing))
    assert f"monitor_interval_secs = {used}\n" in (settings.run / "repmgr.conf").read_text()


def test_the_short_walsender_timeout_applies_only_during_a_fast_stop(settings: Settings) -> None:
    render_config(settings)
    text = (settings.run / "kube-flask.conf").read_text()
    assert f"wal_sender_timeout = '60s'\ninclude_if_exists = '{settings.run}/stopping.conf'\n" in text
    postgres.Server(settings, Volume(settings.volume), lambda: None)._hurry_walsenders()
    assert (settings.run / "stopping.conf").read_text() == "wal_sender_timeout = '3s'\n"


@pytest.mark.parametrize(
    ("role", "activity", "lags", "code"),
    [
        ("report", "streaming 0/1", False, -signal.SIGTERM),
        ("repmgr", "streaming 0/1", True, -signal.SIGTERM),
        ("repmgr", 'sending backup "pg_basebackup base backup"', False, -signal.SIGTERM),
        ("repmgr", "streaming 0/1", False, None),
    ],
)
def test_a_walsender_that_would_delay_a_shutdown_gets_sigterm_until_it_exits(
    settings, role, activity, lags, code
):
    render_config(settings)
    blocked = "trap '' HUP; trap 'trap - TERM' TERM; echo; while :; do read -t 0.01; done"
    title = f"postgres: walsender {role} 10.0.0.1(1) {activity}"
    with subprocess.Popen([title, "-c", blocked], executable="bash", stdin=PIPE, stdout=PIPE) as walsender:
        try:
            walsender.stdout.readline()
            server = postgres.Server(settings, Volume(settings.volume), lambda: None)
            server._child = SimpleNamespace(pid=os.getpid(), poll=lambda: None, returncode=None)
            server.lagging = lambda: [walsender.pid] * lags
            server._hurry_walsenders()
            assert walsender.poll() == code
        finally:
            walsender.kill()


def test_the_agent_does_not_log_in_during_a_fast_stop(settings: Settings) -> None:
    asked, errors = [], []
    talk = SimpleNamespace(ask=lambda sql, **_: asked.append(sql))

    def while_stopping() -> None:
        for log_in in (lambda: server.ask(talk, "SELECT 2", 1), server.connect):
            with pytest.raises((QueryFailed, psycopg2.OperationalError)) as refused:
                log_in()
            errors.append(str(refused.value))
        # In a shell's background job, `sleep` inherits an ignored SIGINT.
        stand_in.terminate()

    server = postgres.Server(settings, Volume(settings.volume), lambda: None)
    stand_in = server._spawn(["sleep", "60"])
    server._hurry_walsenders = while_stopping
    server.ask(talk, "SELECT 1", 1)
    server.stop()
    server.ask(talk, "SELECT 3", 1)
    assert (asked, errors) == (["SELECT 1", "SELECT 3"], ["the database system is shutting down"] * 2)


def test_a_start_succeeds_without_a_thread_to_report_the_exit(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: Any) -> None:
        raise RuntimeError("can't start new thread")

    volume, spawned = Volume(settings.volume), []
    volume.pgdata.mkdir()
    render_config(settings)
    server = postgres.Server(settings, volume, lambda: None)
    monkeypatch.setattr(postgres, "orphans", list)
    monkeypatch.setattr(volume, "clear_stale_pid", lambda: None)
    monkeypatch.setattr(postgres, "on_exit", refuse)
    monkeypatch.setattr(
        server, "_spawn", lambda command, **_: spawned.append(command[0]) or SimpleNamespace(pid=7)
    )
    server.start()
    assert spawned == ["postgres"]
