from dataclasses import replace

import pytest

from ha.quorum.candidacy import (
    RETRY_FOR_S,
    WAIT_FOR_S,
    YIELD_AFTER_S,
    EpochState,
    Next,
    Verdict,
    close,
    count,
    epoch_state,
    lead,
    next_try,
    promised_since,
    start_election,
)
from ha.quorum.record import GENESIS, NEVER, Epoch, Lost, Position, Quorum, Record, Term
from ha.quorum.timeline import RejoinMethod, noted_timeline, rejoin_method
from ha.quorum.vote import Act, Answer, Bound, Facts, Granted, Refused, Silent

QUORUM = Quorum(1, 3, 1)
FOUR = Epoch(4)
CANDIDATE = Record(
    promise=FOUR, asking=FOUR, holds=frozenset({FOUR}), floor=Epoch(0), history=(Term(Epoch(0), 0),)
)
FACTS = Facts(lsn=100)


def granted(lsn: int, epoch: int = 0) -> Granted:
    return Granted(FOUR, Position(Epoch(epoch), lsn))


def test_a_candidate_records_its_own_vote_and_detaches_before_requesting_votes() -> None:
    standby = Record(promise=Epoch(2), holds=frozenset({Epoch(2)}))
    begun = start_election(QUORUM, standby, FACTS, [Epoch(6)])
    assert isinstance(begun, Bound)
    assert begun.record.asking == begun.record.promise == Epoch(16)
    assert begun.record.holds == {Epoch(2), Epoch(16)}
    assert begun.acts == (Act.DETACH,)


def test_a_new_election_closes_the_previous_epoch() -> None:
    begun = start_election(QUORUM, CANDIDATE, FACTS)
    assert isinstance(begun, Bound)
    assert (begun.record.asking, begun.record.closed, begun.record.holds) == (16, 4, frozenset({16}))


@pytest.mark.parametrize("facts", [Facts(primary=True), Facts(has_complete_data=False)])
def test_a_primary_or_an_unfinished_clone_starts_no_election(facts: Facts) -> None:
    assert isinstance(start_election(QUORUM, CANDIDATE, facts), Silent)
    assert isinstance(start_election(QUORUM, Lost("torn"), FACTS), Silent)


@pytest.mark.parametrize(
    ("answers", "allowed", "lost"),
    [
        pytest.param({0: granted(100)}, True, False, id="two of three at the same position"),
        pytest.param({0: granted(100), 2: Silent("replays")}, True, False, id="silence is no refusal"),
        pytest.param({}, False, False, id="alone"),
        pytest.param({0: Silent("stops"), 2: Silent("replays")}, False, False, id="silence is no vote"),
        pytest.param({0: granted(101)}, False, True, id="a voter is ahead"),
        pytest.param(
            {0: granted(101), 2: granted(100)}, True, False, id="enough without the one that is ahead"
        ),
        pytest.param(
            {0: granted(101), 2: Silent("detaches")},
            False,
            False,
            id="one voter is ahead and the other is undecided",
        ),
        pytest.param(
            {0: granted(101), 2: Silent("", heard=False)},
            False,
            True,
            id="one voter is ahead and the other is unreachable",
        ),
        pytest.param({0: granted(101), 2: granted(101)}, False, True, id="both are ahead"),
        pytest.param({0: granted(1, epoch=3)}, False, True, id="a voter has a newer epoch's record"),
        pytest.param({0: granted(100), 2: Refused("no", FOUR)}, False, True, id="one refused"),
        pytest.param(
            {0: Granted(Epoch(1), Position(Epoch(0), 1))}, False, False, id="a vote for another epoch"
        ),
    ],
)
def test_winning_needs_enough_voters_that_are_not_ahead_and_no_refusal(
    answers: dict[int, Answer], allowed: bool, lost: bool
) -> None:
    verdict = count(QUORUM, CANDIDATE, FACTS, answers)
    assert (verdict.allowed, verdict.lost) == (allowed, lost)


@pytest.mark.parametrize(
    ("quorum", "votes"), [(Quorum(1, 5, 2), 3), (Quorum(1, 5, 1), 4), (Quorum(1, 3, 0), 3)]
)
def test_the_votes_that_are_needed_follow_from_n_and_k(quorum: Quorum, votes: int) -> None:
    others = [i for i in range(quorum.members) if i != 1]
    for given in range(quorum.members):
        answers = {i: granted(100) for i in others[:given]}
        assert count(quorum, CANDIDATE, FACTS, answers).allowed is (given + 1 >= votes)


def test_the_candidate_itself_must_be_able_to_vote() -> None:
    receiving = replace(FACTS, receiving=True)
    assert not count(QUORUM, CANDIDATE, receiving, {0: granted(100)}).allowed
    assert count(QUORUM, GENESIS, FACTS, {0: granted(100)}).lost


def test_the_win_is_recorded_before_promotion_and_clears_all_holds() -> None:
    bound = lead(CANDIDATE, FACTS, FOUR)
    assert isinstance(bound, Bound)
    assert (bound.record.leading, bound.record.floor, bound.record.holds) == (4, 4, frozenset())
    assert bound.record.history[-1] == Term(FOUR, 100)
    assert bound.acts == ()


