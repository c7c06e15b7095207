"""How a primary has the pools hold: short attempts, none beside a long transaction, and an end to all of it."""

from __future__ import annotations

import time
from collections.abc import Collection
from dataclasses import replace
from typing import Any, cast

import pytest

from ha.base.settings import Pooled, Settings
from ha.failover import pause_pgbouncer
from ha.failover.pause_pgbouncer import LONGEST_S, PATIENCE_S, POOLS, PoolHold


class Pools(PoolHold):
    """The pool `a` has a transaction that began at second 0 and ends at `ends_at`; `dead` never answers."""

    def __init__(self, settings: Settings, monkeypatch: pytest.MonkeyPatch, ends_at: float) -> None:
        super().__init__(replace(settings, pooled=Pooled(6432, 50, 5)), cast(Any, None), lambda: self.leads)
        self.now, self.ends_at, self.leads = 0.0, ends_at, True
        self.wishes: list[float | None] = []
        monkeypatch.setattr(time, "monotonic", lambda: self.now)
        monkeypatch.setattr(time, "sleep", lambda seconds: setattr(self, "now", self.now + seconds))
        monkeypatch.setattr(pause_pgbouncer, "pool_addresses", lambda *_: ["dead"])

    def _query(self, sql: str, *parameters: Any) -> list[tuple[Any, ...]]:
        return [("a",)] if sql == POOLS else [(self.now,)]

    def _ask(self, method: str, path: str, pools: Collection[str], timeout_s: float) -> dict[str, Any]:
        if path == "pooled":
            return {"a": {"busy": [7] if self.now < self.ends_at else []}}
        self.wishes.append(self.within_s)
        if self.within_s:
            assert list(pools) == ["a"], "clients would wait for a pool that is known to be silent"
            self.now = max(self.now, min(self.ends_at, self.now + self.within_s))
        return {"a": {"drained": self.now >= self.ends_at}}


@pytest.mark.parametrize(
    ("ends_at", "hurry", "wishes", "stops_by"),
    [
        (0.0, False, [0.5], 0.0),
        (0.4, False, [0.5], 0.4),
        (1.5, False, [0.5, None, 1.0], 1.5),
        (5.0, False, [0.5, None, 1.0, None, 2.0], 5.3),
        (60.0, False, [0.5, None, 1.0, None, 2.0], PATIENCE_S + LONGEST_S + 0.3),
        (60.0, True, [0.5], 0.5),
    ],
)
def test_attempts(
    settings: Settings,
    monkeypatch: pytest.MonkeyPatch,
    ends_at: float,
    hurry: bool,
    wishes: list[float | None],
    stops_by: float,
) -> None:
    pools = Pools(settings, monkeypatch, ends_at)
    with pools.held(hurry=hurry):
        assert min(ends_at, 0.5 if hurry else PATIENCE_S) <= pools.now <= stops_by
        pools.leads = False
    assert (pools.wishes, pools.within_s) == (wishes, None)


def test_a_primary_that_stays_releases_the_pools(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    pools = Pools(settings, monkeypatch, 0.0)
    with pytest.raises(OSError, match="full"), pools.held():
        raise OSError("full")
    assert pools.wishes == [0.5, None]


def test_who_is_deposed_meanwhile_asks_nobody(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    pools = Pools(settings, monkeypatch, 60.0)
    pools.leads = False
    with pools.held():
        assert (pools.wishes, pools.now) == ([], 0.0)
