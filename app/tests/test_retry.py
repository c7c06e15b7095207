"""A repeated request is applied once, and a request waits while the database is down."""

import os
import re
import socket
import threading
import time
from datetime import UTC, datetime
from typing import Any

import psycopg2
import pytest
from flask import Flask
from flask.testing import FlaskClient
from sqlalchemy import Connection, func, select, update
from sqlalchemy.exc import OperationalError
from sqlalchemy.orm import Session

from app import db, retry
from app.db import transaction
from app.deadline import Deadlines
from app.models import KEY_LENGTH, Outcome, Todo
from app.request_queue import Queue
from app.settings import Settings
from ha.tests import waiting

URL = "/api/todos"
KEY = {"Idempotency-Key": "one"}
MILK = {"title": "Buy milk"}


def stored(app: Flask) -> int:
    with app.app_context(), transaction() as session:
        return session.scalar(select(func.count()).select_from(Todo)) or 0


def hidden(page: str) -> str:
    [key, *_] = re.findall(r'name="key" value="([0-9a-f]+)"', page)
    return str(key)


def test_a_repeated_idempotency_key_gets_the_stored_response(client: FlaskClient) -> None:
    first, again = (client.post(URL, json=MILK, headers=KEY) for _ in range(2))
    assert (again.status_code, again.location, again.get_json()) == (201, first.location, first.get_json())
    assert stored(client.application) == 1


@pytest.mark.parametrize("method", ["PATCH", "DELETE"])
def test_repeated_changes_and_deletions_are_applied_once(client: FlaskClient, method: str) -> None:
    client.post(URL, json=MILK)
    reported = {"json": {"done": True}} if method == "PATCH" else {}
    first, again = (client.open(f"{URL}/1", method=method, headers=KEY, **reported) for _ in range(2))
    assert first.status_code == again.status_code < 300
    assert first.data == again.data


def test_a_key_cannot_be_reused_for_another_request(client: FlaskClient) -> None:
    client.post(URL, json=MILK, headers=KEY)
    answer = client.post(URL, json={"title": "Buy bread"}, headers=KEY)
    assert answer.status_code == 422
    assert "Use a new key" in answer.get_json()["error"]
    assert client.delete(f"{URL}/1", headers=KEY).status_code == 422
    assert stored(client.application) == 1


@pytest.mark.parametrize("key", ["", "x" * (KEY_LENGTH + 1), "\xe9"])
def test_a_bad_key_gets_an_error_message(client: FlaskClient, key: str) -> None:
    answer = client.post(URL, json=MILK, headers={"Idempotency-Key": key})
    assert answer.status_code == 400
    assert "Idempotency-Key" in answer.get_json()["error"]


def test_a_form_that_is_sent_twice_is_stored_once(client: FlaskClient) -> None:
    form = {**MILK, "key": hidden(client.get("/new").text)}
    assert [client.post("/new", data=form).status_code for _ in range(2)] == [303, 303]
    assert stored(client.application) == 1


def test_a_form_resent_with_other_values_is_shown_again(client: FlaskClient) -> None:
    form = {**MILK, "key": hidden(client.get("/new").text)}
    client.post("/new", data=form)
    answer = client.post("/new", data={**form, "title": "Buy bread"})
    assert answer.status_code == 422
    assert 'value="Buy bread"' in answer.text
    assert client.post("/new", data={"title": "Buy bread", "key": hidden(answer.text)}).status_code == 303
    assert stored(client.application) == 2


class Lost(psycopg2.OperationalError):
    """The error of a lost connection."""


def lost() -> OperationalError:
    return OperationalError("COMMIT", None, Lost("server closed the connection"), connection_invalidated=True)


def test_a_write_that_outlasts_the_first_attempt_succeeds_once(client, monkeypatch):
    monkeypatch.setattr(retry, "ATTEMPT_S", 0.2)
    monkeypatch.setattr(db, "COMMIT", f"SELECT pg_sleep(0.5); {db.COMMIT}")
    assert client.post(URL, json=MILK).status_code == 201
    assert stored(client.application) == 1


@pytest.mark.parametrize(("taken_s", "timeout_s"), [(0, 3), (3, 6), (9, 8), (13, 4), (17, 3)])
def test_an_attempt_leaves_time_for_a_last_one(taken_s, timeout_s):
    assert retry._attempt_s(taken_s, 20 - taken_s) == timeout_s


