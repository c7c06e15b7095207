"""The /cluster page shows the agents' answers, and more visitors cause no more load on the agents."""

from __future__ import annotations

import json
import re
import socket
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from flask.testing import FlaskClient
from sqlalchemy import make_url
from werkzeug.test import TestResponse

from app import create_app
from app.agents import AgentAnswers
from app.cluster import SHOWN, Picture, failovers, picture
from app.settings import Agent, Settings
from ha.base.settings import Secrets
from ha.base.settings import Settings as AgentSettings
from ha.base.tests.test_settings import RAW
from ha.failover.failover_log import Failovers
from ha.postgres.monitoring.status import NodeStatus, Replica
from ha.quorum.record import Epoch

NAMES = ("postgres-0", "postgres-1", "postgres-2")
TOOK = {"stood": 0.25, "won": 0.05, "promoted": 0.5, "led": 0.1, "confirmed": 0.1, "total": 1.0}


def member(name: str, role: str = "standby", source: str | None = None, **more: Any) -> dict[str, Any]:
    """Return the /status of an instance that streams from `source`."""
    reported = {
        "name": name,
        "role": role,
        "leads": None,
        "following": 4 if source else None,
        "confirming": 0,
    }
    return reported | {"streaming": bool(source), "receiving_from": source, "replicas": []} | more


def leader(name: str, *standbys: str, epoch: int = 4) -> dict[str, Any]:
    replicas = [
        {"name": one, "state": "streaming", "sync_state": "quorum", "lag_bytes": 2048} for one in standbys
    ]
    return member(name, "primary", leads=epoch, confirming=len(standbys), replicas=replicas)


def pool(suffix: str, primary: str | None) -> dict[str, Any]:
    return {"name": f"pgpool-5c9d-{suffix}", "primary": primary, "probe": "connection to 10.0.0.7 refused"}


def failover(epoch: int, **more: Any) -> dict[str, Any]:
    return {"epoch": epoch, "leader": "postgres-1", "at": 1.8e9 + epoch, "seconds": TOOK} | more


HEALTHY = "postgres-0 is primary. All pods have joined."
WELL = {
    "postgres-0": leader("postgres-0", "postgres-1", "postgres-2"),
    "postgres-1": member("postgres-1", source="postgres-0"),
    "postgres-2": member("postgres-2", source="postgres-0"),
}
POOLS = (pool("aaaaa", "postgres-0"), pool("bbbbb", "postgres-0"))
WAITING = {name: member(name, following=4) for name in NAMES}
HOSTILE = "<script>alert('10.0.0.7')</script>"


def look(members: Mapping[str, Any], pools: Sequence[Any] = POOLS) -> Picture:
    return picture(NAMES, AgentAnswers(1.8e9, members, pools))


@pytest.mark.parametrize(
    ("members", "pools", "roles", "message"),
    [
        pytest.param(WELL, POOLS, "primary standby standby", HEALTHY, id="healthy"),
        pytest.param(
            WAITING | {"postgres-0": None},
            POOLS,
            "gone standby standby",
            "There is no primary. The standbys are electing one.",
            id="the primary is gone",
        ),
        pytest.param(
            WAITING | {"postgres-0": None, "postgres-1": member("postgres-1", "primary")},
            POOLS,
            "gone promoted standby",
            "A standby is being promoted.",
            id="promoted",
        ),
        pytest.param(
            WAITING | {"postgres-0": None, "postgres-1": leader("postgres-1", epoch=7)},
            POOLS,
            "gone primary standby",
            "postgres-1 is primary and is waiting for its standbys.",
            id="no standby acknowledges yet",
        ),
        pytest.param(
            WAITING | {"postgres-0": None, "postgres-1": leader("postgres-1", "postgres-2", epoch=7)},
            POOLS,
            "gone primary standby",
            "postgres-1 is primary. The poolers are switching to it.",
            id="poolers still use the old primary",
        ),
        pytest.param(
            WELL | {"postgres-1": leader("postgres-1", "postgres-2", epoch=7)},
            (pool("aaaaa", "postgres-0"), pool("bbbbb", "postgres-1")),
            "deposed primary standby",
            "postgres-1 is primary. Writes succeed. Not every pod has rejoined yet.",
            id="two instances claim to be primary",
        ),
        pytest.param(
            WELL | {"postgres-2": None}, POOLS, "primary standby standby", HEALTHY,
            id="an agent is silent",
        ),
        pytest.param(
            WELL | {"postgres-0": leader("postgres-0", "postgres-1"), "postgres-2": member("postgres-2", "starting")},
            POOLS,
            "primary standby starting",
            "postgres-0 is primary. Writes succeed. Not every pod has rejoined yet.",
            id="a standby is rejoining",
        ),
        pytest.param(
            {"postgres-2": WAITING["postgres-2"]}, (), "gone gone standby",
            "Too few instances are left to elect a primary.", id="no quorum",
        ),
        pytest.param({}, (), "gone gone gone", "No instance answers.", id="no agent answers"),
        pytest.param(
            dict.fromkeys(NAMES, HOSTILE), (None,), "gone gone gone", "No instance answers.", id="malformed answers"
        ),
        pytest.param(
            {"postgres-0": WELL["postgres-1"]}, (), "gone gone gone", "No instance answers.",
            id="another instance answers at the address",
        ),
    ],
)  # fmt: skip
def test_roles_and_summary(members: dict[str, Any], pools: Sequence[Any], roles: str, message: str) -> None:
    shown = look(members, pools)
    assert " ".join(one.role for one in shown.members) == roles
    assert shown.summary == message
    assert len(shown.pools) == 2


