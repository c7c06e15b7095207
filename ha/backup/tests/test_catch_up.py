"""Waiting for the primary to archive its current WAL, and giving up when it cannot."""

from __future__ import annotations

import itertools
import json
from collections.abc import Iterator
from typing import Any

import pytest

from ha.backup.wal_archiving import catch_up as tested
from ha.backup.wal_archiving.catch_up import catch_up, unarchived_segments
from ha.base.settings import Settings
from ha.net.http import ConnectionFailed, Response
from ha.postgres.wal.wal_names import Segment


def status(archived: int, *, broken: bool = False, error: str = "") -> dict[str, Any]:
    name = Segment(archived, 2).name if archived else ""
    return {"name": "postgres-2", "leads": 5, "archived": name, "backup": {"broken": broken, "error": error}}


@pytest.mark.parametrize(
    ("primary", "left"),
    [
        (status(5), 2),
        (status(7), 0),
        (status(9), 0),
        (status(0), 7),
        (status(5, broken=True), "WAL was lost before it was archived, and no backup has been taken since"),
        ({"name": "postgres-2", "leads": None}, "postgres-2 is no longer primary"),
    ],
)
def test_the_number_of_unarchived_segments(primary: dict[str, Any], left: int | str) -> None:
    assert unarchived_segments(primary, 7) == left


class Session:
    """A fake session with the primary, whose WAL ends in segment 7."""

    def __init__(self) -> None:
        self.statements: list[str] = []

    def cursor(self) -> Session:
        return self

    def __enter__(self) -> Session:
        return self

    def __exit__(self, *_: object) -> None: ...

    def close(self) -> None: ...

    def execute(self, sql: str) -> None:
        self.statements.append(sql)

    def fetchall(self) -> list[tuple[str]]:
        return [("0/8000000",)]


@pytest.fixture
def session(monkeypatch: pytest.MonkeyPatch) -> Session:
    found, clock = Session(), iter(range(10_000))
    monkeypatch.setattr(tested, "connect_to", lambda settings, member: found)
    monkeypatch.setattr(tested.time, "sleep", lambda _: None)
    monkeypatch.setattr(tested.time, "monotonic", lambda: float(next(clock)))
    return found


def answer(monkeypatch: pytest.MonkeyPatch, statuses: Iterator[dict[str, Any] | None]) -> None:
    def call(*_: object) -> Response:
        if (status_or_none := next(statuses)) is None:
            raise ConnectionFailed
        return Response(200, json.dumps(status_or_none))

    monkeypatch.setattr(tested, "call", call)


def test_catch_up_waits_until_the_last_segment_is_archived(
    settings: Settings, session: Session, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer(monkeypatch, iter([status(5), None, status(6), status(7)]))
    assert catch_up(settings, "postgres-2") == ""
    assert ["heartbeat" in session.statements[0], "pg_switch_wal" in session.statements[1]] == [True, True]


def test_catch_up_waits_while_there_is_progress_and_then_returns_the_error(
    settings: Settings, session: Session, monkeypatch: pytest.MonkeyPatch
) -> None:
    slow = (status(each // 50, error="the repository is full") for each in [*range(50, 300), *[300] * 500])
    answer(monkeypatch, slow)
    assert catch_up(settings, "postgres-2", stalled_s=60) == "the repository is full"
    assert len(list(slow)) > 400


def test_catch_up_gives_up_on_an_unreachable_primary(
    settings: Settings, session: Session, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer(monkeypatch, itertools.repeat(None))
    assert catch_up(settings, "postgres-2") == "postgres-2 does not respond (ConnectionFailed)"
    assert catch_up(settings, None) == "no instance is primary"
