"""Tests on a real PostgreSQL that periodic queries reuse their session and their prepared statement."""

from __future__ import annotations

from contextlib import ExitStack, closing, suppress

import psycopg2.errors
import pytest

from ha.base.settings import Settings
from ha.postgres.data_directory import Volume
from ha.postgres.monitoring.progress import POSITIONS
from ha.postgres.monitoring.status_query import STATUS
from ha.postgres.server import Server
from ha.postgres.sessions import sql
from ha.postgres.sessions.sql import QueryFailed, SqlSession
from ha.tests.local_postgres import Postgres

PID = "SELECT pg_backend_pid()"
RUNS = "SELECT sum(generic_plans) FROM pg_prepared_statements"


def test_a_query_is_prepared_once_in_each_session(postgres: Postgres) -> None:
    address = address_of(postgres)
    with closing(SqlSession()) as talk:
        for _ in range(2):
            assert [talk.ask(RUNS, within_s=30, **address) for _ in range(3)] == [(1,), (2,), (3,)]
            with pytest.raises(QueryFailed, match='"missing" does not exist'):
                talk.ask("SELECT FROM missing", within_s=30, **address)


def address_of(postgres: Postgres) -> dict[str, object]:
    return {"host": str(postgres.folder), "port": postgres.port, "user": "postgres"}


def test_a_late_answer_keeps_the_session_and_is_not_taken_for_the_next(postgres: Postgres) -> None:
    with closing(SqlSession()) as talk, closing(postgres.connect()) as other:
        pid = talk.ask(PID, within_s=30, **address_of(postgres))
        other.cursor().execute("SELECT pg_advisory_lock(1)")
        for _ in range(2):
            with pytest.raises(QueryFailed, match="in time"):
                talk.ask("SELECT pg_advisory_xact_lock(1)", within_s=0.02, **address_of(postgres))
        other.close()
        assert talk.ask(PID, within_s=30, **address_of(postgres)) == pid


def test_a_login_that_takes_longer_than_each_deadline_completes(postgres: Postgres) -> None:
    slow = address_of(postgres) | {"options": "-c post_auth_delay=1"}
    answers = []
    with closing(SqlSession()) as talk:
        for _ in range(300):
            with suppress(QueryFailed):
                answers.append(talk.ask("SELECT 1", within_s=0.1, **slow))
                break
    assert answers == [(1,)]


def test_a_session_that_never_answers_is_replaced(
    postgres: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(SqlSession()) as talk:
        pid = talk.ask(PID, within_s=30, **address_of(postgres))
        with pytest.raises(QueryFailed, match="in time"):
            talk.ask("SELECT pg_sleep(60)", within_s=0.02, **address_of(postgres))
        monkeypatch.setattr(sql, "SESSION_TIMEOUT_S", 0.0)
        assert talk.ask(PID, within_s=30, **address_of(postgres)) != pid


@pytest.mark.parametrize("query", [STATUS, POSITIONS], ids=["status", "positions"])
def test_health_checks_wait_for_no_lock_on_a_shared_catalog(postgres: Postgres, query: str) -> None:
    with closing(SqlSession()) as talk, closing(postgres.connect()) as other:
        talk.ask(query, within_s=30, **address_of(postgres))
        other.cursor().execute("BEGIN; LOCK pg_authid, pg_database")
        assert talk.ask(query, within_s=30, **address_of(postgres))


def test_polls_share_a_session_until_it_is_terminated(
    postgres: Postgres, settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = Server(settings, Volume(settings.volume), lambda: None)
    with ExitStack() as sessions:
        monkeypatch.setattr(
            server, "connect", lambda dbname: sessions.enter_context(closing(postgres.connect()))
        )
        [first] = server.poll(PID)
        with pytest.raises(psycopg2.errors.UndefinedTable):
            server.poll("SELECT FROM missing")
        assert server.poll(PID) == [first]
        assert server.query("SELECT pg_terminate_backend(%s, 30000)", first) == [(True,)]
        assert server.poll(PID) != [first]
