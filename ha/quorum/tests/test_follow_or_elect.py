from dataclasses import replace

import pytest

from ha.quorum.candidacy import EpochState
from ha.quorum.follow_or_elect import (
    Follow,
    Reclone,
    Release,
    StartElection,
    Stay,
    StepDown,
    follow,
    may_take_over,
    next_action,
    release,
    why_not_follow,
)
from ha.quorum.record import GENESIS, Epoch, Lost, Memory, Quorum, Record, Term
from ha.quorum.vote import Bound, Facts, Peer

QUORUM = Quorum(2, 3, 1)
STANDBY = Record(promise=Epoch(0), floor=Epoch(0))
HOLDING = Record(promise=Epoch(4), floor=Epoch(0), holds=frozenset({Epoch(4)}))
CLOSED = Record(promise=Epoch(4), floor=Epoch(0), closed=Epoch(4))
ASKING = Record(promise=Epoch(4), floor=Epoch(0), asking=Epoch(4), holds=frozenset({Epoch(4)}))
LEADER = Peer(0, GENESIS, primary_in_epoch=Epoch(0))
NEWER = Peer(1, Record(promise=Epoch(4), floor=Epoch(4), leading=Epoch(4)), primary_in_epoch=Epoch(4))
ALONE = Facts()


def move(
    memory: Memory, facts: Facts, *peers: Peer, election_due: bool = False, quorum: Quorum = QUORUM
) -> object:
    return next_action(quorum, memory, facts, peers, election_due=election_due)


def test_a_standby_follows_the_newest_primary() -> None:
    assert move(STANDBY, ALONE, LEADER, NEWER) == Follow(1, Epoch(4))
    assert isinstance(move(STANDBY, Facts(following=Epoch(4)), LEADER, NEWER, election_due=True), Stay)


def test_a_voter_follows_no_older_primary_and_eventually_starts_an_election() -> None:
    facts = Facts(following=None)
    owner = Peer(1, ASKING)
    assert isinstance(move(HOLDING, facts, LEADER, owner), Stay)
    assert isinstance(move(HOLDING, facts, LEADER, owner, election_due=True), StartElection)


def test_a_voter_is_released_when_the_candidate_closes_its_epoch() -> None:
    assert move(HOLDING, ALONE, LEADER, Peer(1, CLOSED)) == Release(((Epoch(4), EpochState.CLOSED),))
    assert move(HOLDING, ALONE, Peer(0, CLOSED), election_due=False) != Release(
        ((Epoch(4), EpochState.CLOSED),)
    )


def test_without_a_primary_an_election_starts_when_it_is_due() -> None:
    assert isinstance(move(STANDBY, ALONE, Peer(1, STANDBY)), Stay)
    assert isinstance(move(STANDBY, ALONE, Peer(1, STANDBY), election_due=True), StartElection)
    assert isinstance(
        move(STANDBY, Facts(has_complete_data=False), Peer(1, STANDBY), election_due=True), Stay
    )
    assert isinstance(move(ASKING, ALONE, election_due=True, quorum=Quorum(1, 3, 1)), Stay)


@pytest.mark.parametrize(
    ("facts", "peer", "stops"),
    [
        pytest.param(Facts(primary=True, confirming=1), NEWER, True, id="a peer is primary in a newer epoch"),
        pytest.param(
            Facts(primary=True, confirming=1),
            Peer(1, Record(promise=Epoch(5), floor=Epoch(5))),
            True,
            id="a peer followed a newer epoch",
        ),
        pytest.param(
            Facts(primary=True), Peer(1, HOLDING), True, id="no standbys, and a peer voted for a higher epoch"
        ),
        pytest.param(
            Facts(primary=True, confirming=1),
            Peer(1, HOLDING),
            False,
            id="a peer voted, but the standbys acknowledge",
        ),
        pytest.param(Facts(primary=True), Peer(1, STANDBY), False, id="no standbys and no candidate"),
        pytest.param(Facts(primary=True), Peer(1, Lost("torn")), False, id="a peer with a lost record"),
    ],
)
def test_a_primary_steps_down_for_a_newer_primary_or_for_a_higher_hold_if_it_lacks_standbys(
    facts: Facts, peer: Peer, stops: bool
) -> None:
    assert isinstance(move(GENESIS, facts, peer, quorum=Quorum(0, 3, 1)), StepDown if stops else Stay)


