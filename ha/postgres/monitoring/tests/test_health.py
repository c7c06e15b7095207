"""Tests for the status that an instance reports around restarts, refused logins and changes of upstream."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

import pytest

from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.monitoring.health import Sampler
from ha.postgres.monitoring.status import CLOSED, NodeStatus
from ha.postgres.sessions.sql import QueryFailed

STREAMING = NodeStatus(
    name="postgres-1",
    role="standby",
    lsn=7,
    has_replayed_all_wal=True,
    streaming=True,
    receiving_from="postgres-0",
)


def sampler(meanwhile: Callable[[], None] = lambda: None) -> Sampler:
    """Return a Sampler whose server answers STREAMING. `meanwhile` runs before the answer arrives."""

    def status(talk: object) -> NodeStatus:
        meanwhile()
        return STREAMING

    return Sampler(cast(Any, SimpleNamespace(running=True, status=status, refusal="")), "postgres-1")


def test_a_standby_that_leaves_its_primary_is_still_a_standby() -> None:
    node = sampler()
    node.query_status()
    node.move(None)
    assert (node.status.role, node.status.lsn, node.status.has_replayed_all_wal) == ("standby", 7, True)
    assert not node.status.streaming
    assert node.status.receiving_from is None


def test_a_sample_begun_before_a_change_of_upstream_is_discarded() -> None:
    node = sampler(lambda: node.move("postgres-2"))
    node.query_status()
    assert not node.status.streaming


def test_a_sample_begun_before_a_start_is_discarded() -> None:
    node = sampler(lambda: cast(None, node.renew()))
    node.query_status()
    assert node.status.role == "starting"


def test_after_a_start_the_role_is_starting_until_the_next_sample() -> None:
    node = sampler()
    node.query_status()
    node.renew()
    assert node.status.role == "starting"
    node.query_status()
    assert node.status == STREAMING


def test_the_status_note_includes_the_login_error() -> None:
    node = sampler()
    node._server.refusal = "the database system is starting up"
    assert node.status.note == "PostgreSQL runs and does not answer: the database system is starting up"


@pytest.mark.parametrize(
    ("refusal", "role", "note", "damage"),
    [
        ("the database system is not yet accepting connections", "standby", CLOSED, ""),
        (
            '"base/16386" is not a valid data directory',
            "standby",
            "",
            '"base/16386" is not a valid data directory',
        ),
        ("out of memory", "starting", "PostgreSQL runs and does not answer", ""),
    ],
)
def test_only_a_recovering_standby_gets_the_savepoints_note(
    refusal: str, role: str, note: str, damage: str
) -> None:
    def refuse() -> None:
        raise QueryFailed(f"connection to server failed: FATAL: {refusal}", answered=True)

    node = sampler(refuse)
    node.without_session = lambda: replace(STREAMING, note=CLOSED)
    node.query_status()
    assert (node.status.role, node.status.note, node.status.damage) == (role, note, damage)


def test_free_space_and_remarks_are_reported_in_every_state() -> None:
    node = sampler()
    node.query_status()
    node.remark, node.measure = "its last clone failed", lambda: DiskSpace(5, 10)
    node.measure_free_space()
    assert node.status == replace(STREAMING, note="its last clone failed", free_bytes=5, size_bytes=10)
    node.renew()
    assert (node.status.role, node.status.disk_space) == ("starting", DiskSpace(5, 10))
