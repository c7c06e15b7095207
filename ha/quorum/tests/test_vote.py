from dataclasses import replace
from typing import Any

import pytest

from ha.quorum.record import (
    GENESIS,
    Epoch,
    Lost,
    Memory,
    Position,
    Quorum,
    Record,
    Term,
    memory_from_json,
    memory_to_json,
)
from ha.quorum.vote import (
    Act,
    Answer,
    Bound,
    Facts,
    Granted,
    Refused,
    Request,
    Silent,
    answer,
    answer_from_json,
    answer_to_json,
    consider,
    request_from_json,
    request_to_json,
)

QUORUM = Quorum(2, 3, 1)
STANDBY = Record(promise=Epoch(3), floor=Epoch(3), history=(Term(Epoch(0), 0), Term(Epoch(3), 100)))
STREAMING = Facts(receiving=True, following=Epoch(3), lsn=150)
DETACHED = Facts(lsn=150)
SIX = Epoch(6)


def bound(record: Record, facts: Facts, epoch: Epoch = SIX) -> Bound:
    result = consider(QUORUM, record, facts, Request(epoch))
    assert isinstance(result, Bound)
    return result


def test_a_voter_records_promise_and_hold_and_detaches_before_it_answers() -> None:
    vote = bound(STANDBY, STREAMING)
    assert (vote.record.promise, vote.record.holds) == (SIX, frozenset({SIX}))
    assert vote.acts == (Act.DETACH,)


def test_a_vote_keeps_earlier_holds() -> None:
    held = replace(STANDBY, promise=Epoch(5), holds=frozenset({Epoch(5)}))
    assert bound(held, DETACHED).record.holds == {Epoch(5), SIX}


def test_a_primary_without_its_standbys_stops_before_it_votes() -> None:
    vote = bound(GENESIS, Facts(primary=True, lsn=150))
    assert vote.acts == (Act.STOP_PRIMARY, Act.DETACH)


def test_voting_for_another_candidate_closes_the_own_election() -> None:
    candidate = replace(STANDBY, promise=Epoch(5), asking=Epoch(5), holds=frozenset({Epoch(5)}))
    record = bound(candidate, DETACHED).record
    assert (record.asking, record.closed, record.holds) == (None, Epoch(5), frozenset({SIX}))


@pytest.mark.parametrize("epoch", [Epoch(0), Epoch(3), Epoch(1)])
def test_nothing_up_to_the_promise_is_granted(epoch: Epoch) -> None:
    refused = consider(QUORUM, STANDBY, DETACHED, Request(epoch))
    assert isinstance(refused, Refused)
    assert refused.seen == Epoch(3)


def test_the_same_candidate_may_ask_again() -> None:
    once = bound(STANDBY, STREAMING).record
    assert bound(once, DETACHED).record == once


def test_a_released_vote_is_not_given_again() -> None:
    released = replace(STANDBY, promise=SIX)
    assert isinstance(consider(QUORUM, released, DETACHED, Request(SIX)), Refused)


@pytest.mark.parametrize(
    ("facts", "refused"),
    [
        pytest.param(Facts(primary=True, confirming=1), True, id="a primary whose standbys acknowledge"),
        pytest.param(Facts(primary=True, confirming=0), False, id="a primary without standbys"),
        pytest.param(Facts(primary=True, settling=True), True, id="a primary that was just promoted"),
        pytest.param(
            Facts(receiving=True, progressing_epoch=Epoch(0)),
            True,
            id="a standby whose primary reports progress",
        ),
        pytest.param(Facts(receiving=True), False, id="a standby that is only connected"),
        pytest.param(Facts(voted_for=Epoch(5)), True, id="one that has just voted for another candidate"),
    ],
)
def test_an_instance_with_a_working_primary_refuses_and_records_nothing(facts: Facts, refused: bool) -> None:
    assert isinstance(consider(QUORUM, GENESIS, facts, Request(SIX)), Refused) is refused


@pytest.mark.parametrize(("handoff", "refused"), [(Epoch(3), False), (Epoch(0), True), (None, True)])
def test_only_a_switchover_from_the_same_primary_overrides_its_report_of_progress(
    handoff: Epoch | None, refused: bool
) -> None:
    assured = replace(STREAMING, progressing_epoch=Epoch(3))
    assert isinstance(consider(QUORUM, STANDBY, assured, Request(SIX, handoff)), Refused) is refused


