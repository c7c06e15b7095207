"""The probe distinguishes a hung pgpool from a slow or full PostgreSQL behind it."""

from __future__ import annotations

import socket
from types import SimpleNamespace

import pytest

from ha.pgpool import probe
from ha.pgpool.probe import Probe, accepts_clients
from ha.pgpool.reconcile import SILENT_S
from ha.pgpool.tests.test_servers import SETTINGS
from ha.postgres.sessions.sql import QueryFailed, SqlSession

SLOW = QueryFailed("no answer in time")


def refusal(text: str) -> QueryFailed:
    return QueryFailed(f"FATAL: {text}", answered=True, ended=True)


class Pgpool:
    """Stands in for pgpool and the clock."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now, self.connections, self.accepts = 0.0, 0, True
        self.error: QueryFailed | None = None
        monkeypatch.setattr(probe, "time", SimpleNamespace(monotonic=lambda: self.now))
        monkeypatch.setattr(probe, "accepts_clients", self._connect)
        monkeypatch.setattr(SqlSession, "ask", self._query)
        self.probe = Probe(SETTINGS)

    def _connect(self, port: int) -> bool:
        self.connections += 1
        return self.accepts

    def _query(self, *_: object, **__: object) -> None:
        if self.error:
            raise self.error

    def run(self, seconds: int) -> None:
        for _ in range(0, seconds, 2):
            self.now += 2
            self.probe.run_once()


@pytest.mark.parametrize(
    ("error", "accepts", "seconds", "ready", "restarted"),
    [
        (SLOW, True, 600, True, False),
        (refusal("sorry, too many clients already"), True, 600, True, False),
        (refusal('permission denied for database "repmgr"'), True, 600, True, False),
        (refusal('password authentication failed for user "monitor"'), True, 600, False, False),
        (SLOW, False, 16, False, True),
        (None, False, 58, True, False),
        (None, False, 76, False, True),
    ],
)
def test_readiness_and_restart(
    monkeypatch: pytest.MonkeyPatch,
    error: QueryFailed | None,
    accepts: bool,
    seconds: int,
    ready: bool,
    restarted: bool,
) -> None:
    pgpool = Pgpool(monkeypatch)
    pgpool.run(2)
    pgpool.error, pgpool.accepts = error, accepts
    pgpool.run(seconds)
    assert (pgpool.probe.ready, pgpool.probe.silent_s >= SILENT_S) == (ready, restarted)


def test_a_new_pod_is_ready_only_after_its_first_query(monkeypatch: pytest.MonkeyPatch) -> None:
    pgpool = Pgpool(monkeypatch)
    pgpool.error = SLOW
    pgpool.run(20)
    assert not pgpool.probe.ready
    pgpool.error = None
    pgpool.run(2)
    assert pgpool.probe.ready


def test_an_idle_probe_connects_every_10_s(monkeypatch: pytest.MonkeyPatch) -> None:
    pgpool = Pgpool(monkeypatch)
    pgpool.run(100)
    assert pgpool.connections == 10


def test_a_connection_that_only_the_kernel_accepts_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(probe, "TIMEOUT_S", 0.02)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert not accepts_clients(listener.getsockname()[1])
