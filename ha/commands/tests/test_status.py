"""What counts as a healthy cluster, and that everything else is said plainly."""

from __future__ import annotations

import io
import json
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
from rich.console import Console

from ha.base.settings import Member, Secrets, Settings
from ha.base.tests.test_settings import GROUPS
from ha.commands.status import Report, collect, decisions, judge, render, status
from ha.net.http import Answer, Route, serve
from ha.postgres.status import CLOSED

GONE: dict[str, Any] = {"error": "no answer in 2 s"}


def node(number: int, **changed: Any) -> dict[str, Any]:
    """postgres-0 is primary, the others stream from it."""
    primary = number == 0
    return {
        "name": f"postgres-{number}",
        "role": "primary" if primary else "standby",
        "timeline": 3,
        "lsn": "0/3000148",
        "streaming": not primary,
        "receiving_from": None if primary else "postgres-0.postgres.ns.svc.cluster.local",
        "replicas": [
            {"name": f"postgres-{i}", "state": "streaming", "sync_state": "quorum", "lag_bytes": i * 8}
            for i in (1, 2)
        ]
        if primary
        else [],
    } | changed


def pool(name: str = "pgpool-a", down: int | None = None, **changed: Any) -> dict[str, Any]:
    """A pool that agrees with node()."""
    backends = [
        {
            "name": f"postgres-{i}",
            "status": "down" if i == down else "up",
            "role": "standby" if i else "primary",
        }
        for i in range(3)
    ]
    return {"name": name, "primary": "postgres-0", "backends": backends} | changed


NODES = [node(0), node(1), node(2)]


def test_healthy() -> None:
    assert judge(NODES, [pool(), pool("pgpool-b")]) == []


@pytest.mark.parametrize(
    ("nodes", "sentence"),
    [
        ([node(0, role="standby", streaming=True), node(1), node(2)], "no node is primary"),
        ([node(0), node(1, role="primary"), node(2)], "2 nodes are primary: postgres-0, postgres-1"),
        (
            [node(0), node(1), {"name": "postgres-2", **GONE}],
            "node postgres-2 is unreachable: no answer in 2 s",
        ),
        ([node(0), node(1), node(2, role="starting")], "node postgres-2 is starting"),
        (
            [node(0), node(1), node(2, role="stopped", note="its last clone failed: no space")],
            "node postgres-2 is stopped: its last clone failed: no space",
        ),
        (
            [node(0), node(1), node(2, streaming=False)],
            "node postgres-2 is a standby and receives from nobody",
        ),
        (
            [node(0), node(1), node(2, receiving_from="postgres-1")],
            "node postgres-2 receives from postgres-1, which is not the primary",
        ),
        (
            [node(0), node(1), node(2, paused=True)],
            "node postgres-2 has paused its replay, shows the past and cannot become primary",
        ),
        (
            [node(0), node(1), node(2, timeline=2)],
            "the nodes are on different timelines: postgres-0 on 3, postgres-1 on 3, postgres-2 on 2",
        ),
    ],
)
def test_a_node_that_is_not_well(nodes: list[dict[str, Any]], sentence: str) -> None:
    assert sentence in judge(nodes, [pool()])


@pytest.mark.parametrize(
    ("pools", "sentence"),
    [
        ([], "no pgpool pod is known under the pools' name"),
        ([pool(), {"name": "10.0.0.7", **GONE}], "pool 10.0.0.7 is unreachable: no answer in 2 s"),
        ([pool(), pool("pgpool-b", primary="postgres-1")], "pool pgpool-b takes postgres-1 for the primary"),
        ([pool(primary=None)], "pool pgpool-a has no primary"),
        ([pool(down=2)], "pool pgpool-a has postgres-2 down"),
        ([pool(backends=[])], "pool pgpool-a does not know postgres-0"),
        ([pool(ready=False, probe="timeout")], "pool pgpool-a answers no SQL: timeout"),
    ],
)
def test_a_pool_that_disagrees(pools: list[dict[str, Any]], sentence: str) -> None:
    assert sentence in judge(NODES, pools)


def test_a_standby_that_lets_nobody_in_yet_is_told_of_once() -> None:
    closed = node(2, note=f"{CLOSED}; its last clone failed")
    assert judge([*NODES[:2], closed], [pool(down=2), pool("pgpool-b", down=2)]) == [
        f"node postgres-2: {CLOSED}"
    ]


def test_of_two_primaries_the_pool_has_to_take_the_newer() -> None:
    two = [node(0), node(1, role="primary"), node(2)]
    sentence = "pool pgpool-a takes postgres-0 for the primary, which is postgres-1"
    assert sentence in judge(two, [pool(truth="postgres-1")])
    assert judge(NODES, [pool(truth="postgres-0"), pool("pgpool-b", truth=None)]) == []


GB = 1 << 30


def with_room(*free: int) -> list[dict[str, Any]]:
    """Volumes of 10 GB."""
    return [node(i, free_bytes=each, size_bytes=10 * GB) for i, each in enumerate(free)]


