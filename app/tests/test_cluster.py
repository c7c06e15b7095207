"""The /cluster page shows only what the agents' answers prove, and more visitors cause no more load on the agents."""

import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from flask.testing import FlaskClient

from app.agents import Answer, Poll
from app.banner import banner
from app.diagram import diagram
from app.failovers import failovers
from app.settings import Agent, Settings
from app.tests.fake_agents import (
    HEALTHY,
    NAMES,
    POOLERS,
    POSSIBLE,
    FakeAgents,
    failover,
    instance,
    pooler,
    primary,
)
from ha.failover.failover_log import MAX_ENTRIES

WAITING = {name: instance(name) for name in NAMES}
HOSTILE = "<script>alert('10.0.0.7')</script>"
FAILED, NOT_YET = Answer(has_failed=True), Answer(is_late=True)


def poll(instances: Mapping[str, Any], poolers: Sequence[Any] = POOLERS) -> Poll:
    """Build a poll from bodies and Answers. The other possible instances do not answer."""

    def answer(given: Any) -> Answer:
        return given if isinstance(given, Answer) else Answer(given)

    by_name = {name: answer(instances.get(name, FAILED)) for name in POSSIBLE}
    by_address = {f"10.0.0.{index}": answer(given) for index, given in enumerate(poolers)}
    return Poll(1.8e9, by_name, by_address, dict.fromkeys([*by_name, *by_address], Answer({})))


def judged(seen: Poll) -> str:
    return ": ".join(banner(diagram(POSSIBLE, seen), seen))


FIRST = "postgres-0 is primary."
WITHOUT_2 = HEALTHY | {"postgres-0": primary("postgres-0", "postgres-1")}
ELECTED = {
    "postgres-1": primary("postgres-1", "postgres-2", epoch=7),
    "postgres-2": instance("postgres-2", source="postgres-1"),
}
WITH_READER = {name: status | {"wanted": {"members": 3, "readers": 1}} for name, status in HEALTHY.items()}
SINGLE = primary("postgres-0") | {"wanted": {"members": 1, "readers": 0}, "started_with": 1}


@pytest.mark.parametrize(
    ("instances", "poolers", "roles", "expected"),
    [
        (HEALTHY, POOLERS, "primary standby standby", f"healthy: {FIRST} No problem was found."),
        ({"postgres-0": SINGLE}, POOLERS[:1], "primary", f"healthy: {FIRST} No problem was found."),
        (WITHOUT_2 | {"postgres-2": FAILED}, (POOLERS[0], FAILED), "primary standby gone",
         f"degraded: {FIRST} postgres-2 does not answer. A pooler does not answer."),
        (HEALTHY, POOLERS[:1], "primary standby standby", f"degraded: {FIRST} A pooler does not answer."),
        (HEALTHY | {"postgres-2": FAILED}, POOLERS, "primary standby standby",
         f"degraded: {FIRST} postgres-2 does not answer."),
        (WITH_READER, POOLERS, "primary standby standby gone", f"degraded: {FIRST} postgres-reader-0 does not answer."),
        (WAITING | {"postgres-0": HEALTHY["postgres-0"]}, POOLERS, "primary standby standby",
         f"degraded: {FIRST} postgres-1 does not stream from it. postgres-2 does not stream from it."),
        (HEALTHY | {"postgres-2": HEALTHY["postgres-2"] | {"paused": True}}, POOLERS, "primary standby standby",
         f"degraded: {FIRST} The command kube-flask status explains 1 problem."),
        (HEALTHY | {"postgres-0": primary(*NAMES, lag=8 << 30)}, POOLERS, "primary standby standby",
         f"degraded: {FIRST} The command kube-flask status explains 2 problems."),
        (HEALTHY | {"postgres-0": primary(*NAMES, lag=900 << 20)}, POOLERS, "primary standby standby",
         f"healthy: {FIRST} No problem was found."),
        (HEALTHY | ELECTED, (POOLERS[0], pooler("bbbbb", "postgres-1")), "deposed primary standby",
         "degraded: postgres-1 is primary. postgres-0 does not stream from it. A pooler does not send writes to it."),
        (WAITING | {"postgres-0": FAILED}, POOLERS, "gone standby standby", "down: There is no primary."),
        (WAITING | {"postgres-1": instance("postgres-1", "primary")}, POOLERS, "standby promoted standby",
         "down: A standby is being promoted."),
        (WAITING | {"postgres-0": primary("postgres-0")}, POOLERS, "primary standby standby",
         f"down: {FIRST} Too few standbys acknowledge its commits."),
        (ELECTED, POOLERS, "gone primary standby", "down: postgres-1 is primary. No pooler sends writes to it yet."),
        (HEALTHY, (FAILED, FAILED), "primary standby standby", f"down: {FIRST} No pooler answers."),
        ({"postgres-2": WAITING["postgres-2"]}, (), "gone gone standby",
         "down: Too few instances answer to elect a primary."),
        ({"postgres-2": HEALTHY["postgres-2"]}, POOLERS, "unknown gone standby",
         "unknown: The agent of postgres-0 does not answer, but a standby still streams from it."),
        (HEALTHY | {"postgres-0": Answer(HEALTHY["postgres-0"], is_late=True), "postgres-1": NOT_YET}, POOLERS,
         "primary standby standby", "unknown: Waiting for an answer from postgres-0, postgres-1."),
        (HEALTHY, (NOT_YET,), "primary standby standby", "unknown: Waiting for an answer from a pooler."),
        (dict.fromkeys(POSSIBLE, NOT_YET), (), "", "unknown: This page has no answer from any instance."),
        ({"postgres-0": Answer(HEALTHY["postgres-0"], has_failed=True)}, (), "gone gone gone",
         "unknown: This page has no answer from any instance."),
        ({"postgres-0": HEALTHY["postgres-1"]}, (), "gone gone gone",
         "unknown: This page has no answer from any instance."),
    ],
)  # fmt: skip
def test_roles_and_banner(
    instances: dict[str, Any], poolers: Sequence[Any], roles: str, expected: str
) -> None:
    seen = poll(instances, poolers)
    assert " ".join(box.role for box in diagram(POSSIBLE, seen).instances) == roles
    assert judged(seen) == expected


