from __future__ import annotations

import socket
import threading
import time
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from ha.base.settings import Member, Secrets, Settings
from ha.base.tests.test_settings import RAW
from ha.failover.election_timing import PrimaryObservation, PrimaryState
from ha.failover.failure_detector import Watcher
from ha.failover.peers import PERIOD_S, Peers
from ha.failover.tests.test_rejoin import SETTINGS
from ha.net.hosts_file import ABSENT
from ha.net.http import Poller
from ha.postgres.monitoring.status import MAX_POLL_GAP_S, Gone, NodeStatus
from ha.quorum.record import Epoch
from ha.tests.local_http import server_context

pytestmark = pytest.mark.usefixtures("trusted_agents")


def poller(host: str, port: int):
    """Return a function that polls the agent at this address, and returns the result."""
    settings = Settings.parse({**RAW, "agent_port": port}, Secrets(read_token="t"), me="postgres-1")
    results = []
    peers = Peers(settings, lambda member, answer, at: results.append(answer))
    peers._sessions[PRIMARY.name] = Poller(settings, host, 1)

    def poll():
        assert 0 < peers.poll(PRIMARY) <= PERIOD_S
        return results.pop()

    return poll


def heard(host: str, port: int) -> object:
    return poller(host, port)()


@pytest.mark.parametrize(
    "host",
    [pytest.param("127.0.0.1", id="the port is closed"), pytest.param(ABSENT, id="there is no such pod")],
)
def test_an_agent_that_refuses_connections_is_gone(host: str) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        assert isinstance(heard(host, taken.getsockname()[1]), Gone)


def test_an_agent_that_accepts_but_does_not_respond_is_silent() -> None:
    with socket.create_server(("127.0.0.1", 0)) as mute:
        assert heard("127.0.0.1", mute.getsockname()[1]) is None


def test_the_connection_is_closed_if_another_pod_has_the_address() -> None:
    callers = set()

    class Stranger(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            callers.add(self.client_address)
            self.send_response(200)
            self.send_header("Content-Length", "2")
            self.end_headers()
            self.wfile.write(b"{}")

    with ThreadingHTTPServer(("127.0.0.1", 0), Stranger) as server:
        server.socket = server_context().wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        poll = poller("127.0.0.1", server.server_port)
        assert [poll(), poll()] == [None, None]
        server.shutdown()
    assert len(callers) == 2


def test_an_uncached_status_request_respects_its_timeout() -> None:
    with socket.create_server(("127.0.0.1", 0)) as mute:
        port = mute.getsockname()[1]
        settings = Settings.parse({**RAW, "agent_port": port}, Secrets(read_token="t"), me="postgres-1")
        began = time.monotonic()
        assert Peers(settings).fetch_status(replace(settings.peers[0], host="127.0.0.1"), 0.1) is None
        assert time.monotonic() - began < 1


EPOCH = Epoch(5)
PRIMARY = SETTINGS.member("postgres-2")
HEALTHY = NodeStatus("postgres-2", "primary", primary_in_epoch=EPOCH, confirming=1, started_with=3)


def watcher(noticed: list[str]) -> Watcher:
    def followed_primary() -> tuple[Member, Epoch]:
        return PRIMARY, EPOCH

    return Watcher(followed_primary, lambda: True, lambda: noticed.append("noticed"))


@pytest.mark.parametrize(
    ("answer", "assured"),
    [
        pytest.param(None, EPOCH, id="one missed poll is no evidence"),
        pytest.param(Gone(), None, id="connection refused: PostgreSQL has exited with its agent"),
        pytest.param(NodeStatus("postgres-2", "stopped"), None, id="its agent reports PostgreSQL as stopped"),
    ],
)
def test_only_evidence_of_failure_ends_the_trust_in_a_primary_at_once(
    answer: NodeStatus | Gone | None, assured: Epoch
) -> None:
    noticed: list[str] = []
    tested = watcher(noticed)
    tested.observe(PRIMARY, HEALTHY, time.monotonic())
    assert (tested.progressing_epoch, noticed) == (EPOCH, [])
    tested.observe(PRIMARY, answer, time.monotonic())
    assert (tested.progressing_epoch, noticed) == (assured, ["noticed"])


@pytest.mark.parametrize(
    ("answer", "took_s", "state", "counted"),
    [
        (None, 1, PrimaryState.SILENT, {101.25: 1.25, 102.5: 2.5, 130.0: 2.5 + MAX_POLL_GAP_S}),
        (NodeStatus("postgres-2", "stopped"), 0, PrimaryState.DOWN, {101.0: PERIOD_S}),
    ],
    ids=["this agent was paused", "the pause between heartbeats"],
)
def test_time_without_polls_does_not_count_against_the_primary(monkeypatch, answer, took_s, state, counted):
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    tested = watcher([])
    tested.observe(PRIMARY, HEALTHY, now)
    for now, seconds in counted.items():
        tested.observe(PRIMARY, answer, now - took_s)
        assert tested.observation == PrimaryObservation(state, seconds)


def test_statuses_cached_before_a_restore_are_discarded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise an instance would clone the primary that has just set its data aside, and keep its vote record."""
    peers = Peers(Settings.parse(RAW, Secrets(read_token="t"), me="postgres-1"))
    name = peers._settings.peers[0].name
    answer = NodeStatus(name=name, role="primary")
    peers._latest[name] = (answer, time.monotonic())
    assert peers.voter_statuses()[name] == answer
    peers.forget()
    assert peers.voter_statuses()[name] is None
    peers._latest[name] = (answer, time.monotonic())
    assert peers.voter_statuses()[name] == answer
