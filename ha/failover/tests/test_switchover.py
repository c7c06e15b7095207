"""Choosing the target of a switchover, and the switchover of a primary that is low on disk space."""

from __future__ import annotations

from dataclasses import replace
from queue import Queue

import pytest

from ha.commands.status import primary_among
from ha.failover.election import ElectionResult
from ha.failover.election_timing import is_election_under_way
from ha.failover.switchover import (
    FULL_COOLDOWN_S,
    FULL_RETRY_S,
    STILL_FULL_S,
    candidates,
    checkpoint_holders,
    newer_primary,
    with_higher_limits,
)
from ha.postgres.limits.disk_space import MB
from ha.postgres.monitoring.status import NodeStatus, Replica
from ha.quorum.record import Epoch, Lost, Record
from ha.tests.stand_ins import World

STANDBY = NodeStatus("postgres-1", "standby", lsn=101, settled=True, memory=Record(Epoch(3), Epoch(3)))
OTHER = replace(STANDBY, name="postgres-2")


@pytest.mark.parametrize(
    ("answers", "wanted", "able"),
    [
        pytest.param([OTHER, STANDBY, None], None, ["postgres-1", "postgres-2"], id="both"),
        pytest.param([STANDBY, OTHER], "postgres-2", ["postgres-2"], id="the requested one"),
        pytest.param([replace(STANDBY, lsn=100)], None, [], id="the checkpoint has not arrived"),
        pytest.param([replace(STANDBY, whole=False)], None, [], id="an unfinished clone"),
        pytest.param([replace(STANDBY, role="starting")], None, [], id="PostgreSQL is still starting"),
        pytest.param(
            [replace(STANDBY, memory=Record(Epoch(4), Epoch(4)))], None, [], id="it follows another"
        ),
        pytest.param([replace(STANDBY, memory=Lost("torn"))], None, [], id="it cannot vote"),
    ],
)
def test_only_a_standby_with_the_shutdown_checkpoint_is_a_target(
    answers: list[NodeStatus | None], wanted: str | None, able: list[str]
) -> None:
    assert checkpoint_holders(answers, Epoch(3), 100, wanted) == able


@pytest.mark.parametrize(
    ("wanted", "able"),
    [(None, ["postgres-2", "postgres-0"]), ("postgres-0", ["postgres-0"]), ("postgres-1", [])],
)
def test_the_first_target_is_the_streaming_standby_with_the_least_lag(
    wanted: str | None, able: list[str]
) -> None:
    replicas = [
        Replica("postgres-0", "streaming", "quorum", 17 * MB),
        Replica("postgres-1", "catchup", "async", 0),
        Replica("postgres-2", "streaming", "quorum", 0),
    ]
    assert candidates(replicas, wanted) == able


def test_a_standby_low_on_disk_space_is_the_last_choice() -> None:
    replicas = [Replica(f"postgres-{i}", "streaming", "quorum", i) for i in (1, 2)]
    assert candidates(replicas, None, short=["postgres-1"]) == ["postgres-2", "postgres-1"]
    assert candidates(replicas, "postgres-1", short=["postgres-1"]) == ["postgres-1"]


@pytest.mark.parametrize(
    ("limits", "large"),
    [
        ({"a": (900, 8), "b": (900, 8)}, []),
        ({"a": (900, 8), "b": (790, 8)}, ["a"]),
        ({"a": (900, 8), "b": (790, 16)}, ["a", "b"]),
        ({"a": (900, 8), "b": ()}, []),
        ({"a": (900, 8), "b": None}, []),
    ],
    ids=["equal", "one has more", "each has more", "an old agent", "silent"],
)
def test_a_standby_with_higher_limits_than_another_is_the_second_choice(
    limits: dict[str, tuple[int, ...] | None], large: list[str]
) -> None:
    answers = {
        name: None if has is None else NodeStatus(name, "standby", limits=has) for name, has in limits.items()
    }
    assert with_higher_limits(answers) == large
    replicas = [Replica(f"postgres-{i}", "streaming", "quorum", 0) for i in (1, 2)]
    assert candidates(replicas, None, large=["postgres-1"]) == ["postgres-2", "postgres-1"]


def test_the_command_targets_the_primary_with_the_highest_epoch() -> None:
    nodes: list[dict[str, object]] = [
        {"name": "postgres-0", "leads": 3},
        {"name": "postgres-1", "leads": 7},
        {"name": "postgres-2", "error": "silent"},
    ]
    assert primary_among(nodes) == "postgres-1"
    assert primary_among(nodes[2:]) is None


