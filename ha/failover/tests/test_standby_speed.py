"""A switchover measures the standbys first, and avoids a slow one."""

from __future__ import annotations

import socket
from dataclasses import replace
from types import SimpleNamespace

import pytest

from ha.base.settings import Member
from ha.failover import standby_speed
from ha.failover.standby_speed import SlowStandbys, find_slow_standbys, slow_flushers
from ha.postgres.limits.disk_space import MB
from ha.postgres.monitoring.status import NodeStatus, Replica


@pytest.mark.parametrize(
    ("lags_s", "slow"),
    [
        pytest.param({"a": 0.002, "b": 0.1}, ["b"], id="one slow disk"),
        pytest.param({"a": 0.0005, "b": 0.01}, [], id="another zone"),
        pytest.param({"a": 0.1, "b": 0.3}, [], id="both are slow"),
        pytest.param({"b": 0.3}, [], id="nothing to compare with"),
        pytest.param({}, [], id="unknown"),
    ],
)
def test_only_a_standby_that_is_much_slower_than_another_flushes_slowly(lags_s, slow):
    assert slow_flushers(lags_s) == slow


@pytest.mark.parametrize(
    ("lag_mb", "limit", "first"),
    [
        pytest.param(1, 100, "postgres-0", id="nothing else differs"),
        pytest.param(5000, 100, "postgres-2", id="the other one has much WAL to replay"),
        pytest.param(0, 200, "postgres-2", id="the other one has higher limits"),
    ],
)
@pytest.mark.parametrize("ordinal", [1, 3])
def test_slow_flushes_decide_only_between_otherwise_equal_standbys(
    world, monkeypatch, ordinal, lag_mb, limit, first
):
    switchover, standbys = world.instance.switchover, {"postgres-0": (lag_mb, limit), "postgres-2": (0, 100)}
    replicas = [Replica(name, "streaming", "quorum", lag * MB) for name, (lag, _) in standbys.items()]
    answers = {name: NodeStatus(name, "standby", limits=(has,)) for name, (_, has) in standbys.items()}
    monkeypatch.setattr(switchover, "_replicas", lambda: replicas)
    monkeypatch.setattr(switchover, "_answers", lambda: answers)
    monkeypatch.setattr(switchover, "_settings", SimpleNamespace(self_member=Member(f"postgres-{ordinal}")))
    assert switchover._candidates(None, SlowStandbys(flushes=["postgres-2"]), [])[0] == first


def test_the_query_of_the_lags_is_valid(postgres):
    assert postgres.query(standby_speed.FLUSH_LAGS) == []


def test_a_login_that_hangs_is_slow_and_a_refused_one_is_not(settings, monkeypatch):
    monkeypatch.setattr(standby_speed, "QUICK_LOGIN_S", 0.5)
    monkeypatch.setattr(standby_speed, "flush_lags", lambda *_: {})
    hosts = {"paused": "127.0.0.1", "refusing": "127.0.0.2"}
    monkeypatch.setattr(type(settings), "member", lambda _, name: Member(hosts[name]))
    with socket.create_server(("127.0.0.1", 0)) as never_accepts:
        there = replace(settings, port=never_accepts.getsockname()[1])
        assert find_slow_standbys(there, None, list(hosts)).logins == ["paused"]
