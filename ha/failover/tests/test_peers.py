from __future__ import annotations

import json
import socket
import threading
import time
from contextlib import closing
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from ha.base.settings import Member, Secrets, Settings
from ha.base.tests.test_settings import RAW
from ha.failover.election_timing import PrimaryState, Sight
from ha.failover.peers import PERIOD_S, Peers, Watcher
from ha.failover.tests.test_rejoin import SETTINGS
from ha.net.hosts_file import ABSENT
from ha.net.http import Poller
from ha.postgres.status import LONGEST_LOOK_S, Gone, NodeStatus
from ha.quorum.record import Epoch


def heard(host: str, port: int) -> object:
    """What a question to a member's agent at this address comes to. Without the threads that ask for ever."""
    settings = Settings.parse({**RAW, "agent_port": port}, Secrets(read_token="t"), me="postgres-1")
    with closing(Poller(settings, host, 1)) as session:
        return Peers(settings)._look(session, replace(settings.peers[0], host=host))


@pytest.mark.parametrize(
    "host", [pytest.param("127.0.0.1", id="nobody listens"), pytest.param(ABSENT, id="there is no such pod")]
)
def test_a_member_whose_agent_is_not_there_is_gone(host: str) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        assert isinstance(heard(host, taken.getsockname()[1]), Gone)


def test_one_that_accepts_and_says_nothing_is_silent() -> None:
    with socket.create_server(("127.0.0.1", 0)) as mute:
        assert heard("127.0.0.1", mute.getsockname()[1]) is None


def test_whoever_has_a_members_address_by_now_is_left() -> None:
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
        threading.Thread(target=server.serve_forever, daemon=True).start()
        settings = Settings.parse(
            {**RAW, "agent_port": server.server_port}, Secrets(read_token="t"), me="postgres-1"
        )
        member = replace(settings.peers[0], host="127.0.0.1")
        session = Poller(settings, member.host, 1)
        assert [Peers(settings)._look(session, member) for _ in range(2)] == [None, None]
        server.shutdown()
    assert len(callers) == 2


def test_a_member_that_says_nothing_now_is_no_answer() -> None:
    with socket.create_server(("127.0.0.1", 0)) as mute:
        port = mute.getsockname()[1]
        settings = Settings.parse({**RAW, "agent_port": port}, Secrets(read_token="t"), me="postgres-1")
        began = time.monotonic()
        assert Peers(settings).now(replace(settings.peers[0], host="127.0.0.1"), 0.1) is None
        assert time.monotonic() - began < 1


def test_who_was_hurried_is_news_once(monkeypatch: pytest.MonkeyPatch) -> None:
    news: list[str] = []
    settings = Settings.parse(RAW, Secrets(read_token="t"), me="postgres-1")
    peers = Peers(settings, news=lambda: news.append("news"))
    monkeypatch.setattr(peers, "_look", lambda session, member, hold_s: None)
    one, other = settings.peers
    assert 0 < peers.look(one) <= PERIOD_S
    assert not news
    peers.hurry()
    assert all(asked.is_set() for asked in peers.hurried.values())
    peers.look(one)
    peers.look(one)
    assert news == ["news"]
    peers.look(other)
    assert news == ["news", "news"]


EPOCH = Epoch(5)
PRIMARY = SETTINGS.member("postgres-2")
WELL = NodeStatus("postgres-2", "primary", leads=EPOCH, confirming=1)


def watcher(noticed: list[str]) -> Watcher:
    def whom() -> tuple[Member, Epoch]:
        return PRIMARY, EPOCH

    return Watcher(1, whom, lambda: True, lambda: noticed.append("noticed"))


@pytest.mark.parametrize(
    ("answer", "assured"),
    [
        pytest.param(None, EPOCH, id="one lost answer is no silence"),
        pytest.param(Gone(), None, id="nobody listens: its PostgreSQL has ended with its agent"),
        pytest.param(NodeStatus("postgres-2", "stopped"), None, id="it says so itself"),
    ],
)
def test_an_assurance_ends_at_once_only_by_a_sign(answer: NodeStatus | Gone | None, assured: Epoch) -> None:
    noticed: list[str] = []
    eye = watcher(noticed)
    eye.heard(PRIMARY, WELL, time.monotonic())
    assert (eye.assured, noticed) == (EPOCH, [])
    eye.heard(PRIMARY, answer, time.monotonic())
    assert (eye.assured, noticed) == (assured, ["noticed"])


def test_seconds_in_which_it_did_not_look_are_no_silence_of_the_primary(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    eye = watcher([])
    eye.heard(PRIMARY, WELL, now)
    seen = []
    for now in (101.25, 102.5, 130.0):
        eye.heard(PRIMARY, None, now - 1)
        seen.append(eye.sight)
    assert seen == [
        Sight(PrimaryState.SILENT, 1.25),
        Sight(PrimaryState.SILENT, 2.5),
        Sight(PrimaryState.SILENT, 2.5 + LONGEST_LOOK_S),
    ]


def test_a_held_poll_does_not_count_as_time_since_the_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    eye = watcher([])
    eye.heard(PRIMARY, WELL, now)
    now = 101.0
    eye.heard(PRIMARY, NodeStatus("postgres-2", "stopped"), now)
    assert eye.sight == Sight(PrimaryState.DOWN, PERIOD_S)


def test_what_was_said_before_a_restore_is_no_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    """Else a member would clone from the primary that has just left its data, and keep its record."""
    peers = Peers(Settings.parse(RAW, Secrets(read_token="t"), me="postgres-1"))
    name = peers._settings.peers[0].name
    answer = NodeStatus(name=name, role="primary")
    peers._latest[name] = (answer, time.monotonic())
    assert peers.ask()[name] == answer
    peers.forget()
    assert peers.ask()[name] is None
    peers._latest[name] = (answer, time.monotonic())
    assert peers.ask()[name] == answer


def test_one_connection_serves_until_the_agent_ends_and_the_next_look_finds_it_gone() -> None:
    body = json.dumps(WELL.to_json()).encode()

    def answer_twice(listener: socket.socket) -> None:
        with listener, listener.accept()[0] as connection:
            for _ in range(2):
                connection.recv(4096)
                connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    listener = socket.create_server(("127.0.0.1", 0))
    settings = replace(SETTINGS, agent_port=listener.getsockname()[1])
    agent = threading.Thread(target=answer_twice, args=(listener,), daemon=True)
    agent.start()
    peers, session = Peers(settings), Poller(settings, "127.0.0.1", 5)
    assert [peers._look(session, PRIMARY) for _ in range(2)] == [WELL, WELL]
    agent.join(5)
    assert peers._look(session, PRIMARY) == Gone()
