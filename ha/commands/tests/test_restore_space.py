"""`ha restore` enlarges the volumes only if that makes both copies fit, and stops nothing before they do."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from ha.base.tests.test_settings import parse
from ha.commands import restore_space
from ha.commands.restore_space import GB, enlarge, planned_size, size_for


def node(free: int = 40, ceiling: int = 400, obstacle: str = "") -> dict[str, Any]:
    growth = {"bytes": 100 * GB, "max_bytes": ceiling * GB, "obstacle": obstacle}
    return {"name": "postgres-0", "free_bytes": free * GB, "growth": growth}


@pytest.mark.parametrize(
    ("nodes", "gb"),
    [
        ([node(), node(30), node(90)], 145),
        ([node(ceiling=125)], 125),
        ([node(60)], 115),
        pytest.param([node() | {"size_bytes": 98 * GB}], 135, id="a file system with overhead"),
        pytest.param([node() | {"size_bytes": 150 * GB}], 185, id="grown since the last poll"),
        ([node(60, ceiling=100)], 0),
        ([node(75)], 0),
        ([node(ceiling=119)], 0),
        ([node(), node(obstacle="no expansion")], 0),
        ([node(), node() | {"growth": None}], 0),
    ],
)
def test_the_size_for_a_backup_of_60_gb(nodes: list[dict[str, Any]], gb: int) -> None:
    assert size_for(60 * GB, nodes) == gb * GB


@pytest.mark.parametrize(("set_aside", "gb"), [([], 135), ([{"name": "pgdata.before"}], 0)])
def test_no_volume_grows_for_set_aside_data(
    monkeypatch: pytest.MonkeyPatch, set_aside: list[Any], gb: int
) -> None:
    monkeypatch.setattr(restore_space, "set_aside_on", lambda *_: set_aside)
    assert planned_size(parse(), 60 * GB, [node()]) == gb * GB


@pytest.mark.parametrize(
    ("later", "error"),
    [
        (node(75), ""),
        (node(obstacle="quota exceeded"), "quota exceeded"),
        (node(), "postgres-0 did not get the space"),
        ({"name": "postgres-0", "error": "down"}, "postgres-0 did not get the space"),
    ],
)
def test_the_command_waits_for_the_space(monkeypatch: pytest.MonkeyPatch, later: Any, error: str) -> None:
    answers = iter([[node()]])
    monkeypatch.setattr(restore_space, "affected_instances", lambda _: next(answers, [later]))
    monkeypatch.setattr(restore_space, "send_step", lambda *_: [])
    monkeypatch.setattr(restore_space, "POLL_S", 0.001)
    monkeypatch.setattr(restore_space, "RESIZE_S", 0.2)
    assert enlarge(parse(), 135 * GB, 60 * GB).partition(" in ")[0] == error


def test_an_interrupt_says_that_the_volumes_grow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restore_space, "affected_instances", Mock(side_effect=[[node()], KeyboardInterrupt]))
    monkeypatch.setattr(restore_space, "send_step", lambda *_: [])
    monkeypatch.setattr(restore_space, "POLL_S", 0.001)
    assert enlarge(parse(), 135 * GB, 60 * GB).endswith("the volumes still grow to 135Gi")
