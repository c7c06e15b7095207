"""Choosing the target of a switchover, and the switchover of a primary that is low on disk space."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ha.commands.status import primary_among
from ha.failover.election_timing import is_election_under_way
from ha.failover.switchover import (
    candidates,
    checkpoint_holders,
    newer_primary,
    with_higher_limits,
)
from ha.postgres.limits.disk_space import MB
from ha.postgres.monitoring.status import NodeStatus, Replica
from ha.quorum.record import Epoch, Lost, Record

STANDBY = NodeStatus(
    "postgres-1", "standby", lsn=101, has_replayed_all_wal=True, vote_record=Record(Epoch(3), Epoch(3))
)
OTHER = replace(STANDBY, name="postgres-2")


@pytest.mark.parametrize(
    ("answers", "wanted", "able"),
    [
        pytest.param([OTHER, STANDBY, None], None, ["postgres-1", "postgres-2"], id="both"),
        pytest.param(
            [replace(STANDBY, login_s=9), OTHER], None, ["postgres-2", "postgres-1"], id="slow logins"
        ),
        pytest.param([STANDBY, OTHER], "postgres-2", ["postgres-2"], id="the requested one"),
        pytest.param([replace(STANDBY, lsn=100)], None, [], id="the checkpoint has not arrived"),
        pytest.param([replace(STANDBY, has_complete_data=False)], None, [], id="an unfinished clone"),
        pytest.param([replace(STANDBY, role="starting")], None, [], id="PostgreSQL is still starting"),
        pytest.param(
            [replace(STANDBY, vote_record=Record(Epoch(4), Epoch(4)))], None, [], id="it follows another"
        ),
        pytest.param([replace(STANDBY, vote_record=Lost("torn"))], None, [], id="it cannot vote"),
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


def test_a_standby_with_slow_logins_comes_after_all_others() -> None:
    replicas = [Replica(f"postgres-{i}", "streaming", "quorum", i) for i in (1, 2)]
    assert candidates(replicas, None, short=["postgres-2"], slow={"postgres-1": 1}) == [
        "postgres-2",
        "postgres-1",
    ]
    assert candidates(replicas[:1], None, slow={"postgres-1": 1}) == ["postgres-1"]
    assert candidates(replicas, None, slow={"postgres-1": 2, "postgres-2": 1})[-1] == "postgres-1"


def test_a_standby_without_a_logical_slot_comes_after_a_slow_one() -> None:
    replicas = [Replica(f"postgres-{i}", "streaming", "quorum", i) for i in (1, 2)]
    ranked = candidates(replicas, None, slow={"postgres-2": 2}, without_slots=["postgres-1"])
    assert ranked == ["postgres-2", "postgres-1"]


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
    answers = [
        None,
        *(NodeStatus(f"postgres-{i}", "primary", primary_in_epoch=epoch) for i, epoch in enumerate(leads)),
    ]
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
    assert is_election_under_way([None, replace(STANDBY, vote_record=memory)], Epoch(3)) is under_way
