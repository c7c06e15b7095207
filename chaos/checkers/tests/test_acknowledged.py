from dataclasses import replace

import pytest

from chaos.checkers.tests.made import holds, indexed, op, read
from kube_flask.chaos.checkers.acknowledged import (
    convergence,
    duplicated,
    fresh_reads,
    lost,
    non_monotonic_read,
    shown_then_lost,
    stale_read,
    unexpected,
)
from kube_flask.chaos.checkers.verdict import EXAMPLES
from kube_flask.chaos.events import Event, Outcome, Present, Read


@pytest.mark.parametrize(
    ("outcome", "present", "expected"),
    [
        ("ok", ["v"], 0),
        ("ok", [], 1),  # an acknowledged write is missing
        ("ok", ["b"], 1),
        ("unknown", [], 0),
        ("unknown", ["v"], 0),
        ("fail", [], 0),
    ],
)
def test_only_what_was_acknowledged_can_be_lost(outcome: Outcome, present: list[str], expected: int) -> None:
    assert len(lost(indexed(op("v", 1, outcome), holds(*present)))) == expected


def test_a_write_that_was_acknowledged_with_a_warning_can_be_lost() -> None:
    warned = replace(op("v", 1), error="WARNING: canceling wait for synchronous replication")
    assert len(lost(indexed(warned, holds()))) == 1


@pytest.mark.parametrize("step", [1, -1])
def test_a_row_that_only_a_retry_was_told_about_can_be_lost(step: int) -> None:
    attempts = [op("v", 1, "unknown"), op("v", 2, server="a", workload="w@retry")][::step]
    history = indexed(attempts, holds())
    assert lost(history)[0].examples == ("v (w@retry, acknowledged at +2.000 s by a) is not on a, b",)
    assert history.twice == []
    assert lost(indexed(attempts, holds("v"))) == []


def test_the_row_of_a_retry_does_not_replace_one_that_was_read() -> None:
    retry = op("v@retry-1", 3, workload="w@retry")
    history = indexed(op("v", 1, "unknown"), read("v", 2, found=True), retry, holds("v@retry-1"))
    assert (len(shown_then_lost(history)), lost(history), unexpected(history)) == (1, [], [])


def test_an_incomplete_read_back_loses_nothing() -> None:
    assert lost(indexed(op("v", 1), Present("a", "ledger", 9, (), last=False))) == []


def test_a_lost_write_names_the_instances_that_lack_it() -> None:
    history = indexed(op("v", 3, server="a"), holds("v", members="b"), holds(members="a"))
    assert lost(history)[0].examples == ("v (w, acknowledged at +3.000 s by a) is not on a",)


def test_todo_writes_are_checked_against_the_todos_table() -> None:
    write = op("v", 1, workload="todos")
    assert lost(indexed(write, holds("v", of="todos"))) == []
    assert lost(indexed(write, holds("v"), holds(of="todos"))) != []


@pytest.mark.parametrize(
    ("outcome", "present", "expected"),
    [
        ("ok", ["v"], 0),
        ("unknown", ["v"], 0),
        ("fail", [], 0),
        ("fail", ["v"], 1),  # the write was reported as definitely failed
        ("ok", ["v", "ghost"], 1),
    ],
)
def test_a_row_without_a_possible_write_is_unexpected(
    outcome: Outcome, present: list[str], expected: int
) -> None:
    found = unexpected(indexed(op("v", 1, outcome), holds(*present, members="a")))
    assert sum(one.count for one in found) == expected


@pytest.mark.parametrize(("present", "count"), [([], 0), (["v", "b"], 0), (["v", "b", "v"], 1)])
def test_a_value_is_stored_once(present: list[str], count: int) -> None:
    found = duplicated(indexed(holds(*present, members="a")))
    assert sum(one.count for one in found) == count


