"""`ha status`: what counts as a healthy cluster, and the message for each problem."""

from __future__ import annotations

import io
import json
from collections.abc import Iterator
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
from rich.console import Console

from ha.base.names import installation_options
from ha.base.settings import Member, Secrets, Settings
from ha.base.tests.test_settings import GROUPS
from ha.commands.status import Report, collect, decisions, find_problems, render, status
from ha.net.http import Answer, Route
from ha.postgres.monitoring.status import CLOSED
from ha.site.tests.test_decide import ACTIVE, STANDBY, THEIRS
from ha.tests.local_http import serving

GONE: dict[str, Any] = {"error": "no answer in 2 s"}


def node(number: int, **changed: Any) -> dict[str, Any]:
    """Return an instance's status in a cluster where postgres-0 is primary and the others stream from it."""
    primary = number == 0
    return {
        "name": f"postgres-{number}",
        "role": "primary" if primary else "standby",
        "state": "primary" if primary else "following",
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
    """Return the status of a pooler pod that agrees with node()."""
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


def test_a_standby_site_needs_poolers_that_respond() -> None:
    nodes = [{"name": "postgres-0", "site": STANDBY.to_json() | {"is_idle": True}}]
    assert find_problems(nodes, [pool(primary=None, ready=False)]) == []
    assert find_problems(nodes, []) == ["no pooler pod was found behind the pgpool Service"]
    assert find_problems(nodes, [{"name": "a", **GONE}]) == ["pooler a is unreachable: no answer in 2 s"]


def test_an_active_site_warns_if_its_name_belongs_to_another_installation() -> None:
    assert Report((node(0, site=ACTIVE.to_json()),), (), ()).warnings == []
    [warning] = Report((node(0, site=replace(ACTIVE, installation=THEIRS).to_json()),), (), ()).warnings
    assert "restore.purpose: replacement" in warning


def test_the_status_of_a_healthy_cluster() -> None:
    assert find_problems(NODES, [pool(), pool("pgpool-b")]) == []


@pytest.mark.parametrize(
    ("nodes", "message"),
    [
        ([node(0, role="standby", streaming=True), node(1), node(2)], "no instance is primary"),
        ([node(0), node(1, role="primary"), node(2)], "2 instances are primary: postgres-0, postgres-1"),
        (
            [node(0), node(1), {"name": "postgres-2", **GONE}],
            "instance postgres-2 is unreachable: no answer in 2 s",
        ),
        ([node(0), node(1), node(2, role="starting")], "instance postgres-2 is starting"),
        (
            [node(0), node(1), node(2, role="stopped", note="its last clone failed: no space")],
            "instance postgres-2 is stopped: its last clone failed: no space",
        ),
        (
            [node(0), node(1), node(2, streaming=False)],
            "instance postgres-2 is a standby that is not streaming",
        ),
        (
            [node(0), node(1), node(2, receiving_from="postgres-1")],
            "instance postgres-2 streams from postgres-1, which is not the primary",
        ),
        (
            [node(0), node(1), node(2, paused=True)],
            "instance postgres-2 has paused WAL replay: it serves stale data and cannot become primary",
        ),
        (
            [node(0), node(1), node(2, timeline=2)],
            "the instances are on different timelines: postgres-0 on 3, postgres-1 on 3, postgres-2 on 2",
        ),
    ],
)
def test_the_message_for_an_unhealthy_instance(nodes: list[dict[str, Any]], message: str) -> None:
    assert message in find_problems(nodes, [pool()])


@pytest.mark.parametrize(
    ("pools", "message"),
    [
        ([], "no pooler pod was found behind the pgpool Service"),
        ([pool(), {"name": "10.0.0.7", **GONE}], "pooler 10.0.0.7 is unreachable: no answer in 2 s"),
        (
            [pool(), pool("pgpool-b", primary="postgres-1")],
            "pooler pgpool-b wrongly uses postgres-1 as the primary",
        ),
        ([pool(primary=None)], "pooler pgpool-a has no primary"),
        ([pool(down=2)], "pooler pgpool-a has marked postgres-2 down"),
        ([pool(backends=[])], "pooler pgpool-a has no backend for postgres-0"),
        ([pool(ready=False, probe="timeout")], "pooler pgpool-a fails its test query: timeout"),
    ],
)
def test_the_message_for_an_unhealthy_pooler(pools: list[dict[str, Any]], message: str) -> None:
    assert message in find_problems(NODES, pools)


def test_a_standby_that_accepts_no_connections_yet_is_reported_once() -> None:
    closed = node(2, note=f"{CLOSED}; its last clone failed")
    assert find_problems([*NODES[:2], closed], [pool(down=2), pool("pgpool-b", down=2)]) == [
        f"instance postgres-2: {CLOSED}"
    ]


def test_with_two_primaries_the_pooler_must_use_the_newer() -> None:
    two = [node(0), node(1, role="primary"), node(2)]
    message = "pooler pgpool-a uses postgres-0 as the primary instead of postgres-1"
    assert message in find_problems(two, [pool(truth="postgres-1")])
    assert find_problems(NODES, [pool(truth="postgres-0"), pool("pgpool-b", truth=None)]) == []


GB = 1 << 30


def with_free_space(*free: int) -> list[dict[str, Any]]:
    """Return instances with these amounts of free space on volumes of 10 GB."""
    return [node(i, free_bytes=each, size_bytes=10 * GB) for i, each in enumerate(free)]


def test_a_volume_that_fills_up_is_a_warning_in_a_healthy_cluster() -> None:
    text = shown(with_free_space(9 * GB, 9 * GB, GB), [pool()])
    assert [line for line in text.splitlines() if line.startswith(("!", "✗", "✓"))] == [
        "! instance postgres-2 has 1.0 GB of 10.0 GB left: "
        "enlarge its volume (kubectl edit pvc data-postgres-2) or delete data",
        "✓ healthy: 3 instances on one timeline, all poolers agree on the primary",
    ]
    assert "9.0 GB of 10.0 GB" in text


def test_the_message_for_all_volumes_full_names_the_remedy() -> None:
    assert find_problems(with_free_space(0, 9 * GB, 0), [pool()]) == []
    [message] = find_problems(with_free_space(0, 1, 2), [pool()])
    assert "kubectl edit pvc data-postgres-0 data-postgres-1 data-postgres-2" in message


def test_a_poolers_line_shows_dns_failures_and_its_last_action() -> None:
    last = {"at": "2026-11-24T04:32:59Z", "action": "attach", "node": "postgres-1"}
    text = shown(NODES, [pool(last_action=last, names_in_doubt=True)])
    assert (
        "; cannot resolve the instances' names; last attach postgres-1 at 2026-11-24T04:32:59Z"
        in " ".join(text.split())
    )


def test_a_pooler_is_not_blamed_while_no_instance_is_primary() -> None:
    gone = [{"name": f"postgres-{i}", **GONE} for i in range(3)]
    assert not [message for message in find_problems(gone, [pool()]) if message.startswith("pooler")]


def shown(nodes: list[dict[str, Any]], pools: list[dict[str, Any]]) -> str:
    out = io.StringIO()
    report = Report(tuple(nodes), tuple(pools), tuple(find_problems(nodes, pools)))
    render(report, "kube-flask", Console(file=out, width=140))
    return out.getvalue()


def test_a_standbys_row_includes_the_lag_that_its_primary_reports() -> None:
    full = pool(crowd={"clients": 50, "places": 50, "queued": 0})
    rows = [line for line in shown(NODES, [full]).splitlines() if "postgres-2" in line]
    assert [cell.strip() for cell in rows[0].strip("│").split("│")] == [
        "postgres-2", "standby", "following, streaming", "3", "0/3000148", "16 B", "quorum", "postgres-0", "",
    ]  # fmt: skip
    assert rows[1].startswith("pooler pgpool-a: primary postgres-0; 50 of 50 clients; postgres-0 up")


def test_the_table_shows_each_agents_state():
    states = ("switching-over", "following", "candidate")
    text = shown([one | {"state": state} for one, state in zip(NODES, states, strict=True)], [pool()])
    assert all(state in text for state in states)


def test_problems_are_printed() -> None:
    text = shown([node(0), node(1), {"name": "postgres-2", **GONE}], [pool(primary=None)])
    assert "no answer in 2 s" in text
    assert "✗ pooler pgpool-a has no primary" in text
    assert "healthy" not in text


@pytest.fixture
def port() -> Iterator[int]:
    """A local HTTP server that serves a pooler agent's /status."""
    with serving([Route("GET", "/status", lambda _: Answer(200, pool()), "tok")]) as port:
        yield port


def settings(port: int, token: str) -> Settings:
    raw = {"cluster": "c", "members": ["postgres-0.invalid"], "pools": "127.0.0.1", "sync_standbys": 0}
    raw |= {"port": 5432, "agent_port": port, **GROUPS}
    return Settings.parse(raw, Secrets(read_token=token), "")


def test_the_json_output_covers_all_instances_and_poolers(
    port: int, capsys: pytest.CaptureFixture[str]
) -> None:
    assert status(settings(port, "tok"), as_json=True) == 1
    found = json.loads(capsys.readouterr().out)
    assert found["nodes"] == [{"name": "postgres-0", "error": "its name does not resolve"}]
    assert found["pools"] == [pool()]
    assert found["healthy"] is False
    assert "no instance is primary" in found["why"]


def test_a_wrong_token_is_reported_as_http_401(port: int) -> None:
    assert collect(settings(port, "other")).pools == ({"name": "127.0.0.1", "error": "HTTP 401"},)


def test_a_dead_agent_is_reported_as_connection_refused(port: int) -> None:
    assert collect(settings(1, "tok")).pools == ({"name": "127.0.0.1", "error": "connection refused"},)


def test_an_unapplied_declaration_is_a_warning() -> None:
    report = Report(({"name": "postgres-0", "undone": ["role a: why"]}, {"name": "postgres-1"}), (), ())
    assert report.warnings == ["role a: why"]


def test_decisions_of_all_instances_are_printed_in_time_order(capsys: pytest.CaptureFixture[str]) -> None:
    results = iter([[{"at": "2", "what": "lead 4"}], [{"at": "1", "what": "notice"}], None])
    route = Route("GET", "/decisions", lambda _: Answer(200, {"decisions": next(results)}), "tok")
    with serving([route]) as port:
        code = decisions(replace(settings(port, "tok"), members=(Member("127.0.0.1"),) * 3))
    out, err = capsys.readouterr()
    assert out.splitlines() == ["1 127 notice", "2 127 lead 4"]
    assert (code, err.count("did not return its decisions")) == (1, 1)


def test_a_command_in_a_warning_stays_on_one_line() -> None:
    message = f"{'a long reason ' * 9}kubectl -n db annotate pod postgres-1 kube-flask/away-"
    blocked = {**NODES[0], "blocks": [{"message": message}]}
    assert f"! {message}" in shown([blocked, *NODES[1:]], [pool()]).splitlines()


def test_printed_kubectl_commands_name_the_namespace() -> None:
    why = ("run `kubectl logs a`; `kubectl delete pod a`", "kubectl edit pvc b", "kubectl -n db exec c")
    report, out = Report((), (), why, namespace="db"), io.StringIO()
    expected = [
        "run `kubectl -n db logs a`; `kubectl -n db delete pod a`",
        "kubectl -n db edit pvc b",
        why[2],
    ]
    render(report, "c", Console(file=out, width=140))
    assert report.to_json()["why"] == expected
    assert out.getvalue().splitlines()[-3:] == [f"✗ {one}" for one in expected]


@pytest.mark.parametrize(
    ("pools", "name"), [("pgpool.db.svc", " --name ''"), ("shop-pgpool.db.svc", " --name shop")]
)
def test_printed_kube_flask_commands_select_the_installation(pools: str, name: str) -> None:
    options = installation_options(SimpleNamespace(namespace="db", pools=pools))
    why = ("run `kube-flask sessions`, or raise it", "run `kube-flask restore --test`")
    assert Report((), (), why, options=options).to_json()["why"] == [
        f"run `kube-flask sessions --namespace db{name}`, or raise it",
        f"run `kube-flask restore --test --namespace db{name}`",
    ]
