"""Agents in a healthy cluster exchange little, and still learn of a failure at once."""

from __future__ import annotations

import ctypes
import queue
import socket
import struct
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import replace

import pytest

from ha.base import poll_interval as pace_module
from ha.base.periodic import PeriodicTask, TaskThread
from ha.base.poll_interval import Pace
from ha.base.settings import Secrets
from ha.failover import peers as peers_module
from ha.failover import status_feed
from ha.failover.peers import Peers
from ha.failover.status_feed import StatusFeed
from ha.net.http import Answer, Poller, Route
from ha.postgres.monitoring.status import NodeStatus, is_steady
from ha.quorum.record import Epoch
from ha.tests.local_http import serve_tls
from ha.tests.stand_ins import BOUND, FIVE

pytestmark = pytest.mark.usefixtures("trusted_agents")
STANDBY = NodeStatus("postgres-0", "standby", streaming=True, vote_record=BOUND, following=FIVE)
PRIMARY = NodeStatus(
    "postgres-0", "primary", vote_record=BOUND, primary_in_epoch=FIVE, confirming=1, started_with=3
)
LONG_S = 60.0
SO_ATTACH_FILTER, SO_DETACH_FILTER, BPF_RET = 26, 27, 6


@pytest.mark.parametrize(
    ("status", "steady"),
    [
        (STANDBY, True),
        (PRIMARY, True),
        (replace(STANDBY, streaming=False), False),
        (replace(STANDBY, damage="no files"), False),
        (replace(STANDBY, vote_record=replace(BOUND, promise=Epoch(6), holds=frozenset({Epoch(6)}))), False),
        (replace(PRIMARY, confirming=0, advancing=2), False),
        (replace(PRIMARY, handing_over=True), False),
        (replace(PRIMARY, role="stopped", primary_in_epoch=None), False),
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
    monkeypatch.setattr(peers_module, "SILENT_LINK_S", LONG_S)
    for module in (pace_module, peers_module):
        monkeypatch.setattr(module, "CALM_PERIOD_S", LONG_S)


@pytest.fixture
def threads() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor() as pool:
        yield pool


class Linked:
    """An agent's server, and another agent's thread that has a link to it."""

    def __init__(self, settings):
        self.status, self.read_token, self.pace = PRIMARY, "r", calm()
        self.heard, self.news, self.votes = queue.Queue(), queue.Queue(), queue.Queue()
        self.feed = StatusFeed(lambda: self.status)
        status = Route(
            "GET",
            "/status",
            lambda _: Answer(200, self.status.to_json()),
            lambda given: given == f"Bearer {self.read_token}",
            subscribed=self.feed.subscribed,
        )
        vote = Route("POST", "/vote", lambda body: Answer(200, [body, self.votes.get(timeout=LONG_S)]), "p")
        self.server = serve_tls(0, [status, vote], "127.0.0.1")
        self.settings = replace(
            settings, agent_port=self.server.server_port, secrets=Secrets(read_token="r", peer_token="p")
        )
        self.peer = settings.peers[0]
        self.peers = Peers(
            self.settings,
            lambda _, answer, at: self.heard.put(answer),
            lambda: self.news.put(None),
            self.pace,
        )
        self.peers._sessions[self.peer.name] = Poller(self.settings, "127.0.0.1", LONG_S)
        self.peers._post = lambda *_: "on a new connection"

    def next_status(self):
        return self.heard.get(timeout=LONG_S / 2)

    def vote(self):
        return self.peers.post(self.peer, "vote", 7, 0.0)

    def break_links(self):
        for link in tuple(self.feed._links):
            with suppress(OSError):
                link._connection.shutdown(socket.SHUT_RDWR)


@pytest.fixture
def linked(settings, threads):
    both = Linked(settings)
    with both.server:
        both.polled = threads.submit(both.peers.poll, both.peer)
        assert [both.next_status(), both.next_status()] == [PRIMARY, PRIMARY]
        yield both
        both.votes.put(None)
        both.break_links()
        both.server.shutdown()


@pytest.mark.skipif(not hasattr(socket, "TCP_INFO"), reason="the agents run on Linux")
def test_a_peer_is_unreached_only_while_the_statuses_to_it_are_lost(linked, monkeypatch):
    monkeypatch.setattr(status_feed, "FRESH_S", 0.3)
    time.sleep(0.3)
    assert linked.feed.unreached() == set(), "an idle link is not a broken one"
    receiver = linked.peers._requesters[linked.peer.name]._link._connection
    drop_all = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RET, 0, 0, 0))
    receiver.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(drop_all)))
    linked.feed.publish(always=True)
    deadline = time.monotonic() + LONG_S / 2
    while not (unreached := linked.feed.unreached()) and time.monotonic() < deadline:
        time.sleep(0.02)
    receiver.setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)
    assert linked.peers.names_at(unreached) == {linked.peer.name}
    linked.next_status()
    while linked.feed.unreached() and time.monotonic() < deadline:
        time.sleep(0.02)
    assert linked.feed.unreached() == set()