def test_a_switchover_overrides_a_recent_vote_for_another_candidate() -> None:
    voted_for = replace(DETACHED, voted_for=Epoch(5))
    assert consider(QUORUM, STANDBY, voted_for, Request(SIX)) == Refused(
        "this instance has just voted for epoch 5", STANDBY.highest, taken=True
    )
    assert isinstance(consider(QUORUM, STANDBY, voted_for, Request(SIX, Epoch(3))), Bound)


def test_with_five_instances_a_primary_with_one_standby_does_not_refuse() -> None:
    facts = Facts(primary=True, confirming=1)
    assert isinstance(consider(Quorum(0, 5, 2), GENESIS, facts, Request(SIX)), Bound)


def test_an_unfinished_clone_or_a_lost_record_neither_votes_nor_refuses() -> None:
    assert isinstance(consider(QUORUM, STANDBY, Facts(has_complete_data=False), Request(SIX)), Silent)
    assert isinstance(consider(QUORUM, Lost("torn"), DETACHED, Request(SIX)), Silent)
    assert isinstance(answer(Lost("torn"), DETACHED, SIX), Silent)


@pytest.mark.parametrize(
    "facts",
    [
        pytest.param(replace(DETACHED, receiving=True), id="a walreceiver is left"),
        pytest.param(replace(DETACHED, primary=True), id="its primary is still stopping"),
        pytest.param(replace(DETACHED, replayed=False), id="it still replays"),
        pytest.param(replace(DETACHED, replayed=False, flushed=200, receiving=True), id="its backlog grows"),
        pytest.param(replace(DETACHED, has_complete_data=False), id="a rewind is unfinished"),
    ],
)
def test_a_position_that_may_still_change_is_not_reported(facts: Facts) -> None:
    assert isinstance(answer(bound(STANDBY, STREAMING).record, facts, SIX), Silent)


def test_the_position_names_the_writer_of_the_last_record() -> None:
    record = bound(STANDBY, STREAMING).record
    assert answer(record, DETACHED, SIX) == Granted(SIX, Position(Epoch(3), 150), history=record.history)
    assert answer(record, replace(DETACHED, lsn=100), SIX).position == (0, 100)


def test_a_voter_with_a_replay_backlog_reports_its_flushed_position() -> None:
    behind = replace(DETACHED, replayed=False, lsn=90, flushed=150)
    assert answer(bound(STANDBY, STREAMING).record, behind, SIX).position == (3, 150)


def test_a_vote_superseded_by_a_higher_one_is_refused() -> None:
    overtaken = bound(bound(STANDBY, STREAMING).record, DETACHED, Epoch(7)).record
    assert isinstance(answer(overtaken, DETACHED, SIX), Refused)


@pytest.mark.parametrize("request_", [Request(Epoch(4)), Request(Epoch(4), handoff=Epoch(0))])
def test_a_request_round_trips_through_json(request_: Request) -> None:
    assert request_from_json(request_to_json(request_)) == request_


@pytest.mark.parametrize(
    "raw", [None, [], {}, {"epoch": True, "handoff": None}, {"epoch": "4", "handoff": 1}]
)
def test_a_malformed_request_is_rejected(raw: Any) -> None:
    with pytest.raises(ValueError, match="request"):
        request_from_json(raw)


@pytest.mark.parametrize(
    "answer",
    [
        Granted(Epoch(4), Position(Epoch(3), 1 << 40)),
        Granted(Epoch(4), Position(Epoch(0), 5), 3, GENESIS.history),
        Refused("no", Epoch(7)),
        Refused("no", Epoch(7), taken=True),
        Silent("not yet"),
    ],
)
def test_an_answer_round_trips_through_json(answer: Answer) -> None:
    assert answer_from_json(answer_to_json(answer)) == answer


@pytest.mark.parametrize(
    "raw", [None, 7, {}, {"granted": True, "position": [1, 2]}, {"granted": 4, "position": [1]}]
)
def test_a_malformed_answer_is_not_a_vote(raw: Any) -> None:
    assert isinstance(answer_from_json(raw), Silent)


@pytest.mark.parametrize("memory", [GENESIS, Lost("torn"), Lost("there is none", blank=True)])
def test_a_record_or_its_loss_round_trips_through_json(memory: Memory) -> None:
    assert memory_from_json(memory_to_json(memory)) == memory
