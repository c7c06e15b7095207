"""A standby serves a read only if it has everything the client has seen. One server acts as primary and standby."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest
from flask import Flask
from flask.testing import FlaskClient
from sqlalchemy import make_url
from sqlalchemy.exc import TimeoutError

from app import create_app
from app.reads import Standbys
from app.seen import COOKIES, HEADER, WalPosition, newest, parse
from app.settings import Settings

URL = "/api/todos"
MILK = {"title": "Buy milk"}
AHEAD = WalPosition(2**62, 2**62)


@pytest.fixture
def reading(server: str, on_postgresql: Callable[[], Flask]) -> Iterator[Flask]:
    on_postgresql()
    app = create_app(Settings(url=make_url(server), read_port=5432))
    yield app
    app.extensions["db"].kw["bind"].dispose()
    app.extensions["standbys"].engine.dispose()


@pytest.fixture
def answered(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """For each read that was sent to a standby, whether the standby served it."""
    found: list[bool] = []
    read: Callable[..., Any] = Standbys.read

    def watched(*reported: Any) -> Any:
        result = read(*reported)
        found.append(result is not None)
        return result

    monkeypatch.setattr(Standbys, "read", watched)
    return found


def test_a_browser_reads_from_a_standby_what_it_wrote(reading: Flask, answered: list[bool]) -> None:
    browser = reading.test_client()
    where = browser.post(URL, json=MILK).location
    assert answered == []
    for _ in range(3):
        assert browser.get(where).get_json()["title"] == "Buy milk"
    assert answered == [True] * 3


def test_a_lagging_standby_does_not_serve_the_read(reading: Flask, answered: list[bool]) -> None:
    client = reading.test_client()
    where = client.post(URL, json=MILK).location
    assert client.get(where, headers={HEADER: str(AHEAD)}).status_code == 200
    assert answered == [False]


def test_a_client_without_a_position_reads_from_the_primary(reading: Flask, answered: list[bool]) -> None:
    answer = reading.test_client().get(URL)
    assert answered == []
    assert parse(answer.headers[HEADER])


def test_a_standby_that_is_down_is_skipped_for_a_while(
    reading: Flask, answered: list[bool], monkeypatch: pytest.MonkeyPatch
) -> None:
    client = reading.test_client()
    where = client.post(URL, json=MILK).location
    standbys = reading.extensions["standbys"]
    tried: list[None] = []

    def connect() -> None:
        tried.append(None)
        raise TimeoutError

    monkeypatch.setattr(standbys, "engine", type("Away", (), {"connect": staticmethod(connect)}))
    assert [client.get(where).status_code for _ in range(3)] == [200] * 3
    assert answered == [False] * 3
    assert len(tried) == 1


@pytest.mark.parametrize(
    ("epoch", "lsn", "has_it"), [(5, 100, True), (6, 101, True), (5, 99, False), (4, 200, False)]
)
def test_which_positions_include_a_write(epoch: int, lsn: int, has_it: bool) -> None:
    assert WalPosition(epoch, lsn).includes(WalPosition(5, 100)) is has_it


@pytest.mark.parametrize("text", ["", "5", "5-", "-1F", "5-1f", "5-1F ", "5-" + "F" * 17, "5-1F;x"])
def test_a_malformed_position_is_ignored(text: str) -> None:
    assert parse(text) is None


def test_the_newest_position_includes_all_others() -> None:
    assert newest(["5-1F", "x", "4-2F"]) == WalPosition(5, 0x2F)
    assert newest(["", "x"]) is None


def test_sqlite_has_no_standbys(client: FlaskClient) -> None:
    answer = client.post(URL, json=MILK)
    if client.application.extensions["db"].kw["bind"].dialect.name == "sqlite":
        assert HEADER not in answer.headers
        assert not any(name in answer.headers.get("Set-Cookie", "") for name in COOKIES)