def test_only_a_change_is_sent_between_heartbeats_and_wakes_the_peer(linked):
    linked.news.get_nowait()
    for lsn, always in ((1, False), (2, True), (3, True)):
        linked.status = replace(PRIMARY, lsn=lsn)
        linked.feed.publish(always=always)
    assert [linked.next_status().lsn, linked.next_status().lsn] == [2, 3]
    assert (linked.news.empty(), linked.pace.is_calm) == (True, True)
    linked.status = replace(PRIMARY, role="stopped", primary_in_epoch=None)
    linked.feed.publish()
    linked.news.get(timeout=LONG_S / 2)
    assert (linked.peers.all_statuses()["postgres-0"], linked.pace.is_calm) == (linked.status, False)


def test_a_slow_vote_delays_neither_heartbeats_nor_other_requests(linked):
    slow = linked.vote()
    linked.feed.publish(always=True)
    assert linked.next_status() == PRIMARY
    assert linked.vote().result(LONG_S / 2) == "on a new connection"
    for answer in ("first", "second"):
        linked.votes.put(answer)
    assert slow.result(LONG_S / 2) == [7, "first"]
    assert linked.vote().result(LONG_S / 2) == [7, "second"]


def test_a_broken_link_ends_its_request_and_is_no_evidence_of_a_failure(linked):
    request = linked.vote()
    linked.break_links()
    assert request.result(LONG_S / 2) is None
    linked.polled.result(LONG_S / 2)
    assert linked.heard.empty()


def test_the_server_closes_a_link_under_the_lock_that_senders_hold(linked):
    (link,), closed = linked.feed._links, threading.Event()
    close = link.close
    link.close = lambda: close() or closed.set()
    linked.break_links()
    assert closed.wait(LONG_S / 2)


def test_a_silent_link_is_reported_and_replaced(linked, monkeypatch):
    for name, seconds in {"CALM_PERIOD_S": 0.0, "TIMEOUT_S": 0.01}.items():
        monkeypatch.setattr(peers_module, name, seconds)
    linked.feed.publish(always=True)
    assert None in (linked.next_status(), linked.next_status())
    monkeypatch.setattr(peers_module, "SILENT_LINK_S", 0.0)
    linked.polled.result(LONG_S / 2)


def test_a_link_needs_the_peer_token_for_requests_and_ends_with_its_own_token(linked):
    linked.settings.secrets.peer_token = "r"
    assert linked.vote().result(LONG_S / 2) is None
    linked.read_token = "rotated"
    linked.vote()
    linked.polled.result(LONG_S / 2)
    with pytest.raises(ValueError, match="status 401"):
        Poller(linked.settings, "127.0.0.1", LONG_S).subscribe("status")


@pytest.mark.parametrize("line", [b"[]\n", b"{\n", b"x" * (1 << 21)], ids=["no request", "no JSON", "no end"])
def test_a_malformed_message_ends_only_its_own_link(linked, line):
    _, link = Poller(linked.settings, "127.0.0.1", LONG_S).subscribe("status")
    with closing(link):
        assert link.receive(LONG_S / 2)
        link._connection.settimeout(LONG_S / 2)
        with suppress(ConnectionError):
            link._connection.sendall(line)
        with pytest.raises(ConnectionError):
            link.receive(LONG_S / 2)
    assert not linked.polled.done()


def test_a_periodic_task_slows_down_while_the_cluster_is_healthy_and_wakes_at_an_event() -> None:
    pace = calm()
    task = PeriodicTask("test", 0.25, lambda: None, pace=pace, calm_s=5.0)
    woken = TaskThread(task)._woken
    assert (task.once(), woken.is_set()) == (5.0, False)
    pace.alert()
    assert (task.once(), woken.is_set()) == (0.25, True)
