"""Tests for parsing and serializing an instance's status, and for timing conditions across process pauses."""

from __future__ import annotations

import time
from typing import Any

import pytest

from ha.base.timeouts import FENCE_AFTER_S
from ha.node.api import readiness
from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.monitoring.status import MAX_POLL_GAP_S, ConditionTimer, NodeStatus, Position, Replica
from ha.postgres.monitoring.status_query import read_status
from ha.postgres.wal.wal_names import parse_lsn, show_lsn
from ha.quorum.record import GENESIS, Epoch

STREAMING = (
    True,
    "0/5000",
    "0/5000",
    None,
    None,
    "00000002",
    "RecoveryWalStream",
    "streaming",
    "host=postgres-0.p user=x",
    None,
)


@pytest.mark.parametrize(
    ("text", "number"), [("0/0", 0), ("1/A", 2**32 + 10), (None, 0), ("FF/FFFFFFFF", 2**40 - 1)]
)
def test_an_lsn_is_parsed_and_formatted(text: str | None, number: int) -> None:
    assert parse_lsn(text) == number
    assert text is None or show_lsn(number) == text


def test_a_status_survives_a_json_round_trip() -> None:
    status = NodeStatus(
        "postgres-0",
        "primary",
        2,
        77,
        True,
        vote_record=GENESIS,
        primary_in_epoch=Epoch(0),
        replicas=(Replica("postgres-1", "streaming", "quorum", 0),),
    )
    assert NodeStatus.from_json(status.to_json()) == status


def test_the_json_keeps_the_keys_that_other_releases_read() -> None:
    data = {"has_replayed_all_wal": True, "has_complete_data": False, "vote_record": GENESIS}
    status = NodeStatus(
        "postgres-0", "primary", primary_in_epoch=Epoch(3), progressing_epoch=Epoch(2), **data
    )
    raw = status.to_json()
    released = {"settled": True, "whole": False, "memory": GENESIS.to_json(), "leads": 3, "assured": 2}
    assert {key: raw[key] for key in released} == released
    assert NodeStatus.from_json(raw) == status


def test_missing_free_space_and_unknown_keys_are_tolerated() -> None:
    reported = NodeStatus("postgres-0", "standby", vote_record=GENESIS, free_bytes=5, size_bytes=10)
    assert reported.disk_space == DiskSpace(5, 10)
    old = {name: value for name, value in reported.to_json().items() if not name.endswith("_bytes")}
    assert NodeStatus.from_json(old).disk_space is None
    assert NodeStatus.from_json({**reported.to_json(), "news": 1}) == reported


@pytest.mark.parametrize(
    "raw", [None, [], {}, {"name": "a", "role": "king", "lsn": "0/0"}, {"role": "primary", "lsn": "0/0"}]
)
def test_a_malformed_status_is_rejected(raw: Any) -> None:
    with pytest.raises(ValueError, match=r"status|role"):
        NodeStatus.from_json(raw)


def test_positions_are_ordered_by_timeline_before_lsn() -> None:
    assert Position(2, 1) > Position(1, 100)


def test_a_streaming_standby_is_parsed_and_ready() -> None:
    status = read_status("postgres-1", STREAMING)
    assert (status.role, status.timeline, status.receiving_from, status.streaming) == (
        "standby",
        2,
        "postgres-0",
        True,
    )
    assert status.has_replayed_all_wal
    assert readiness(status).status == 200


@pytest.mark.parametrize(
    ("changes", "settled"),
    [
        ({6: "RecoveryRetrieveRetryInterval"}, True),
        ({6: None}, False),
        ({1: "0/5001"}, False),
        ({1: None}, True),
    ],
)
def test_settled_means_that_all_local_wal_is_replayed(changes: dict[Any, Any], settled: bool) -> None:
    row = tuple(changes.get(i, value) for i, value in enumerate(STREAMING))
    assert read_status("postgres-1", row).has_replayed_all_wal is settled


def test_paused_replay_is_reported_and_not_settled() -> None:
    row = tuple({6: "RecoveryPause"}.get(i, value) for i, value in enumerate(STREAMING))
    status = read_status("postgres-1", row)
    assert (status.paused, status.has_replayed_all_wal) == (True, False)


def test_a_standby_without_upstream_is_not_ready() -> None:
    row = tuple({7: None, 8: ""}.get(i, value) for i, value in enumerate(STREAMING))
    status = read_status("postgres-1", row)
    assert status.receiving_from is None
    assert readiness(status).status == 503


def test_a_primary_is_parsed_with_its_standbys() -> None:
    row = (
        False,
        None,
        None,
        "0/77",
        "00000003000000000000000A",
        "00000003",
        None,
        None,
        "host=postgres-0.p",
        [["postgres-2", "streaming", "quorum", 96]],
    )
    status = read_status("postgres-1", row)
    assert (status.role, status.timeline, status.lsn, status.receiving_from) == ("primary", 3, 0x77, None)
    assert status.replicas == (Replica("postgres-2", "streaming", "quorum", 96),)


def test_a_primary_is_ready_only_once_it_has_an_epoch() -> None:
    assert readiness(NodeStatus("a", "primary")).status == 503
    assert readiness(NodeStatus("a", "primary", primary_in_epoch=Epoch(0))).status == 200


def held(monkeypatch: pytest.MonkeyPatch, polls: list[tuple[float, bool]]) -> list[float]:
    since, reported = ConditionTimer(), []
    for at, holds in polls:
        monkeypatch.setattr(time, "monotonic", lambda at=at: at)
        reported.append(since.update(holds))
    return reported


def test_the_duration_resets_when_the_condition_is_interrupted(monkeypatch: pytest.MonkeyPatch) -> None:
    polls = [(0.0, True), (0.5, True), (1.5, True), (2.0, False), (2.5, True), (3.0, True)]
    assert held(monkeypatch, polls) == [0.0, 0.5, 1.5, 0.0, 0.0, 0.5]


def test_a_long_pause_of_the_agent_does_not_cause_fencing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    unheard = held(monkeypatch, [(0.0, True), (60.0, True)])
    assert unheard == [0.0, MAX_POLL_GAP_S]
    assert unheard[-1] < FENCE_AFTER_S


def test_an_isolated_primary_fences_itself_even_if_its_agent_runs_rarely(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    unheard = held(monkeypatch, [(0.0, True), (3.0, True), (6.0, True)])
    assert [seconds >= FENCE_AFTER_S for seconds in unheard] == [False, False, True]
