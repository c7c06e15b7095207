from dataclasses import replace

import pytest

from chaos.checkers.tests.made import RUN, acks, fault, holds, indexed, op, primary, read, standby, well
from kube_flask.chaos.checkers.authority import deposed_answer, outside_newest_history
from kube_flask.chaos.checkers.history_index import HistoryIndex
from kube_flask.chaos.events import Event, Sample

OLD: list[Event] = [primary("a", 1), op("first", 1.5, server="a"), *fault(2)]
NEW: list[Event] = [primary("b", 4, timeline=2), op("new", 4.5, server="b")]
SILENT = Sample("a", 6, 1, "silent")


def test_a_write_missing_on_the_newest_primary_names_its_server_and_time() -> None:
    history = indexed(OLD, NEW, op("bad", 6, server="a"), holds("first", "new"))
    [found] = outside_newest_history(history)
    assert found.what.endswith("in the history of b, the newest primary that acknowledged")
    assert found.examples == ("bad (w) acknowledged by a, 1.500 s after the first of b",)


def test_a_late_acknowledgement_is_harmless_if_the_newest_primary_has_the_write() -> None:
    history = indexed(
        OLD, NEW, op("late", 9, server="a", sent=1.9), holds("first", "new", "late"), bounds={"deposed": 1}
    )
    assert outside_newest_history(history) == []
    assert deposed_answer(history) == ([], {"deposed_s": 0})


def test_an_instance_that_was_promoted_and_never_acknowledged_is_not_the_newest() -> None:
    silent = [standby("a", 4.9), primary("a", 5, timeline=3)]
    history = indexed(
        OLD, NEW, silent, op("b", 6, server="b"), holds("first", members="a"), holds("b", members="b")
    )
    [found] = outside_newest_history(history)
    assert " of b," in found.what


def test_an_epoch_ranks_above_a_timeline() -> None:
    two = [primary("a", 1, timeline=9, epoch=1), primary("b", 2, timeline=2, epoch=2)]
    writes = [op("x", 1.5, server="a"), op("y", 2.5, server="b")]
    [found] = outside_newest_history(indexed(two, writes, holds("x", members="a"), holds("y", members="b")))
    assert [example[:1] for example in found.examples] == ["x"]


@pytest.mark.parametrize(
    ("one", "other", "outside"),
    [
        (primary("a", 1, timeline=2), primary("b", 2, timeline=2), "x"),  # b acknowledged last, so it wins
        (
            primary("a", 1, timeline=3),
            primary("b", 2, timeline=2, epoch=5),
            "y",
        ),  # epochs are ignored unless both primaries have one
    ],
)
def test_which_primary_counts_when_terms_are_equal(one: Event, other: Event, outside: str) -> None:
    writes = [op("x", 5, server="a"), op("y", 6, server="b")]
    history = indexed(one, other, writes, holds("x", members="a"), holds("y", members="b"))
    [found] = outside_newest_history(history)
    assert [example[:1] for example in found.examples] == [outside]


def test_a_second_primary_in_the_same_term_is_reported() -> None:
    assert deposed_answer(indexed(primary("a", 1), primary("b", 5)))[1] == {"deposed_s": 4}


@pytest.mark.parametrize(
    ("answer", "took"),
    [
        (op("x", 5, server="a", sent=4.9), 3),
        (op("x", 5, server="a", sent=3.9), 0),  # sent before there was another primary
        (primary("a", 5), 3),
        (read("x", 5, True, server="a"), 3.01),
        (op("x", 5, server="b", sent=4.9), 0),
        (op("x", 5, "unknown", server="a", sent=4.9), 0),
        (op("x", 5, server="pgpool-x2x5z", sent=4.9), 0),  # not an instance
        (acks(5)[0], 0),  # the server is unknown
    ],
)
def test_a_deposed_primarys_answers_are_timed_from_the_fault(answer: Event, took: float) -> None:
    for bound, seen in ((took + 0.1, False), (took - 0.1, took > 0)):
        found, figures = deposed_answer(indexed(OLD, NEW, answer, bounds={"deposed": bound}))
        assert bool(found) == seen
        assert figures["deposed_s"] == pytest.approx(took)


@pytest.mark.parametrize(
    ("then", "late"),
    [
        ([SILENT], True),
        ([replace(SILENT, at=4.8), SILENT], True),  # a was primary until it went silent
        ([standby("a", 6)], False),  # a may already have been a standby when it answered
        ([primary("a", 6, timeline=3)], False),  # a may already have been promoted again
        ([replace(SILENT, at=5.5), primary("a", 6, timeline=3)], False),
    ],
)
def test_a_read_counts_as_deposed_only_if_its_server_was_primary_around_it(
    then: list[Event], late: bool
) -> None:
    found, _ = deposed_answer(indexed(OLD, NEW, read("x", 5, True, server="a"), then, bounds={"deposed": 1}))
    assert bool(found) == late


def test_a_standby_may_answer_reads() -> None:
    history = indexed(
        OLD, standby("b", 1.1), primary("a", 1.2), read("x", 1.3, True, server="b"), bounds={"deposed": 0}
    )
    assert deposed_answer(history) == ([], {})


def test_without_a_fault_answers_are_timed_from_the_promotion() -> None:
    _, figures = deposed_answer(indexed(primary("a", 1), NEW, primary("a", 5.5)))
    assert figures == {"deposed_s": 1.5}


