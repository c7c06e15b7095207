"""Pausing and resuming PgBouncer, against a fake console and fake signals."""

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
from ha.postgres.sessions.sql import QueryFailed

PAUSE = b"Q\0\0\0\x0aPAUSE\0"
FULL_BUFFER = b"Q\0\0\x0f\xffSHOW STATE".ljust(4095) + b"\0"
RESUME_SUSPEND = 5 * FULL_BUFFER + b"Q\0\0\0\x0bRESUME\0Q\0\0\0\x0cSUSPEND\0"
EMPTY = dict.fromkeys(("cl_waiting", "sv_login", "sv_active", "sv_idle", "sv_used", "sv_tested"), 0)
LOGGING_IN = EMPTY | {"cl_waiting": 3, "sv_login": 1}
SERVED = LOGGING_IN | {"sv_active": 1}


class FakePgbouncer(Pgbouncer):
    """A fake PgBouncer. `pools` holds the successive answers to SHOW POOLS; the last repeats, and None is a timeout."""

    def __init__(self, run: Path) -> None:
        super().__init__(SETTINGS, Pooled(6432, 50, 5), run, lambda: None)
        self._child, self._has_answered = cast(Any, self), True
        self.state = "active"
        self.done: list[object] = []
        self.pools: list[list[dict[str, int]] | None] = [[EMPTY]]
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
            piece = self.far.recv(2**16)
        except BlockingIOError:
            return
        self._enters({PAUSE: "paused", RESUME_SUSPEND: "suspended"}[piece], piece)

    def execute(self, command: str) -> list[dict[str, Any]]:
        self._read()
        if command == "RESUME":
            self._enters("active", command)
        if command != "SHOW POOLS":
            return [{"key": self.state, "value": "yes"}]
        if (rows := self.pools.pop(0) if self.pools[1:] else self.pools[0]) is None:
            raise QueryFailed("no answer in time")
        return rows


@pytest.fixture
def fake(tmp_path: Path) -> Iterator[FakePgbouncer]:
    fake = FakePgbouncer(tmp_path)
    with fake.near, fake.far:
        yield fake


def test_after_a_failure_clients_stay_suspended_until_the_waiting_ones_have_a_server(
    fake: FakePgbouncer,
) -> None:
    fake.interrupt()
    fake.pause(0.0)
    fake.pools = [[LOGGING_IN, LOGGING_IN], [SERVED, LOGGING_IN], [SERVED, EMPTY], None]
    fake.resume()
    assert fake.done == [signal.SIGUSR1, RESUME_SUSPEND, signal.SIGUSR2]
    assert fake.pools == [None]


def test_a_planned_pause_does_not_suspend_even_after_an_earlier_failure(fake: FakePgbouncer) -> None:
    fake.interrupt()
    fake.resume()
    fake.done.clear()
    fake.pause(0.1)
    fake.resume()
    assert fake.done == [PAUSE, "RESUME"]


def test_the_wait_for_a_server_login_has_a_timeout(
    fake: FakePgbouncer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pgbouncer_process, "FIRST_LOGINS_S", 0.02)
    fake.interrupt()
    fake.pools = [[LOGGING_IN]]
    fake.resume()
    assert fake.state == "active"


def test_a_console_failure_does_not_leave_pgbouncer_suspended(fake: FakePgbouncer) -> None:
    fake.interrupt()
    fake.pools = [None]
    with pytest.raises(QueryFailed):
        fake.resume()
    assert fake.state == "active"


def test_a_leftover_suspension_is_resumed_like_a_pause(fake: FakePgbouncer) -> None:
    fake.state = "suspended"
    assert fake.is_paused
    fake.resume()
    assert fake.done == ["RESUME"]


def test_a_pgbouncer_that_has_never_answered_gets_no_signal(fake: FakePgbouncer) -> None:
    fake._has_answered = False
    fake.interrupt()
    fake.pause(0.0)
    assert fake.done == [PAUSE]


def test_the_console_timeout_doubles_with_each_miss(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    console, granted = Pgbouncer(SETTINGS, Pooled(6432, 50, 5), tmp_path, lambda: None), []

    def connect(deadline: float) -> None:
        granted.append(deadline)
        raise QueryFailed("no answer in time")

    monkeypatch.setattr(pgbouncer_process.time, "monotonic", lambda: 0.0)
    monkeypatch.setattr(console, "_connect", connect)
    for _ in range(5):
        with pytest.raises(QueryFailed):
            console.execute("SHOW STATE")
    assert granted == [1, 2, 4, 8, 8]
