"""Questions over one session, against a server that is only a socket: what matters here is when it is left."""

from __future__ import annotations

import socket
import time
from contextlib import closing
from typing import Any, cast

import psycopg2
import psycopg2.extensions
import pytest

from ha.postgres import sql
from ha.postgres.sql import Silence, Talk, ask


class Session:
    """Answers every question until it is told to end."""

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


def test_one_session_serves_many_questions(sessions: list[Session]) -> None:
    talk = Talk()
    assert [talk.ask("SELECT 1", within_s=1, host="a") for _ in range(3)] == [(1,)] * 3
    assert len(sessions) == 1


def test_a_single_question_leaves_no_session(sessions: list[Session]) -> None:
    ask("SELECT 1", within_s=1, host="a")
    assert [session.closed for session in sessions] == [True]


def test_another_address_is_another_session(sessions: list[Session]) -> None:
    talk = Talk()
    talk.ask("SELECT 1", within_s=1, host="a")
    talk.ask("SELECT 1", within_s=1, host="b")
    assert [session.closed for session in sessions] == [True, False]


def test_a_session_that_ended_since_says_nothing_about_the_server(sessions: list[Session]) -> None:
    talk = Talk()
    talk.ask("SELECT 1", within_s=1, host="a")
    sessions[0].ended = True
    assert talk.ask("SELECT 1", within_s=1, host="a") == (1,)
    assert len(sessions) == 2


def test_a_session_that_ended_without_a_successor_is_lost_and_silence_alone_is_not(
    sessions: list[Session], monkeypatch: pytest.MonkeyPatch
) -> None:
    talk = Talk()
    talk.ask("SELECT 1", within_s=1, host="a")
    sessions[0].ended = True

    def refuse(**dsn: object) -> Session:
        raise psycopg2.OperationalError("Connection refused")

    monkeypatch.setattr(psycopg2, "connect", refuse)
    lost = []
    for _ in range(2):
        with pytest.raises(Silence) as silence:
            talk.ask("SELECT 1", within_s=1, host="a")
        lost.append(silence.value.lost)
    assert lost == [True, False]


class Connection:
    """Becomes ready in three steps, of which each needs what `other` sends."""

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


def test_an_answer_that_has_come_is_taken_however_late_this_process_looks() -> None:
    passed = time.monotonic() - 5
    with closing(Connection()) as late, closing(Connection()) as silent:
        late.other.send(b"there")
        sql.wait(cast(Any, late), passed)
        assert late.steps == 0
        with pytest.raises(Silence, match="in time"):
            sql.wait(cast(Any, silent), passed)


def test_a_server_that_accepts_and_says_nothing_does_not_hold_us() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        began = time.monotonic()
        with pytest.raises(Silence, match="no answer in time") as caught:
            ask("SELECT 1", within_s=0.3, host="127.0.0.1", port=server.getsockname()[1], user="monitor")
        assert time.monotonic() - began < 2
        assert not caught.value.answered


def test_nobody_there_is_no_answer() -> None:
    with pytest.raises(Silence, match="refused") as caught:
        ask("SELECT 1", within_s=1, host="127.0.0.1", port=1, user="monitor")
    assert not caught.value.answered