@pytest.mark.parametrize(
    ("serving", "state"),
    [(Answer({"pgbouncer": {"cause": "down"}}), "degraded"), (FAILED, "degraded"), (NOT_YET, "unknown")],
)
def test_the_cluster_is_healthy_only_if_new_clients_can_log_in(serving: Answer, state: str) -> None:
    seen = poll(HEALTHY)
    assert judged(replace(seen, serving={**seen.serving, "10.0.0.1": serving})).startswith(state)


def test_arrows_go_from_the_poolers_to_the_primary_and_on_to_the_standbys() -> None:
    shown = diagram(POSSIBLE, poll(HEALTHY))
    assert [(wire.here, wire.there, wire.good) for wire in shown.writes] == [
        (25, 16.67, True),
        (75, 16.67, True),
    ]
    assert [(wire.name, wire.target) for wire in shown.streams] == [
        (name, "postgres-0") for name in NAMES[1:]
    ]
    assert [box.detail for box in shown.instances] == ["2 standbys acknowledge", "2 kB behind", "2 kB behind"]


def test_a_box_shows_the_agents_state_if_that_says_more_than_the_role() -> None:
    states = dict(zip(NAMES, ("switching-over", "following", "<unknown>"), strict=True))
    shown = diagram(
        POSSIBLE, poll({name: status | {"state": states[name]} for name, status in HEALTHY.items()})
    )
    assert [box.word for box in shown.instances] == ["switching over", "standby", "standby"]


def test_a_pooler_that_still_uses_the_old_primary_is_marked() -> None:
    shown = diagram(
        POSSIBLE, poll(ELECTED, (pooler("bbbbb", "postgres-0"), pooler("aaaaa", "postgres-1"), FAILED))
    )
    assert [(wire.target, wire.good) for wire in shown.writes] == [
        ("postgres-1", True),
        ("postgres-0", False),
    ]
    assert [box.role for box in shown.poolers] == ["pool", "pool", "gone"]


def test_failovers_of_all_instances_are_merged_newest_first_on_one_scale() -> None:
    slow = failover(9, seconds={"won": 1.0, "promoted": 1.0, "total": 2.0})
    found = failovers(NAMES, [{"failovers": [failover(4)]}, {"failovers": [slow, failover(4)]}])
    assert [(change.epoch, change.total) for change in found] == [(9, 2.0), (4, pytest.approx(1.0))]
    assert [(step.word, step.start, step.width) for step in found[0].steps] == [
        ("elect", 0, 50),
        ("promote", 50, 50),
    ]
    assert sum(step.width for step in found[1].steps) == pytest.approx(50)
    assert (
        len(failovers(NAMES, [{"failovers": [failover(epoch) for epoch in range(20)]}])) == MAX_ENTRIES == 10
    )