@pytest.mark.parametrize(
    ("leads", "found"), [([None, None], None), ([None, Epoch(3)], None), ([Epoch(5), None], Epoch(5))]
)
def test_a_primary_with_a_newer_epoch_completes_the_switchover(
    leads: list[Epoch | None], found: Epoch | None
) -> None:
    answers = [None, *(NodeStatus(f"postgres-{i}", "primary", leads=epoch) for i, epoch in enumerate(leads))]
    result = newer_primary(answers, Epoch(3))
    assert (result and result.epoch) == found


@pytest.mark.parametrize(
    ("memory", "under_way"),
    [
        (Record(Epoch(3), Epoch(3)), False),
        (Record(Epoch(4), Epoch(3), frozenset({Epoch(4)}), Epoch(4)), True),
        (Record(Epoch(4), Epoch(3), leading=Epoch(4)), True),
        (Record(Epoch(3), Epoch(3), leading=Epoch(2)), False),
        (Lost("it is gone"), False),
    ],
)
def test_an_election_is_under_way_while_an_instance_is_a_candidate_or_being_promoted(
    memory: Record | Lost, under_way: bool
) -> None:
    assert is_election_under_way([None, replace(STANDBY, memory=memory)], Epoch(3)) is under_way


SIZE = 10240 * MB
ME = NodeStatus(
    "postgres-0",
    "primary",
    leads=Epoch(3),
    free_bytes=100 * MB,
    size_bytes=SIZE,
    replicas=(Replica("postgres-1", "streaming", "quorum", 0), Replica("postgres-2", "catchup", "async", 9)),
)
ROOMY = NodeStatus("postgres-1", "standby", free_bytes=5000 * MB, size_bytes=SIZE)
ANSWERS = {
    "postgres-1": ROOMY,
    "postgres-2": replace(ROOMY, name="postgres-2", free_bytes=9000 * MB),
}


@pytest.mark.parametrize(
    ("outcome", "pause_s"),
    [
        (ElectionResult(None, "no standby took over"), FULL_RETRY_S),
        (ElectionResult(Epoch(4), "postgres-1 is primary of epoch 4"), FULL_COOLDOWN_S),
    ],
)
def test_a_full_primary_switches_over_to_a_streaming_standby_with_free_space(
    world: World, monkeypatch: pytest.MonkeyPatch, outcome: ElectionResult, pause_s: float
) -> None:
    requested: Queue[tuple[str, bool]] = Queue()

    def run(wanted: str, *, hurry: bool) -> ElectionResult:
        requested.put((wanted, hurry))
        return outcome

    monkeypatch.setattr(world.instance.switchover, "run", run)
    guard = world.instance.disk_space_guard
    guard.check(replace(ME, free_bytes=SIZE), ANSWERS)
    guard.check(replace(ME, leads=None), ANSWERS)
    assert requested.empty()
    for passed_s in (0, pause_s - 1, 1):
        world.sleep(passed_s)
        guard.check(ME, ANSWERS)
        if passed_s != pause_s - 1:
            assert requested.get(timeout=60) == ("postgres-1", True)
            assert world.instance.wake.wait(60)
            world.instance.wake.clear()
    assert requested.empty()


def test_a_primary_that_stays_full_switches_over_despite_a_recent_switchover(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    requested: Queue[str] = Queue()

    def run(wanted: str, *, hurry: bool) -> ElectionResult:
        requested.put(wanted)
        return ElectionResult(Epoch(4), "postgres-1 is primary of epoch 4")

    monkeypatch.setattr(world.instance.switchover, "run", run)
    guard, full = world.instance.disk_space_guard, replace(ME, free_bytes=0)
    guard.check(full, ANSWERS)
    assert requested.get(timeout=60) == "postgres-1"
    assert world.instance.wake.wait(60)
    # The instance is primary again. Repeatedly a query fills the volume, fails, and frees the space.
    for _ in range(4):
        for me in (*[full] * int(STILL_FULL_S - 1), ME):
            world.sleep(1)
            guard.check(me, ANSWERS)
    assert requested.empty()
    for _ in range(int(STILL_FULL_S) + 1):
        world.sleep(1)
        guard.check(full, ANSWERS)
    assert requested.get(timeout=60) == "postgres-1"
