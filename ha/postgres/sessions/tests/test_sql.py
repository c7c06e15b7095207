"""Tests for session reuse and deadlines, with fake connections and plain sockets."""

from __future__ import annotations

import socket
import time
from contextlib import closing
from typing import Any, cast

import psycopg2
import psycopg2.extensions
import pytest

from ha.postgres.sessions import sql
from ha.postgres.sessions.sql import QueryFailed, SqlSession, ask


class Session:
    """A fake connection that answers every query until `ended` is set."""

    def __init__(self) -> None:
        self.closed = self.ended = False

    def cursor(self) -> Session:
        return self

    def execute(self, text: str) -> None:
        if self.ended:
            raise psycopg2.OperationalError("server closed the connection unexpectedly")

    def fetchone(self) -> tuple[int]:
        return (1,)

    def close(self) -> None:
        self.closed = True


@pytest.fixture
def sessions(monkeypatch: pytest.MonkeyPatch) -> list[Session]:
    made: list[Session] = []

    def connect(**dsn: object) -> Session:
        made.append(Session())
        return made[-1]

    monkeypatch.setattr(psycopg2, "connect", connect)
    monkeypatch.setattr(sql, "wait", lambda session, deadline: None)
    return made


def test_one_session_serves_many_queries(sessions: list[Session]) -> None:
    talk = SqlSession()
    assert [talk.ask("SELECT 1", within_s=1, host="a") for _ in range(3)] == [(1,)] * 3
    assert len(sessions) == 1


def test_a_one_off_query_closes_its_session(sessions: list[Session]) -> None:
    ask("SELECT 1", within_s=1, host="a")
    assert [session.closed for session in sessions] == [True]


def test_a_new_address_opens_a_new_session(sessions: list[Session]) -> None:
    talk = SqlSession()
    talk.ask("SELECT 1", within_s=1, host="a")
    talk.ask("SELECT 1", within_s=1, host="b")
    assert [session.closed for session in sessions] == [True, False]


def test_a_query_on_a_closed_session_is_retried_in_a_new_one(sessions: list[Session]) -> None:
    talk = SqlSession()
    talk.ask("SELECT 1", within_s=1, host="a")
    sessions[0].ended = True
    assert talk.ask("SELECT 1", within_s=1, host="a") == (1,)
    assert len(sessions) == 2


def test_lost_is_set_only_if_an_established_session_cannot_be_replaced(
    sessions: list[Session], monkeypatch: pytest.MonkeyPatch
) -> None:
    talk = SqlSession()
    talk.ask("SELECT 1", within_s=1, host="a")
    sessions[0].ended = True

    def refuse(**dsn: object) -> Session:
        raise psycopg2.OperationalError("Connection refused")

    monkeypatch.setattr(psycopg2, "connect", refuse)
    lost = []
    for _ in range(2):
        with pytest.raises(QueryFailed) as silence:
            talk.ask("SELECT 1", within_s=1, host="a")
        lost.append(silence.value.lost)
    assert lost == [True, False]


class Connection:
    """A fake connection that is ready after three polls, and needs data from `other` between them."""

    def __init__(self) -> None:
        self.mine, self.other = socket.socketpair()
        self.steps = 3

    def fileno(self) -> int:
        return self.mine.fileno()

    def poll(self) -> int:
        self.steps -= 1
        return psycopg2.extensions.POLL_READ if self.steps else psycopg2.extensions.POLL_OK

    def close(self) -> None:
        self.mine.close()
        self.other.close()


def test_an_answer_that_has_arrived_is_read_even_after_the_deadline() -> None:
    passed = time.monotonic() - 5
    with closing(Connection()) as late, closing(Connection()) as silent:
        late.other.send(b"there")
        sql.wait(cast(Any, late), passed)
        assert late.steps == 0
        with pytest.raises(QueryFailed, match="in time"):
            sql.wait(cast(Any, silent), passed)


def test_a_server_that_accepts_but_never_answers_times_out() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        began = time.monotonic()
        with pytest.raises(QueryFailed, match="no answer in time") as caught:
            ask("SELECT 1", within_s=0.3, host="127.0.0.1", port=server.getsockname()[1], user="monitor")
        assert time.monotonic() - began < 2
        assert not caught.value.answered


def test_a_refused_connection_does_not_count_as_an_answer() -> None:
    with pytest.raises(QueryFailed, match="refused") as caught:
        ask("SELECT 1", within_s=1, host="127.0.0.1", port=1, user="monitor")
    assert not caught.value.answered