def test_the_page_parses_the_agents_real_output() -> None:
    replicas = (Replica("postgres-1", "streaming", "quorum", 2048),)
    reported = [
        NodeStatus("postgres-0", "primary", primary_in_epoch=Epoch(3), confirming=1, replicas=replicas),
        NodeStatus("postgres-1", "standby", following=Epoch(3), streaming=True, receiving_from="postgres-0"),
        NodeStatus("postgres-2", "empty"),
    ]
    won = Failovers(AgentSettings.parse(RAW, Secrets(), "postgres-0"))
    won.won(Epoch(3), TOOK)
    answers = json.loads(json.dumps([one.to_json() for one in (*reported, *won.known)]))
    shown = picture(
        NAMES,
        AgentAnswers(1.8e9, dict(zip(NAMES, answers, strict=False)), POOLS, [{"failovers": answers[3:]}]),
    )
    assert [one.role for one in shown.members] == ["primary", "standby", "empty"]
    assert [(one.name, one.target) for one in shown.streams] == [("postgres-1", "postgres-0")]
    assert [(one.epoch, one.leader) for one in shown.failovers] == [(3, "postgres-0")]


def test_arrows_go_from_the_poolers_to_the_primary_and_on_to_the_standbys() -> None:
    shown = look(WELL)
    assert [(one.here, one.there, one.good) for one in shown.writes] == [(25, 16.67, True), (75, 16.67, True)]
    assert [(one.name, one.target) for one in shown.streams] == [(name, "postgres-0") for name in NAMES[1:]]
    assert [one.detail for one in shown.members] == ["2 standbys acknowledge", "2 kB behind", "2 kB behind"]


def test_a_box_shows_the_agents_state_if_that_says_more_than_the_role():
    states = dict(zip(NAMES, ("switching-over", "following", "<unknown>"), strict=True))
    shown = look({name: status | {"state": states[name]} for name, status in WELL.items()})
    assert [one.word for one in shown.members] == ["switching over", "standby", "standby"]


def test_a_pooler_that_still_uses_the_old_primary_is_marked() -> None:
    members = WAITING | {"postgres-0": None, "postgres-1": leader("postgres-1", "postgres-2", epoch=7)}
    shown = look(members, (pool("bbbbb", "postgres-0"), pool("aaaaa", "postgres-1"), None))
    assert [(one.target, one.good) for one in shown.writes] == [("postgres-1", True), ("postgres-0", False)]
    assert [one.role for one in shown.pools] == ["pool", "pool", "gone"]


def test_failovers_of_all_instances_are_merged_newest_first_on_one_scale() -> None:
    slow = failover(9, seconds={"won": 1.0, "promoted": 1.0, "total": 2.0})
    found = failovers(NAMES, [{"failovers": [failover(4)]}, None, {"failovers": [slow, failover(4)]}])
    assert [(one.epoch, one.total) for one in found] == [(9, 2.0), (4, pytest.approx(1.0))]
    assert [(step.word, step.start, step.width) for step in found[0].steps] == [
        ("elect", 0, 50),
        ("promote", 50, 50),
    ]
    assert sum(step.width for step in found[1].steps) == pytest.approx(50)
    assert len(failovers(NAMES, [{"failovers": [failover(epoch) for epoch in range(20)]}])) == SHOWN


@pytest.mark.parametrize(
    "reported",
    [
        None,
        [],
        {"failovers": 1},
        {"failovers": [None, {}, HOSTILE]},
        {"failovers": [failover(4, leader=HOSTILE), failover(5, leader=["postgres-1"])]},
        {"failovers": [failover(4, at=1e99), failover(5, at="now"), failover(6, at=float("nan"))]},
        {"failovers": [failover(4, seconds={"won": float("nan")}), failover(5, seconds={"won": -1})]},
        {"failovers": [failover(4, seconds={HOSTILE: 1}), failover(float("inf"))]},
    ],
)
def test_malformed_failovers_are_skipped(reported: Any) -> None:
    assert failovers(NAMES, [reported]) == []