@pytest.mark.parametrize(
    ("confirmed", "standbys", "took"),
    [
        ([], 1, 13),  # the primary has been cut off since the fault
        ([op("x", 14, server="a", sent=13.8)], 1, 1.2),  # a standby acknowledged despite packet loss
        ([op("x", 14, server="a", sent=13.8)], 0, 13),  # asynchronous: no standby had to acknowledge
        ([op("x", 14, "unknown", server="a", sent=13.8)], 1, 13),
        ([op("x", 14, server="b", sent=13.8)], 1, 13),
        ([op("x", 14, server="a", sent=13.8, workload="w@retry")], 1, 13),  # it may have written nothing
        ([replace(op("x", 14, server="a", sent=13.8), error="WARNING: canceling wait")], 1, 13),
    ],
)
def test_a_primary_is_not_deposed_while_a_standby_acknowledges(
    confirmed: list[Event], standbys: int, took: float
) -> None:
    # With 30 % packet loss, it can take 14 s until another instance is promoted.
    events = [primary("a", 1), *fault(2), *confirmed, primary("b", 14.5, timeline=2), primary("a", 15)]
    history = HistoryIndex([replace(RUN, sync_standbys=standbys, bounds={"deposed": 5}), *events])
    found, figures = deposed_answer(history)
    assert figures["deposed_s"] == pytest.approx(took)
    assert bool(found) == (took > 5)


def test_a_primary_promoted_after_the_fault_was_not_deposed_by_that_fault() -> None:
    # Two instances win elections one after the other, but the first winner's promotion is observed last.
    old = [primary("a", 1, epoch=3), *fault(2)]
    outvoted = [primary("b", at, timeline=2, epoch=4) for at in (7, 8)]
    newest = [primary("a", 6.5, timeline=2, epoch=6)]
    assert deposed_answer(indexed(old, newest, outvoted)) == ([], {"deposed_s": 1.5})
    seen_before = [primary("b", 6, timeline=2, epoch=4)]
    assert deposed_answer(indexed(old, seen_before, newest, outvoted)) == ([], {"deposed_s": 1.5})


def on_node(*times: float) -> list[Event]:
    return [replace(primary("a", at), where="node") for at in times]


def test_a_frozen_primarys_time_counts_from_its_thaw() -> None:
    # A frozen primary can answer in the 0.3 s between its thaw and the return of the heal command.
    paused = [*fault(2, healed=20, name="node-paused", on="worker"), *on_node(19.5)]
    from_outside = [replace(SILENT, at=float(at)) for at in range(3, 19)]
    frozen = [*on_node(1.9, 2.1), *paused, *from_outside]
    kept = indexed(OLD, NEW, frozen, read("queued", 19.4, True, server="a"), bounds={"deposed": 5})
    found, figures = deposed_answer(kept)
    assert not found
    assert figures["deposed_s"] == pytest.approx(0.1)
    late = indexed(OLD, NEW, frozen, on_node(20.5, 21.5, 22.5, 23.5, 24.5, 25), bounds={"deposed": 5})
    assert len(deposed_answer(late)[0]) == 1
    # A gap in the samples after the freeze is not frozen time.
    unasked = indexed(OLD, NEW, frozen, well(20.2), on_node(20.5, 25.9), bounds={"deposed": 5})
    assert len(deposed_answer(unasked)[0]) == 1
    # Time that the node was frozen before its primary was deposed is not subtracted.
    asleep = indexed(OLD, NEW, on_node(1.5), paused, on_node(21.5))
    assert deposed_answer(asleep)[1]["deposed_s"] == pytest.approx(2)


def test_a_gap_in_the_samples_without_a_freeze_is_not_frozen_time() -> None:
    cut = [*on_node(1.9, 2.1), *fault(2, healed=20, name="node-cut", on="worker"), *on_node(19.5)]
    assert len(deposed_answer(indexed(OLD, NEW, cut, bounds={"deposed": 5}))[0]) == 1


def test_two_timelines_of_one_number_are_told_apart_by_their_epochs() -> None:
    # If a new primary is deposed before any standby follows it, its successor gets the same timeline number.
    two = [primary("a", 1, timeline=67, epoch=546), primary("b", 2, timeline=67, epoch=548)]
    later = [primary("a", 1.5, timeline=67, epoch=None), primary("b", 20, timeline=67, epoch=548)]
    assert deposed_answer(indexed(two, later, bounds={"deposed": 5})) == ([], {"deposed_s": 0})
    assert deposed_answer(indexed(two, [primary("a", 20, timeline=67)], bounds={"deposed": 5}))[0]


@pytest.mark.parametrize(
    ("faults", "answers_at", "took"),
    [
        pytest.param(["link-lossy"], 4.5, 0.5, id="it stops soon after the promotion"),
        pytest.param(["link-lossy"], 10, 6, id="it goes on answering"),
        pytest.param(["members-cut"], 4.5, 2.5, id="a partition counts from the fault"),
        pytest.param(["link-lossy", "members-cut"], 4.5, 1.5, id="also after packet loss"),
    ],
)
def test_after_packet_loss_the_time_counts_from_the_promotion(faults, answers_at, took) -> None:
    marks = [mark for n, name in enumerate(faults) for mark in fault(2 + n, name=name)]
    history = indexed(primary("a", 1), marks, NEW, primary("a", answers_at), bounds={"deposed": 5})
    found, figures = deposed_answer(history)
    assert (bool(found), figures) == (took > 5, {"deposed_s": took})
