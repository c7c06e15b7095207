import pytest

from ha.quorum.record import NEVER, Epoch, Position, Quorum, Record, Term
from ha.quorum.timeline import (
    RejoinMethod,
    comparable,
    extends_history,
    fork_point,
    lacks_initial_data,
    noted_timeline,
    opens_at_once,
    position,
    rejoin_method,
)

HISTORY = (Term(Epoch(0), 0, 1), Term(Epoch(7), 100, 2))


def test_the_epoch_of_a_record_is_known_before_the_row_that_names_it() -> None:
    record = Record(history=HISTORY)
    assert position(record, 100) == (0, 100)
    assert position(record, 101) == (7, 101)


@pytest.mark.parametrize(
    ("other", "counted"),
    [
        pytest.param([(0, 0), (15, 130)], (0, 100), id="a later primary was elected without epoch 7"),
        pytest.param([(0, 0), (7, 100), (15, 110)], (7, 120), id="a later primary has only a part of it"),
        pytest.param([(0, 0), (5, 130)], (7, 120), id="the other history is older"),
    ],
)
def test_wal_of_a_skipped_epoch_does_not_count(other, counted) -> None:
    theirs = Position(Epoch(0), 105), [Term(*term) for term in other]
    assert comparable({"a": (Position(Epoch(7), 120), HISTORY), "b": theirs}) == {"a": counted, "b": (0, 105)}


def test_all_wal_counts_beside_a_vote_without_a_history() -> None:
    newest = Position(Epoch(0), 105), (HISTORY[0], Term(Epoch(15), 130))
    ends = comparable(
        {"a": (Position(Epoch(7), 120), HISTORY), "b": newest, "c": (Position(Epoch(7), 110), ())}
    )
    assert ends == {"a": (7, 120), "b": (0, 105), "c": (7, 110)}


@pytest.mark.parametrize(
    ("lsn", "timeline", "lacks"),
    [
        pytest.param(50, 2, True, id="a copy is behind the first primary"),
        pytest.param(50, 3, False, id="it has reached that primary's timeline"),
        pytest.param(100, 1, False, id="it was upgraded with hard links, and has received no WAL since"),
    ],
)
def test_only_a_copy_that_is_behind_lacks_the_initial_data(lsn: int, timeline: int, lacks: bool) -> None:
    record = Record(history=(Term(Epoch(0), 0, 3), Term(Epoch(7), 100, 2)))
    assert lacks_initial_data(record, lsn, timeline) is lacks


@pytest.mark.parametrize(
    ("quorum", "was_open", "forced", "opens"),
    [
        pytest.param(Quorum(1, 3, 1), True, False, True, id="it was a standby that served clients"),
        pytest.param(Quorum(1, 3, 1), False, False, False, id="it has restarted or fetched WAL"),
        pytest.param(Quorum(1, 5, 2), True, False, False, id="two of five may have its last rows"),
        pytest.param(Quorum(1, 5, 2), False, True, True, id="promoted by unlock"),
    ],
)
def test_when_a_new_primary_accepts_clients_before_its_standbys_acknowledge(
    quorum: Quorum, was_open: bool, forced: bool, opens: bool
) -> None:
    record = Record(promise=Epoch(7), floor=Epoch(7), leading=Epoch(7), forced=Epoch(7) if forced else NEVER)
    assert opens_at_once(record, quorum, was_open=was_open) is opens


MINE = (Term(Epoch(0), 0, 1), Term(Epoch(4), 100, 2))


@pytest.mark.parametrize(
    ("mine", "lsn", "theirs", "way"),
    [
        pytest.param(
            MINE[:1], 100, HISTORY, RejoinMethod.STREAM, id="its WAL ends where the new epoch begins"
        ),
        pytest.param(MINE[:1], 101, HISTORY, RejoinMethod.REWIND, id="its WAL goes beyond the fork"),
        pytest.param(MINE, 100, HISTORY, RejoinMethod.STREAM, id="followed another, and received nothing"),
        pytest.param(MINE, 101, HISTORY, RejoinMethod.CLONE, id="same timeline, other epoch"),
        pytest.param(
            (MINE[0], Term(Epoch(4), 90, 3)),
            95,
            HISTORY,
            RejoinMethod.REWIND,
            id="other timeline, other epoch",
        ),
        pytest.param((MINE[0], Term(Epoch(4), 90)), 95, HISTORY, RejoinMethod.CLONE, id="unknown timeline"),
        pytest.param(HISTORY, 500, HISTORY, RejoinMethod.STREAM, id="the same history"),
        pytest.param(HISTORY[:1], 50, (HISTORY[0],), RejoinMethod.STREAM, id="behind in the same term"),
        pytest.param((), 0, HISTORY, RejoinMethod.CLONE, id="no history"),
    ],
)
def test_divergence_is_decided_by_epochs_and_where_they_began(
    mine: tuple[Term, ...], lsn: int, theirs: tuple[Term, ...], way: RejoinMethod
) -> None:
    assert rejoin_method(mine, lsn, theirs) is way


@pytest.mark.parametrize(
    ("theirs", "expected"),
    [
        pytest.param((*MINE, Term(Epoch(8), 120, 3)), True, id="the same history with one more term"),
        pytest.param((MINE[0], Term(Epoch(4), 100)), True, id="same term, timeline was unknown"),
        pytest.param(HISTORY, False, id="a sibling history"),
        pytest.param(MINE[:1], False, id="a history without the last term"),
    ],
)
def test_a_history_extends_another_only_if_it_has_all_its_terms(
    theirs: tuple[Term, ...], expected: bool
) -> None:
    assert extends_history(MINE, theirs) is expected


def test_the_fork_point_is_where_the_first_history_diverged() -> None:
    assert fork_point(MINE, HISTORY) == 100
    assert fork_point(MINE, MINE[:1]) == 100
    assert fork_point(MINE, MINE) is None


def test_a_winner_records_its_timeline_number() -> None:
    record = Record(history=(Term(Epoch(0), 0, 1), Term(Epoch(4), 100)))
    assert noted_timeline(record, 2).history == (Term(Epoch(0), 0, 1), Term(Epoch(4), 100, 2))
