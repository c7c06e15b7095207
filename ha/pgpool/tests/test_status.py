"""Finding the actual primary among the instances' answers."""

from __future__ import annotations

import pytest

from ha.pgpool.status import Backend, Node, PoolFacts


def primary(name: str, timeline: int, epoch: int = -1) -> Node:
    return Node(name, in_recovery=False, epoch=epoch, timeline=timeline)


def standby(name: str, timeline: int, epoch: int = -1) -> Node:
    return Node(name, in_recovery=True, epoch=epoch, timeline=timeline)


SILENT = Node("c", error="no answer in time")


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        ([primary("a", 1), standby("b", 1), SILENT], "a"),
        ([primary("a", 1), primary("b", 2), SILENT], "b"),
        ([primary("a", 2), primary("b", 1), standby("c", 1)], "a"),
        ([primary("a", 1), primary("b", 1)], None),
        ([primary("a", 1), standby("b", 2)], None),
        ([primary("a", 2, 3), primary("b", 2, 4)], "b"),
        ([primary("a", 3, 3), primary("b", 2, 4)], "b"),
        ([primary("a", 3), primary("b", 2, 0)], "b"),
        ([primary("a", 2, 3), standby("b", 2, 4)], None),
        ([primary("a", 2, 4), standby("b", 3, 3)], "a"),
        ([standby("a", 1), standby("b", 1)], None),
        ([SILENT], None),
        ([], None),
    ],
)
def test_the_actual_primary_is_the_only_one_with_the_newest_epoch_and_timeline(
    nodes: list[Node], expected: str | None
) -> None:
    truth = PoolFacts(None, tuple(nodes)).truth
    assert (truth.name if truth else None) == expected


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        ([primary("a", 1), standby("b", 1), SILENT], ["a", "b"]),
        ([primary("a", 1), primary("b", 2), SILENT], ["b"]),
        ([standby("a", 1), standby("b", 1), SILENT], ["a", "b", "c"]),
        ([], ["a", "b", "c"]),
    ],
)
def test_pgpool_starts_without_deposed_and_silent_instances(nodes: list[Node], expected: list[str]) -> None:
    facts = PoolFacts(None, tuple(nodes))
    assert [name for name in "abc" if facts.starts_as_up(name)] == expected


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        ([primary("a", 2, 3), standby("b", 2, 4)], True),
        ([primary("a", 2, 4), standby("b", 2, 4)], False),
        ([primary("a", 2, 4), standby("b", 3, 3)], False),
        ([primary("a", 2), standby("b", 2, 4)], False),
        ([primary("a", 2), standby("b", 3)], False),
        ([standby("a", 2, 3), primary("b", 2, 4)], False),
        ([SILENT], False),
    ],
)
def test_a_primary_of_an_older_epoch_is_deposed(nodes: list[Node], expected: bool) -> None:
    assert PoolFacts(None, tuple(nodes)).deposed("a") is expected


def test_the_log_line_names_the_primary_and_what_is_out_of_order():
    view = (Backend(0, "b", "up", "primary"), Backend(1, "c", "down", "standby"))
    assert PoolFacts(view, (primary("a", 2, 4), SILENT)).describe() == (
        "a is primary of epoch 4; pgpool sends writes to b; no answer from c; pgpool does not use c"
    )
    assert "a refuses the agent's login" in PoolFacts(view, (Node("a", error="x", refuses=True),)).describe()
