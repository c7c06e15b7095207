"""Pausing PgBouncer before a switchover: at most two attempts, in gaps between long transactions."""

from __future__ import annotations

import time
from collections.abc import Collection
from contextlib import closing, suppress
from dataclasses import replace
from typing import Any, cast

import psycopg2
import pytest

from ha.base.settings import Pooled, Settings
from ha.failover import pause_pgbouncer
from ha.failover.pause_pgbouncer import GIVE_UP_S, LAST_S, OLDEST, POOLS, PgBouncerPause


class Pools(PgBouncerPause):
    """Two fake pooler pods. `a` has a transaction from second 0 until `ends_at`; `dead` never responds."""

    def __init__(self, settings: Settings, monkeypatch: pytest.MonkeyPatch, ends_at: float) -> None:
        super().__init__(replace(settings, pooled=Pooled(6432, 50, 5)), cast(Any, None), lambda: self.leads)
        self.now, self.ends_at, self.leads = 0.0, ends_at, True
        self.requested: list[float | None] = []
        monkeypatch.setattr(time, "monotonic", lambda: self.now)
        monkeypatch.setattr(time, "sleep", lambda seconds: setattr(self, "now", self.now + seconds))
        monkeypatch.setattr(pause_pgbouncer, "pool_addresses", lambda *_: ["dead"])

    def _query(self, sql: str, *parameters: Any) -> list[tuple[Any, ...]]:
        return [("a",)] if sql == POOLS else [(self.now,)]

    def _call_all(self, method: str, path: str, pools: Collection[str], timeout_s: float) -> dict[str, Any]:
        if path == "pooled":
            return {"a": {"busy": [7] if self.now < self.ends_at else []}}
        self.requested.append(self.within_s)
        if self.within_s:
            assert list(pools) == ["a"], "clients would wait for a pooler pod that is known to be silent"
            self.now = max(self.now, min(self.ends_at, self.now + self.within_s))
        return {"a": {"drained": self.now >= self.ends_at}}


@pytest.mark.parametrize(
    ("ends_at", "hurry", "requested", "stops_by"),
    [
        (0.0, False, [1.0], 0.0),
        (0.9, False, [1.0], 0.9),
        (1.5, False, [1.0, None, 2.0], 1.8),
        (5.0, False, [1.0, None, 2.0], 5.3),
        (60.0, False, [1.0, None, 2.0], GIVE_UP_S + LAST_S + 0.3),
        (60.0, True, [0.5], 0.5),
    ],
)
def test_the_last_attempt_waits_until_the_transaction_ends_or_time_is_up(
    settings: Settings,
    monkeypatch: pytest.MonkeyPatch,
    ends_at: float,
    hurry: bool,
    requested: list[float | None],
    stops_by: float,
) -> None:
    pools = Pools(settings, monkeypatch, ends_at)
    with pools.paused(hurry=hurry):
        assert min(ends_at, 0.5 if hurry else GIVE_UP_S) <= pools.now <= stops_by
        pools.leads = False
    assert (pools.requested, pools.within_s) == (requested, None)


@pytest.mark.parametrize("age_s", [0.0, 0.5, 1.5, 60.0])
def test_clients_wait_for_at_most_3_s_beside_a_session_that_never_stops(settings, monkeypatch, age_s):
    """A transaction can look young for ever, as an aborted one does whose client keeps sending statements."""
    pools = Pools(settings, monkeypatch, 999.0)
    monkeypatch.setattr(pools, "_query", lambda sql, *_: [("a",)] if sql == POOLS else [(age_s,)])
    with pools.paused():
        assert pools.requested[-1] == LAST_S
        assert sum(filter(None, pools.requested)) <= 3


@pytest.mark.parametrize("hangs_in", [{1}, {2}, {1, 2}])
def test_a_pooler_pod_that_hangs_in_a_pause_does_not_prolong_it(settings, monkeypatch, hangs_in):
    pools, waits_s = Pools(settings, monkeypatch, 999.0), []

    def call_all(method, path, addresses, timeout_s):
        if path == "hold" and pools.within_s:
            waits_s.append(timeout_s if len(waits_s) + 1 in hangs_in else pools.within_s)
            pools.now += waits_s[-1]
        return {"a": {"busy": [], "drained": False}}

    monkeypatch.setattr(pools, "_call_all", call_all)
    with pools.paused():
        assert 3 <= sum(waits_s) <= 3.5


def test_pgbouncer_is_resumed_if_the_primary_stays(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    pools = Pools(settings, monkeypatch, 0.0)
    with pytest.raises(OSError, match="full"), pools.paused():
        raise OSError("full")
    assert pools.requested == [1.0, None]


def test_a_primary_that_was_deposed_meanwhile_requests_no_pause(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    pools = Pools(settings, monkeypatch, 60.0)
    pools.leads = False
    with pools.paused():
        assert (pools.requested, pools.now) == ([], 0.0)


@pytest.mark.parametrize(
    ("statement", "counts"), [("BEGIN", True), ("BEGIN; SELECT 1/0", True), ("SELECT 1", False)]
)
def test_an_aborted_transaction_has_an_age_like_an_open_one(postgres, statement, counts):
    with closing(postgres.connect()) as forgotten:
        with suppress(psycopg2.DataError):
            forgotten.cursor().execute(statement)
        [(age_s,)] = postgres.query(OLDEST, values=([forgotten.info.backend_pid],))
    assert (age_s > 0) is counts