def test_a_followed_primary_that_sent_no_wal_is_dropped_from_the_history() -> None:
    followed = replace(
        CANDIDATE, history=(Term(Epoch(0), 0, 1), Term(Epoch(2), 100, 2), Term(Epoch(3), 140, 2))
    )
    bound = lead(followed, FACTS, FOUR)
    assert isinstance(bound, Bound)
    assert bound.record.history == (Term(Epoch(0), 0, 1), Term(FOUR, 100))
    # A former primary that wrote in epoch 3, on the timeline number that epoch 4 reused, must be cloned.
    theirs = noted_timeline(bound.record, 2).history
    assert rejoin_method(followed.history, 150, theirs) is RejoinMethod.CLONE


def test_a_candidate_that_voted_for_a_higher_epoch_after_the_count_is_not_promoted() -> None:
    since = replace(CANDIDATE, promise=Epoch(5), asking=None, closed=FOUR, holds=frozenset({Epoch(5)}))
    assert isinstance(lead(since, FACTS, FOUR), Refused)
    assert isinstance(lead(close(CANDIDATE), FACTS, FOUR), Refused)
    assert isinstance(lead(Lost("torn"), FACTS, FOUR), Silent)


def test_closing_an_epoch_keeps_the_promise_and_drops_the_hold() -> None:
    closed = close(CANDIDATE)
    assert (closed.promise, closed.closed, closed.asking, closed.holds) == (4, 4, None, frozenset())
    assert close(GENESIS) == GENESIS


LED = Record(promise=Epoch(7), leading=FOUR, closed=Epoch(7), floor=FOUR)


@pytest.mark.parametrize(
    ("memory", "epoch", "word"),
    [
        (CANDIDATE, FOUR, EpochState.OPEN),
        (close(CANDIDATE), FOUR, EpochState.CLOSED),
        (close(CANDIDATE), Epoch(1), EpochState.CLOSED),
        (LED, Epoch(7), EpochState.CLOSED),
        (LED, FOUR, EpochState.LED),
        (LED, Epoch(1), EpochState.LED),
        (CANDIDATE, Epoch(10), EpochState.UNKNOWN),
        (Lost("torn"), FOUR, EpochState.UNKNOWN),
    ],
)
def test_an_epoch_is_reported_closed_only_if_it_never_had_a_primary(
    memory: Record | Lost, epoch: Epoch, word: EpochState
) -> None:
    assert epoch_state(memory, epoch) is word


NO = {0: Refused("its primary is healthy", NEVER)}
LEADER = {0: Refused("it was just promoted", NEVER, taken=True), 2: Refused("its primary is healthy", NEVER)}


@pytest.mark.parametrize(
    ("verdict", "answers", "candidate_s", "what"),
    [
        (Verdict(True, ""), {}, 9.0, Next.LEAD),
        (Verdict(False, ""), {}, 0.1, Next.WAIT),
        (Verdict(False, ""), {}, RETRY_FOR_S, Next.WAIT),
        (Verdict(False, ""), {}, WAIT_FOR_S, Next.GIVE_UP),
        (Verdict(False, "", behind=True), {}, 0.1, Next.WAIT),
        (Verdict(False, "", behind=True), {}, YIELD_AFTER_S, Next.GIVE_UP),
        (Verdict(False, "", lost=True), NO, 0.1, Next.AGAIN),
        (Verdict(False, "", lost=True), NO, RETRY_FOR_S, Next.GIVE_UP),
        (Verdict(False, "", lost=True), LEADER, 0.1, Next.GIVE_UP),
        (Verdict(False, "", lost=True, ended=True), NO, 0.1, Next.GIVE_UP),
        (Verdict(False, "", lost=True), {0: granted(101)}, 0.1, Next.GIVE_UP),
    ],
)
def test_a_candidate_retries_after_a_refusal_and_gives_up_after_a_defeat_or_timeout(
    verdict: Verdict, answers: dict[int, Answer], candidate_s: float, what: Next
) -> None:
    assert next_try(verdict, answers, candidate_s) is what


def test_a_candidate_that_has_since_voted_for_another_does_not_retry() -> None:
    closed = close(CANDIDATE)
    assert promised_since(closed, FOUR) is None
    voted = replace(closed, promise=Epoch(5), holds=frozenset({Epoch(5)}))
    assert promised_since(voted, FOUR) == "this instance has promised epoch 5 since its election for epoch 4"


def test_unlock_lowers_the_required_votes_and_changes_nothing_else() -> None:
    assert not count(QUORUM, CANDIDATE, FACTS, {}).allowed
    assert count(QUORUM, CANDIDATE, FACTS, {}, forced=1).allowed
    assert not count(QUORUM, CANDIDATE, FACTS, {2: granted(101)}, forced=1).allowed
    assert not count(QUORUM, CANDIDATE, FACTS, {0: granted(100), 2: granted(101)}, forced=1).allowed
    assert not count(QUORUM, CANDIDATE, FACTS, {2: Refused("it is primary", FOUR)}, forced=1).allowed


def test_a_forced_promotion_is_recorded_until_the_next_epoch() -> None:
    for forced in (True, False):
        bound = lead(CANDIDATE, FACTS, FOUR, forced=forced)
        assert isinstance(bound, Bound)
        assert bound.record.is_forced is forced
        assert Record.from_json(bound.record.to_json()) == bound.record


def test_a_candidate_wins_only_after_it_has_replayed_all_its_wal() -> None:
    verdict = count(QUORUM, CANDIDATE, Facts(replayed=False, lsn=90, flushed=100), {2: granted(100)})
    assert (verdict.allowed, verdict.lost, verdict.own) == (False, False, True)