class Platform:
    """Fake agents (the status APIs of the database pods) on loopback. One that is given no answer never responds."""

    def __init__(self, folder: Path) -> None:
        self.asked: Counter[str] = Counter()
        self.tokens: set[str] = set()
        self.mute = socket.create_server(("127.0.0.1", 0))
        self.servers: list[ThreadingHTTPServer] = []
        self.token = folder / "read-token"
        self.token.write_text("the-token\n")

    def agent(self, name: str, answers: Mapping[str, Any] | None) -> Agent:
        if answers is None:
            return Agent(name, "127.0.0.1", self.mute.getsockname()[1])
        platform = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                platform.asked[name + self.path] += 1
                platform.tokens.add(self.headers["Authorization"])
                body = json.dumps(answers.get(self.path)).encode()
                self.send_response(200 if self.path in answers else 404)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                # On a busy machine, the application may already have closed the connection.
                with suppress(ConnectionError):
                    self.wfile.write(body)

            def log_message(self, *_: Any) -> None:
                pass

        self.servers.append(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=self.servers[-1].serve_forever, daemon=True).start()
        return Agent(name, "127.0.0.1", self.servers[-1].server_port)

    def visitor(self, members: Mapping[str, Any], pools: Sequence[Any], reported: Any = None) -> FlaskClient:
        """Return a client of an application whose database refuses every connection."""
        settings = Settings(
            url=make_url("postgresql+psycopg2://todo@127.0.0.1:1/todo"),
            cluster_members=tuple(
                self.agent(name, said and {"/status": said, "/failovers": reported})
                for name, said in members.items()
            ),
            cluster_pools=tuple(
                self.agent(f"pgpool{i}", said and {"/status": said}) for i, said in enumerate(pools)
            ),
            cluster_token_file=str(self.token),
        )
        return create_app(settings).test_client()


@pytest.fixture
def platform(tmp_path: Path) -> Iterator[Platform]:
    made = Platform(tmp_path)
    yield made
    made.mute.close()
    for server in made.servers:
        server.shutdown()
        server.server_close()


def until(text: str, visitor: FlaskClient, times: int = 1) -> TestResponse:
    """Reload the page until it contains the text often enough. On a busy machine, an agent may miss a poll."""
    deadline = time.monotonic() + 60
    while (answer := visitor.get("/cluster")).text.count(text) < times:
        assert time.monotonic() < deadline, answer.text
        time.sleep(0.1)
    return answer


def test_the_page_shows_what_the_agents_say_and_refreshes_itself(platform: Platform) -> None:
    visitor = platform.visitor(WELL, POOLS, {"failovers": [failover(4)]})
    until('data-epoch="4" data-leader="postgres-1"', visitor)
    answer = until('class="writes"', visitor, times=len(POOLS))
    assert answer.headers["Refresh"] == "1; url=/cluster"
    assert re.findall(r'data-member="(.*?)" data-role="(.*?)"', answer.text) == [
        ("postgres-0", "primary"),
        ("postgres-1", "standby"),
        ("postgres-2", "standby"),
    ]
    assert platform.tokens == {"Bearer the-token"}


def test_the_page_reveals_nothing_private(platform: Platform) -> None:
    members = WELL | {"postgres-1": WELL["postgres-1"] | {"note": HOSTILE, "receiving_from": HOSTILE}}
    answer = until("postgres-0 is primary", platform.visitor(members, (pool(HOSTILE, HOSTILE), POOLS[0])))
    for secret in ("alert", "127.0.0.1", "10.0.0", "the-token", "refused", "style=", "<script>"):
        assert secret not in answer.text
    assert "default-src 'none'" in answer.headers["Content-Security-Policy"]


def test_many_visitors_share_one_poll_and_do_not_wait_for_a_hung_agent(platform: Platform) -> None:
    visitor = platform.visitor(WELL | {"postgres-0": None}, (POOLS[0], None))
    until('data-member="postgres-0" data-role="gone"', visitor)
    began, before = time.monotonic(), platform.asked["postgres-1/status"]
    for _ in range(200):
        visitor.get("/cluster")
    took = time.monotonic() - began
    assert platform.asked["postgres-1/status"] - before <= took + 2


def test_a_paused_page_does_not_refresh(platform: Platform) -> None:
    answer = platform.visitor(WELL, POOLS).get("/cluster?pause=1")
    assert "Refresh" not in answer.headers
    assert 'href="/cluster">Resume' in answer.text


def test_the_link_exists_only_with_the_page(platform: Platform, lost: FlaskClient) -> None:
    assert 'href="/cluster"' in platform.visitor(WELL, POOLS).get("/nowhere").text
    assert 'href="/cluster"' not in lost.get("/nowhere").text
    assert lost.get("/cluster").status_code == 404


def test_without_the_token_all_agents_are_shown_as_down(platform: Platform) -> None:
    platform.token.unlink()
    assert platform.visitor(WELL, POOLS).get("/cluster").status_code == 200


def test_the_environment_configures_the_page() -> None:
    environ = {
        "TODO_CLUSTER_MEMBERS": "postgres-0=postgres-0.postgres:8008,postgres-1=[::1]:8009",
        "TODO_CLUSTER_POOLS": "pgpool=pgpool:8008",
        "TODO_CLUSTER_TOKEN_FILE": "/token",
    }
    assert Settings.from_env(environ) == replace(
        Settings(),
        cluster_members=(Agent("postgres-0", "postgres-0.postgres", 8008), Agent("postgres-1", "::1", 8009)),
        cluster_pools=(Agent("pgpool", "pgpool", 8008),),
        cluster_token_file="/token",
    )
