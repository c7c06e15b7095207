"""How PgBouncer is paused and resumed, against a stand-in for its console and its signals."""

from __future__ import annotations

import signal
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any, cast

import pytest

from ha.base.settings import Pooled
from ha.pgpool import pgbouncer_process
from ha.pgpool.pgbouncer_process import Pgbouncer
from ha.pgpool.tests.test_api import SETTINGS
from ha.postgres.sql import Silence

PAUSE = b"Q\0\0\0\x0aPAUSE\0"
RESUME_SUSPEND = b"Q\0\0\0\x0bRESUME\0Q\0\0\0\x0cSUSPEND\0"
NOBODY = dict.fromkeys(("cl_waiting", "sv_login", "sv_active", "sv_idle", "sv_used", "sv_tested"), 0)
LOGGING_IN = NOBODY | {"cl_waiting": 3, "sv_login": 1}
SERVED = LOGGING_IN | {"sv_active": 1}


class Played(Pgbouncer):
    """looks: what SHOW POOLS says, one after the other and the last for ever; None for no answer."""

    def __init__(self, run: Path) -> None:
        super().__init__(SETTINGS, Pooled(6432, 50, 5), run, lambda: None)
        self._child, self._has_answered = cast(Any, self), True
        self.state = "active"
        self.done: list[object] = []
        self.looks: list[list[dict[str, int]] | None] = [[NOBODY]]
        self.near, self.far = socket.socketpair(type=socket.SOCK_DGRAM)
        self.far.setblocking(False)

    def send_signal(self, sig: signal.Signals) -> None:
        self._enters({signal.SIGUSR1: "paused", signal.SIGUSR2: "active"}[sig], sig)

    def _enters(self, state: str, by: object) -> None:
        self.state = state
        self.done.append(by)

    def _connect(self, deadline: float) -> Any:
        return self.near.dup()

    def _read(self) -> None:
        try:
            piece = self.far.recv(100)
        except BlockingIOError:
            return
        self._enters({PAUSE: "paused", RESUME_SUSPEND: "suspended"}[piece], piece)

    def ask(self, command: str) -> list[dict[str, Any]]:
        self._read()
        if command == "RESUME":
            self._enters("active", command)
        if command != "SHOW POOLS":
            return [{"key": self.state, "value": "yes"}]
        if (rows := self.looks.pop(0) if self.looks[1:] else self.looks[0]) is None:
            raise Silence("no answer in time")
        return rows


@pytest.fixture
def played(tmp_path: Path) -> Iterator[Played]:
    played = Played(tmp_path)
    with played.near, played.far:
        yield played


def test_after_a_loss_no_client_is_read_until_all_who_wait_have_a_server(played: Played) -> None:
    played.interrupt()
    played.pause(0.0)
    played.looks = [[LOGGING_IN, LOGGING_IN], [SERVED, LOGGING_IN], [SERVED, NOBODY], None]
    played.resume()
    assert played.done == [signal.SIGUSR1, RESUME_SUSPEND, signal.SIGUSR2]
    assert played.looks == [None]


def test_a_planned_hold_suspends_nobody_though_a_loss_came_before(played: Played) -> None:
    played.interrupt()
    played.resume()
    played.done.clear()
    played.pause(0.1)
    played.resume()
    assert played.done == [PAUSE, "RESUME"]


def test_a_login_that_never_ends_is_not_awaited_for_ever(
    played: Played, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pgbouncer_process, "FIRST_LOGINS_S", 0.02)
    played.interrupt()
    played.looks = [[LOGGING_IN]]
    played.resume()
    assert played.state == "active"


def test_a_console_that_breaks_leaves_nobody_suspended(played: Played) -> None:
    played.interrupt()
    played.looks = [None]
    with pytest.raises(Silence):
        played.resume()
    assert played.state == "active"


def test_a_suspension_that_is_left_over_is_ended_like_a_pause(played: Played) -> None:
    played.state = "suspended"
    assert played.is_paused
    played.resume()
    assert played.done == ["RESUME"]


def test_one_that_has_never_answered_gets_no_signal(played: Played) -> None:
    played._has_answered = False
    played.interrupt()
    played.pause(0.0)
    assert played.done == [PAUSE]


def test_the_console_timeout_doubles_with_each_miss(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    console, granted = Pgbouncer(SETTINGS, Pooled(6432, 50, 5), tmp_path, lambda: None), []

    def connect(deadline: float) -> None:
        granted.append(deadline)
        raise Silence("no answer in time")

    monkeypatch.setattr(pgbouncer_process.time, "monotonic", lambda: 0.0)
    monkeypatch.setattr(console, "_connect", connect)
    for _ in range(5):
        with pytest.raises(Silence):
            console.ask("SHOW STATE")
    assert granted == [1, 2, 4, 8, 8]