def test_a_primary_that_has_promised_a_higher_epoch_steps_down() -> None:
    granted = replace(GENESIS, promise=Epoch(4), holds=frozenset({Epoch(4)}))
    assert isinstance(move(granted, Facts(primary=True, confirming=1)), StepDown)


def test_an_instance_without_its_record_waits_for_all_others_and_a_primary() -> None:
    lost = Lost("torn")
    follower = Peer(1, STANDBY)
    begin = move(lost, ALONE, LEADER, follower)
    assert isinstance(begin, Reclone)
    assert (begin.ordinal, begin.record.promise) == (0, 0)
    assert isinstance(move(lost, ALONE, LEADER), Stay)
    assert isinstance(move(lost, ALONE, follower, replace(LEADER, primary_in_epoch=None)), Stay)
    assert isinstance(move(lost, ALONE, LEADER, Peer(1, ASKING)), Stay)


def test_only_the_last_followed_primary_may_request_a_switchover() -> None:
    assert may_take_over(STANDBY, Epoch(0))
    assert not may_take_over(Record(promise=Epoch(4), floor=Epoch(4)), Epoch(0))
    assert not may_take_over(Lost("torn"), Epoch(0))


HELD = Record(promise=Epoch(7), floor=Epoch(3), holds=frozenset({Epoch(5), Epoch(7)}))
HISTORY = (Term(Epoch(0), 0, 1), Term(Epoch(7), 100, 2))


@pytest.mark.parametrize(("word", "ends"), [(w, w is EpochState.CLOSED) for w in EpochState])
def test_a_hold_ends_only_when_its_candidate_reports_it_closed(word: EpochState, ends: bool) -> None:
    assert (Epoch(5) not in release(HELD, {Epoch(5): word}).holds) is ends
    assert Epoch(7) in release(HELD, {Epoch(5): word}).holds


@pytest.mark.parametrize(
    ("epoch", "allowed"),
    [(Epoch(0), False), (Epoch(3), False), (Epoch(5), False), (Epoch(7), True), (Epoch(9), True)],
)
def test_no_primary_below_the_floor_or_a_hold_is_followed(epoch: Epoch, allowed: bool) -> None:
    assert (why_not_follow(HELD, epoch) is None) is allowed
    assert isinstance(follow(HELD, epoch, None), Bound) is allowed


def test_after_its_holds_are_closed_an_instance_returns_to_the_old_primary() -> None:
    free = replace(HELD, holds=frozenset())
    assert isinstance(follow(free, Epoch(3), None), Bound)
    assert isinstance(follow(free, Epoch(0), None), str)


def test_following_raises_floor_and_promise() -> None:
    bound = follow(HELD, Epoch(9), HISTORY)
    assert isinstance(bound, Bound)
    assert (bound.record.floor, bound.record.promise, bound.record.holds) == (9, 9, frozenset())
    assert bound.record.history == HISTORY
    assert bound.acts == ()


def test_following_an_older_epoch_does_not_lower_the_promise() -> None:
    bound = follow(replace(HELD, holds=frozenset()), Epoch(3), None)
    assert isinstance(bound, Bound)
    assert (bound.record.promise, bound.record.history) == (7, HELD.history)


def test_a_candidate_follows_a_newer_primary_and_closes_its_epoch() -> None:
    candidate = Record(promise=Epoch(4), asking=Epoch(4), holds=frozenset({Epoch(4)}))
    bound = follow(candidate, Epoch(5), None)
    assert isinstance(bound, Bound)
    assert (bound.record.asking, bound.record.closed) == (None, 4)
    assert isinstance(follow(candidate, Epoch(3), None), str)


def test_an_instance_follows_neither_itself_nor_without_a_record() -> None:
    assert isinstance(follow(GENESIS, Epoch(0), None), str)
    assert follow(Lost("torn"), Epoch(5), None) == "torn"
