"""What a node says about itself while it turns from one primary to another."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

import pytest

from ha.postgres.disk_space import Room
from ha.postgres.health import Sampler
from ha.postgres.sql import Silence
from ha.postgres.status import CLOSED, NodeStatus

STREAMING = NodeStatus(
    name="postgres-1", role="standby", lsn=7, settled=True, streaming=True, receiving_from="postgres-0"
)


def sampler(meanwhile: Callable[[], None] = lambda: None) -> Sampler:
    """Of a server that answers STREAMING; `meanwhile` happens before the answer arrives."""

    def status(talk: object) -> NodeStatus:
        meanwhile()
        return STREAMING

    return Sampler(cast(Any, SimpleNamespace(running=True, status=status, refusal="")), "postgres-1")


def test_a_standby_that_leaves_its_primary_is_still_a_standby() -> None:
    node = sampler()
    node.look()
    node.move(None)
    assert (node.status.role, node.status.lsn, node.status.settled) == ("standby", 7, True)
    assert not node.status.streaming
    assert node.status.receiving_from is None


def test_what_was_asked_before_it_moved_says_nothing_about_its_new_primary() -> None:
    node = sampler(lambda: node.move("postgres-2"))
    node.look()
    assert not node.status.streaming


def test_what_was_asked_before_a_start_says_nothing_about_the_time_after_it() -> None:
    node = sampler(lambda: cast(None, node.renew()))
    node.look()
    assert node.status.role == "starting"


def test_after_a_start_nothing_is_known_until_the_next_look() -> None:
    node = sampler()
    node.look()
    node.renew()
    assert node.status.role == "starting"
    node.look()
    assert node.status == STREAMING


def test_why_postgresql_lets_nobody_in_is_told() -> None:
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
def test_only_a_recovering_standby_is_said_to_wait_for_savepoints(
    refusal: str, role: str, note: str, damage: str
) -> None:
    def refuse() -> None:
        raise Silence(f"connection to server failed: FATAL: {refusal}", answered=True)

    node = sampler(refuse)
    node.without_session = lambda: replace(STREAMING, note=CLOSED)
    node.look()
    assert (node.status.role, node.status.note, node.status.damage) == (role, note, damage)


def test_room_and_what_went_wrong_are_told_whatever_it_does() -> None:
    node = sampler()
    node.look()
    node.remark, node.measure = "its last clone failed", lambda: Room(5, 10)
    node.gauge()
    assert node.status == replace(STREAMING, note="its last clone failed", free_bytes=5, size_bytes=10)
    node.renew()
    assert (node.status.role, node.status.room) == ("starting", Room(5, 10))
