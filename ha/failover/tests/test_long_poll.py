"""Agents in a healthy cluster poll each other rarely, and still learn of a failure at once."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from ha.base import poll_interval as pace_module
from ha.base.periodic import PeriodicTask, TaskThread
from ha.base.poll_interval import Pace
from ha.base.settings import Settings
from ha.failover import peers as peers_module
from ha.failover.peers import Peers
from ha.net.http import Answer, Poller, Route, serve
from ha.postgres.monitoring.status import NodeStatus, is_steady
from ha.quorum.record import Epoch
from ha.tests.stand_ins import BOUND, FIVE

STANDBY = NodeStatus("postgres-0", "standby", streaming=True, memory=BOUND, following=FIVE)
PRIMARY = NodeStatus("postgres-0", "primary", memory=BOUND, leads=FIVE, confirming=1)
LONG_S = 60.0


@pytest.mark.parametrize(
    ("status", "steady"),
    [
        (STANDBY, True),
        (PRIMARY, True),
        (replace(STANDBY, streaming=False), False),
        (replace(STANDBY, damage="no files"), False),
        (replace(STANDBY, memory=replace(BOUND, promise=Epoch(6), holds=frozenset({Epoch(6)}))), False),
        (replace(PRIMARY, confirming=0, advancing=2), False),
        (replace(PRIMARY, handing_over=True), False),
        (replace(PRIMARY, role="stopped", leads=None), False),
    ],
)
def test_only_a_healthy_instance_is_steady(status: NodeStatus, steady: bool) -> None:
    assert is_steady(status) is steady


def calm() -> Pace:
    pace = Pace()
    pace._alert_until = 0.0
    return pace


@pytest.fixture(autouse=True)
def _only_events_end_a_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pace_module, "ALERT_S", LONG_S)
    for module in (pace_module, peers_module):
        monkeypatch.setattr(module, "CALM_PERIOD_S", LONG_S)


@pytest.fixture
def threads() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor() as pool:
        yield pool


def peers_at(settings: Settings, port: int, pace: Pace) -> Peers:
    settings = replace(settings, agent_port=port)
    peers = Peers(settings, pace=pace)
    peers._sessions["postgres-0"] = Poller(settings, "127.0.0.1", LONG_S)
    return peers


def test_a_long_poll_returns_as_soon_as_the_state_changes(
    settings: Settings, threads: ThreadPoolExecutor
) -> None:
    theirs, ours, held, status = calm(), calm(), threading.Event(), [PRIMARY]

    def hold() -> None:
        held.set()
        theirs.hold()

    route = Route("GET", "/status", lambda _: Answer(200, status[0].to_json()), hold=hold)
    with serve(0, [route], "127.0.0.1") as server:
        peers = peers_at(settings, server.server_port, ours)
        assert peers._fetch_status(peers._sessions["postgres-0"], settings.peers[0]) == PRIMARY
        assert not held.is_set()
        polled = threads.submit(peers.poll, settings.peers[0])
        assert held.wait(LONG_S / 2)
        status[0] = replace(PRIMARY, role="stopped", leads=None)
        theirs.alert()
        polled.result(LONG_S / 2)
        peers._sessions["postgres-0"].close()
        server.shutdown()
    assert (peers.all_statuses()["postgres-0"], ours.is_calm) == (status[0], False)


def test_a_connection_that_closes_during_a_poll_is_retried_at_once(
    settings: Settings, threads: ThreadPoolExecutor
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        pace = calm()
        polled = threads.submit(peers_at(settings, listener.getsockname()[1], pace).poll, settings.peers[0])
        with listener.accept()[0] as connection:
            connection.recv(4096)
        assert (polled.result(LONG_S / 2), pace.is_calm) == (0.0, False)


def test_a_periodic_task_slows_down_while_the_cluster_is_healthy_and_wakes_at_an_event() -> None:
    pace = calm()
    task = PeriodicTask("test", 0.25, lambda: None, pace=pace, calm_s=5.0)
    woken = TaskThread(task)._woken
    assert (task.once(), woken.is_set()) == (5.0, False)
    pace.alert()
    assert (task.once(), woken.is_set()) == (0.25, True)