def test_a_volume_that_fills_up_is_told_of_while_all_is_well() -> None:
    text = shown(with_room(9 * GB, 9 * GB, GB), [pool()])
    assert [line for line in text.splitlines() if line.startswith(("!", "✗", "✓"))] == [
        "! node postgres-2 has 1.0 GB of 10.0 GB left: "
        "enlarge its volume (kubectl edit pvc data-postgres-2) or delete data",
        "✓ healthy: 3 nodes on one timeline, the pools agree",
    ]
    assert "9.0 GB of 10.0 GB" in text


def test_when_all_are_full_it_says_what_to_do() -> None:
    assert judge(with_room(0, 9 * GB, 0), [pool()]) == []
    [sentence] = judge(with_room(0, 1, 2), [pool()])
    assert "kubectl edit pvc data-postgres-0 data-postgres-1 data-postgres-2" in sentence


def test_a_pool_tells_what_it_did_last_and_what_it_lacks() -> None:
    last = {"at": "2026-11-24T04:32:59Z", "action": "attach", "node": "postgres-1"}
    text = shown(NODES, [pool(last_action=last, names_in_doubt=True)])
    assert "; cannot resolve the nodes' names; last attach postgres-1 at 2026-11-24T04:32:59Z" in " ".join(
        text.split()
    )


def test_a_pool_is_not_blamed_while_no_node_says_it_is_primary() -> None:
    gone = [{"name": f"postgres-{i}", **GONE} for i in range(3)]
    assert not [sentence for sentence in judge(gone, [pool()]) if sentence.startswith("pool")]


def shown(nodes: list[dict[str, Any]], pools: list[dict[str, Any]]) -> str:
    out = io.StringIO()
    report = Report(tuple(nodes), tuple(pools), tuple(judge(nodes, pools)))
    render(report, "kube-flask", Console(file=out, width=140))
    return out.getvalue()


def test_the_table_joins_a_standby_with_what_its_primary_says() -> None:
    full = pool(crowd={"clients": 50, "places": 50, "queued": 0})
    rows = [line for line in shown(NODES, [full]).splitlines() if "postgres-2" in line]
    assert [cell.strip() for cell in rows[0].strip("│").split("│")] == [
        "postgres-2", "standby", "streaming", "3", "0/3000148", "16 B", "quorum", "postgres-0", "",
    ]  # fmt: skip
    assert rows[1].startswith("pool pgpool-a: primary postgres-0; 50 of 50 clients; postgres-0 up")


def test_what_is_wrong_is_printed() -> None:
    text = shown([node(0), node(1), {"name": "postgres-2", **GONE}], [pool(primary=None)])
    assert "no answer in 2 s" in text
    assert "✗ pool pgpool-a has no primary" in text
    assert "healthy" not in text


@pytest.fixture
def port() -> Iterator[int]:
    """A real pool agent's /status on this machine."""
    server = serve(0, [Route("GET", "/status", lambda _: Answer(200, pool()), "tok")], "127.0.0.1")
    yield server.server_port
    server.shutdown()
    server.server_close()


def settings(port: int, token: str) -> Settings:
    raw = {"cluster": "c", "members": ["postgres-0.invalid"], "pools": "127.0.0.1", "sync_standbys": 0}
    raw |= {"port": 5432, "agent_port": port, **GROUPS}
    return Settings.parse(raw, Secrets(read_token=token), "")


def test_everybody_is_asked_and_json_says_it_all(port: int, capsys: pytest.CaptureFixture[str]) -> None:
    assert status(settings(port, "tok"), as_json=True) == 1
    found = json.loads(capsys.readouterr().out)
    assert found["nodes"] == [{"name": "postgres-0", "error": "its name does not resolve"}]
    assert found["pools"] == [pool()]
    assert found["healthy"] is False
    assert "no node is primary" in found["why"]


def test_a_wrong_token_is_named(port: int) -> None:
    assert collect(settings(port, "other")).pools == ({"name": "127.0.0.1", "error": "HTTP 401"},)


def test_a_dead_agent_is_named(port: int) -> None:
    assert collect(settings(1, "tok")).pools == ({"name": "127.0.0.1", "error": "connection refused"},)


def test_what_a_primary_could_not_do_is_a_warning() -> None:
    report = Report(({"name": "postgres-0", "undone": ["role a: why"]}, {"name": "postgres-1"}), (), ())
    assert report.warnings == ["role a: why"]


def test_decisions_of_all_nodes_are_printed_by_time(capsys: pytest.CaptureFixture[str]) -> None:
    told = iter([[{"at": "2", "what": "lead 4"}], [{"at": "1", "what": "notice"}], None])
    route = Route("GET", "/decisions", lambda _: Answer(200, {"decisions": next(told)}), "tok")
    server = serve(0, [route], "127.0.0.1")
    code = decisions(replace(settings(server.server_port, "tok"), members=(Member("127.0.0.1"),) * 3))
    server.shutdown()
    server.server_close()
    out, err = capsys.readouterr()
    assert out.splitlines() == ["1 127 notice", "2 127 lead 4"]
    assert (code, err.count("tells no decisions")) == (1, 1)
