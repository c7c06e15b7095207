"""The pooler agent's session distinguishes a slow PostgreSQL from one that is down, against a real server."""

from __future__ import annotations

import os
import signal
import socket
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ha.base.settings import Member, Secrets
from ha.pgpool import servers
from ha.pgpool.servers import InstanceSession
from ha.pgpool.tests.test_servers import SETTINGS
from ha.tests.certificates import turn_on_tls
from ha.tests.local_postgres import Postgres, local_postgres

HERE = "127.0.0.1"
Sql = Callable[[str], Any]


@pytest.fixture(scope="module")
def postgres(new_database: Callable[[Path], None]) -> Iterator[Postgres]:
    parameters = "cluster_name=postgres-0", "max_connections=8", "superuser_reserved_connections=4"
    with local_postgres(new_database, *parameters) as found:
        with closing(found.connect()) as admin:
            admin.cursor().execute("CREATE ROLE monitor LOGIN PASSWORD 'm' IN ROLE pg_monitor")
            admin.cursor().execute("CREATE DATABASE repmgr")
        turn_on_tls(found, "postgres-0")
        yield found


@pytest.fixture
def sql(postgres: Postgres) -> Iterator[Sql]:
    with closing(postgres.connect()) as admin, admin.cursor() as cursor:

        def run(statement: str) -> Any:
            cursor.execute(statement)
            return cursor.fetchone()[0] if cursor.description else None

        yield run


def session_at(port: int, run: Path = SETTINGS.run) -> InstanceSession:
    return InstanceSession(
        replace(SETTINGS, port=port, run=run, secrets=Secrets(monitor_password="m")), Member("postgres-0")
    )


@pytest.fixture
def session(postgres: Postgres, monkeypatch: pytest.MonkeyPatch) -> Iterator[InstanceSession]:
    # The options name parameters that an older local PostgreSQL lacks.
    monkeypatch.setattr(servers, "OPTIONS", "")
    monkeypatch.setattr(servers, "NODE_S", 20.0)
    with closing(session_at(postgres.port, postgres.folder)) as found:
        assert found.query(HERE).is_primary
        yield found


def backend(session: InstanceSession) -> int:
    assert session._session is not None
    return session._session.get_backend_pid()


def test_an_open_session_needs_no_login_and_no_shared_catalog(session: InstanceSession, sql: Sql) -> None:
    sql("BEGIN; LOCK pg_db_role_setting, pg_authid")
    assert session.query(HERE).is_primary


def test_the_query_avoids_the_lock_that_is_held_during_an_fsync() -> None:
    assert "pg_control" not in servers.STATUS_QUERY


def test_a_slow_login_is_no_failure_and_completes(
    session: InstanceSession, sql: Sql, monkeypatch: pytest.MonkeyPatch
) -> None:
    sql(f"SELECT pg_terminate_backend({backend(session)}, 20000)")
    sql("BEGIN; LOCK pg_db_role_setting")
    monkeypatch.setattr(servers, "NODE_S", 0.05)
    assert [(bool(node.error), node.gone) for node in map(session.query, [HERE] * 3)] == [(True, False)] * 3
    sql("COMMIT")
    monkeypatch.setattr(servers, "NODE_S", 20.0)
    assert session.query(HERE).is_primary


def test_a_late_answer_resets_the_silence_timer(
    session: InstanceSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    pid = backend(session)
    monkeypatch.setattr(servers, "NODE_S", 0.02)
    monkeypatch.setattr(servers, "STATUS_QUERY", "SELECT pg_sleep(0.2), %d")
    os.kill(pid, signal.SIGSTOP)
    try:
        assert not session.query(HERE).gone
        since = session._waiting_since
        assert (session.query(HERE).gone, session._waiting_since) == (False, since)
        assert session.silent_s >= 0.04
    finally:
        os.kill(pid, signal.SIGCONT)
    assert session.has_input_within(20)
    monkeypatch.setattr(servers, "NODE_S", 0.0)
    assert session.query(HERE).error
    assert session._waiting_since != since


def test_a_server_without_connection_slots_is_alive(session: InstanceSession, postgres: Postgres) -> None:
    others = [postgres.connect() for _ in range(4)]
    node = session_at(postgres.port, postgres.folder).query(HERE)
    for other in others:
        other.close()
    assert (node.full, node.is_alive, node.gone) == (True, True, False)


def test_a_refused_connection_means_down_every_time() -> None:
    with socket.socket() as unused:
        unused.bind((HERE, 0))
        session = session_at(unused.getsockname()[1])
        assert [session.query(HERE).gone for _ in range(2)] == [True, True]