def test_a_commit_whose_response_was_lost_is_not_repeated(
    client: FlaskClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    commit, lose = db._commit, [True]

    def committed(connection: Connection, session: Session) -> None:
        commit(connection, session)
        if lose:
            lose.clear()
            raise lost()

    monkeypatch.setattr(db, "_commit", committed)
    assert client.post(URL, json=MILK).get_json()["todo_id"] == 1
    assert stored(client.application) == 1


def test_a_request_waits_until_the_database_is_back(
    client: FlaskClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    execute, back_at = Session.execute, time.monotonic() + 0.4

    def executed(session: Session, *args: Any, **options: Any) -> Any:
        if time.monotonic() < back_at:
            raise lost()
        return execute(session, *args, **options)

    monkeypatch.setattr(Session, "execute", executed)
    assert client.post(URL, json=MILK).status_code == 201
    assert time.monotonic() > back_at


def test_expired_outcomes_are_deleted(client: FlaskClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retry, "PRUNE_EVERY", 1)

    def post(key: str) -> None:
        assert client.post(URL, json=MILK, headers={"Idempotency-Key": key}).status_code == 201

    for number in range(3):
        post(f"old {number}")
    with client.application.app_context(), transaction() as session:
        session.execute(update(Outcome).values(at=datetime.now(UTC) - 2 * Settings().key_retention))
    post("new")
    post("newer")
    with client.application.app_context(), transaction() as session:
        assert sorted(session.scalars(select(Outcome.key))) == ["new", "newer"]


def test_a_socket_is_closed_at_its_deadline_and_not_after_its_work() -> None:
    deadlines = Deadlines()
    ours, theirs = socket.socketpair()
    with ours, theirs:
        theirs.settimeout(5)
        with deadlines.closing(ours.fileno(), time.monotonic() + 0.05):
            pass
        time.sleep(0.1)
        ours.sendall(b"x")
        assert theirs.recv(1) == b"x"
        with deadlines.closing(ours.fileno(), time.monotonic() + 0.05):
            assert theirs.recv(1) == b""


def test_a_deadline_spares_the_socket_that_has_reused_its_descriptor() -> None:
    (database, server), (request, client) = socket.socketpair(), socket.socketpair()
    with database, server, request, client, Deadlines().closing(database.fileno(), time.monotonic() + 0.05):
        os.dup2(request.fileno(), database.fileno())
        assert server.recv(1) == b""
        time.sleep(0.1)
        request.sendall(b"x")


def test_requests_are_admitted_in_order_up_to_the_number_of_slots() -> None:
    queue, until = Queue(slots=1, capacity=10), time.monotonic() + 30
    order: list[int] = []

    def ask(number: int) -> None:
        assert queue.enter(until)
        order.append(number)

    ask(0)
    for number in range(1, 4):
        threading.Thread(target=ask, args=(number,), daemon=True).start()
        waiting.until(lambda number=number: len(queue._waiting) == number, within_s=10)
    for number in range(1, 4):
        assert order == list(range(number))
        queue.leave()
        waiting.until(lambda number=number: len(order) == number + 1, within_s=10)


def test_a_request_that_times_out_frees_its_place_in_the_queue() -> None:
    queue = Queue(slots=1, capacity=2)
    assert queue.enter(0)
    assert not queue.enter(time.monotonic() + 0.05)
    queue.leave()
    assert queue.enter(0)


def test_requests_beyond_the_capacity_are_refused_at_once() -> None:
    began, queue = time.monotonic(), Queue(slots=1, capacity=1)
    assert [queue.enter(began + 30) for _ in range(2)] == [True, False]
    assert time.monotonic() < began + 5


@pytest.mark.parametrize(
    ("took_s", "let_in"),
    [
        pytest.param([], True, id="no estimate yet"),
        pytest.param([0.3] * 5, False, id="expected wait 0.6 s"),
        pytest.param([0.2] * 5, True, id="expected wait 0.4 s"),
        pytest.param([*[0.2] * 4, 30.0], True, id="one request was held up by an outage"),
    ],
)
def test_a_request_is_refused_if_its_expected_wait_is_too_long(took_s: list[float], let_in: bool) -> None:
    queue, until = Queue(slots=1, capacity=10, patience_s=0.5), time.monotonic() + 30
    for seconds in took_s:
        assert queue.enter(until)
        queue.leave(seconds)
    assert queue.enter(until)
    for number in (1, 2):
        threading.Thread(target=queue.enter, args=(until,), daemon=True).start()
        waiting.until(lambda number=number: len(queue._waiting) == number, within_s=10)
    queue.answered_in(7)
    queue.answered_in(7)
    assert waits(queue) is let_in
    queue.answered_in(8)
    assert waits(queue)


def waits(queue: Queue) -> bool:
    """Return whether one more request may wait while all slots are taken."""
    began = time.monotonic()
    assert not queue.enter(began + 0.05)
    return time.monotonic() >= began + 0.05


def test_a_repeated_write_gets_its_result_without_queueing_again(
    client: FlaskClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    class BusyQueue(Queue):
        def leave(self, took_s: float | None = None) -> None:
            super().leave(took_s)
            assert self.enter(0), "another request takes the only slot"

    first = client.post(URL, json=MILK, headers=KEY)
    monkeypatch.setitem(client.application.extensions, "queue", BusyQueue(slots=1, capacity=1))
    again = client.post(URL, json=MILK, headers=KEY)
    assert (again.status_code, again.get_json()) == (201, first.get_json())


@pytest.mark.parametrize(("stale_s", "has_left", "rows"), [(0, True, 0), (0, False, 1), (60, True, 1)])
def test_a_request_is_dropped_if_it_has_queued_long_and_its_client_has_left(
    client: FlaskClient, monkeypatch: pytest.MonkeyPatch, stale_s: float, has_left: bool, rows: int
) -> None:
    monkeypatch.setattr(retry, "STALE_S", stale_s)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        if has_left:
            theirs.close()
        client.post(URL, json=MILK, environ_base={"gunicorn.socket": ours})
    assert stored(client.application) == rows


def test_a_refused_request_gets_retry_after(client: FlaskClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(client.application.extensions, "queue", Queue(slots=1, capacity=0))
    answer = client.post(URL, json=MILK)
    assert (answer.status_code, "Retry-After" in answer.headers) == (503, True)