def test_the_kind_survives_an_agent_that_drops_it() -> None:
    answers = [
        {"failovers": [failover(4, kind="switchover", previous="postgres-0")]},
        {"failovers": [failover(4)]},
    ]
    assert [(change.kind, change.previous) for change in failovers(NAMES, answers)] == [
        ("Switchover", "postgres-0")
    ]


def test_failovers_from_before_a_restore_are_not_shown() -> None:
    assert failovers(NAMES, [{"failovers": [failover(4)]}, {"failovers": [], "since": 1.9e9}]) == []


@pytest.mark.parametrize(
    "entries",
    [
        pytest.param([failover(0, seconds={"confirmed": 5.0, "total": 5.0})], id="the first start"),
        [None, {}, HOSTILE],
        [failover(4, leader=HOSTILE), failover(5, leader=["postgres-1"])],
        [failover(4, at=1e99), failover(5, at="now"), failover(6, at=float("nan"))],
        [failover(4, seconds={"won": float("nan")}), failover(5, seconds={"won": -1})],
        [failover(4, seconds={HOSTILE: 1}), failover(float("inf"))],
    ],
)
def test_what_is_no_failover_is_skipped(entries: list[Any]) -> None:
    assert failovers(NAMES, [{"failovers": entries}]) == []


def until(text: str, visitor: FlaskClient) -> str:
    """Reload the page until it contains the text."""
    deadline = time.monotonic() + 60
    while text not in (page := visitor.get("/cluster").text):
        assert time.monotonic() < deadline, page
        time.sleep(0.1)
    return page


def test_the_page_reveals_nothing_private(agents: FakeAgents) -> None:
    agents.statuses["postgres-1"] = HEALTHY["postgres-1"] | {"note": HOSTILE, "receiving_from": HOSTILE}
    agents.statuses["pgpool0"] = pooler(HOSTILE, HOSTILE)
    agents.statuses["pgpool1"] = POOLERS[1] | {"ready": False, "probe": "connection to 10.0.0.7 refused"}
    agents.failovers = [failover(4, kind=HOSTILE, previous=HOSTILE)]
    page = until('data-state="degraded"', agents.application().test_client())
    for secret in ("alert", "127.0.0.1", "10.0.0", "the-token", "refused"):
        assert secret not in page
    assert agents.tokens == {"Bearer the-token"}


@pytest.mark.full
def test_many_visitors_share_one_poll_and_do_not_wait_for_a_hung_agent(agents: FakeAgents) -> None:
    agents.hung = {"postgres-2"}
    visitor = agents.application().test_client()
    until("Waiting for an answer from postgres-2.", visitor)
    began, before = time.monotonic(), agents.asked.copy()
    until("postgres-2 does not answer.", visitor)
    asked = agents.asked - before
    assert asked["postgres-1/status"] <= time.monotonic() - began + 2
    assert asked["postgres-4/status"] <= 1


def test_the_link_exists_only_with_the_page(agents: FakeAgents, lost: FlaskClient) -> None:
    assert 'href="/cluster"' in agents.application().test_client().get("/nowhere").text
    assert 'href="/cluster"' not in lost.get("/nowhere").text
    assert lost.get("/cluster").status_code == 404


def test_an_unreadable_token_is_no_error(agents: FakeAgents) -> None:
    agents.token.unlink()
    until("postgres-0 is primary", agents.application().test_client())
    assert agents.tokens == {""}


@pytest.mark.full
def test_the_application_needs_only_the_folders_of_its_image(tmp_path: Path) -> None:
    root = Path(__file__).parents[2]
    for folder in ("app", "ha/status"):
        assert f"COPY {folder}/ " in (root / "Dockerfile").read_text()
        shutil.copytree(root / folder, tmp_path / folder, ignore=shutil.ignore_patterns("tests"))
    # A regular package takes precedence over the checkout, which may be installed.
    (tmp_path / "ha" / "__init__.py").touch()
    subprocess.run([sys.executable, "-c", "import app"], cwd=tmp_path, check=True)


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