def test_a_row_that_was_read_must_not_be_lost() -> None:
    assert shown_then_lost(indexed(op("v", 1, "unknown"), read("v", 2, True), holds())) != []
    assert shown_then_lost(indexed(op("v", 1, "unknown"), read("v", 2, False), holds())) == []


def test_a_second_read_back_replaces_the_first() -> None:
    history = indexed(op("v", 1), holds("v"), holds("v"))
    assert duplicated(history) == lost(history) == []


def test_a_read_back_in_parts_is_joined() -> None:
    parts = [Present(m, "ledger", 9, (v,), last) for m in "ab" for v, last in (("v", False), ("w", True))]
    history = indexed(op("v", 1), op("w", 1), parts)
    assert lost(history) == convergence(history) == []


def test_instances_that_differ_are_named() -> None:
    found = convergence(indexed(holds("v", "w", members="a"), holds("w", "w", members="b")))
    assert found[0].examples == ("v (ledger) is on a, not on b", "w (ledger) is not equally often on all")


@pytest.mark.parametrize(("one", "other"), ["ab", "ba"])
def test_divergence_is_found_whichever_instance_has_the_extra_row(one: str, other: str) -> None:
    assert len(convergence(indexed(holds("v", members=one), holds(members=other)))) == 1


def test_all_violations_are_counted_and_the_earliest_are_shown() -> None:
    [found] = lost(indexed([op(f"v{number}", 9 - number / 10) for number in range(9)], holds()))
    assert found.count == 9
    assert [example[:2] for example in found.examples] == [f"v{number}" for number in (8, 7, 6, 5, 4)]
    assert len(found.examples) == EXAMPLES


@pytest.mark.parametrize(
    ("events", "stale"),
    [
        ([op("v", 1, session="s"), read("v", 2, found=False)], True),
        ([op("v", 1, session="s"), read("v", 2, found=True)], False),
        ([op("v", 1, session="t"), read("v", 2, found=False)], False),  # another session's write
        (
            [op("v", 1, session="s"), read("v", 2, found=False, fresh=False)],
            False,
        ),  # the endpoint does not guarantee read-your-writes (fresh=False)
        ([op("v", 1, session=""), read("v", 2, found=False, session="")], False),  # no shared session
        ([op("v", 2, session="s", sent=1), read("v", 1.5, found=False)], False),  # not acknowledged yet
        ([op("v", 1, "unknown", session="s"), read("v", 2, found=False)], False),
    ],
)
def test_a_session_sees_its_own_acknowledged_writes(events: list[Event], stale: bool) -> None:
    assert bool(stale_read(indexed(events))) == stale
    assert bool(stale_read(indexed(reversed(events)))) == stale


@pytest.mark.parametrize(
    ("events", "gone"),
    [
        ([read("v", 1, found=True), read("v", 2, found=False)], True),
        ([read("v", 1, found=False), read("v", 2, found=True)], False),
        ([read("v", 1, found=True, session="t"), read("v", 2, found=False)], False),
        ([read("v", 1, found=True, fresh=False), read("v", 2, found=False)], True),
        ([read("v", 1, found=True), read("v", 2, found=False, fresh=False)], False),
        ([read("v", 1, found=True), read("w", 2, found=False)], False),
        ([read("v", 1, found=True), read("v", 1.001, found=False)], False),  # the reads overlap
        ([read("v", 1, found=True), read("v", 2, found=False), read("v", 3, found=True)], True),
        ([replace(read("v", 1, found=True), outcome="unknown"), read("v", 2, found=False)], False),
    ],
)
def test_a_session_keeps_seeing_what_it_has_read(events: list[Read], gone: bool) -> None:
    assert bool(non_monotonic_read(indexed(events))) == gone
    assert bool(non_monotonic_read(indexed(reversed(events)))) == gone


def test_reads_that_could_be_stale_are_counted() -> None:
    reads = [
        read("v", 1, found=True),
        read("v", 2, found=True, session=""),
        read("v", 3, found=True, fresh=False),
    ]
    assert fresh_reads(indexed(reads)) == reads[:1]
