from __future__ import annotations

from dataclasses import replace

import pytest

from ha.quorum.candidacy import EpochState, epoch_state
from ha.quorum.record import GENESIS, NEVER, Epoch, Lost, Position, Quorum, Record, Term
from ha.quorum.recovery import Unlock, all_back, may_unlock, rebuilt_record, restart
from ha.quorum.vote import Act, Bound, Peer

STANDBY = Record(promise=Epoch(3), floor=Epoch(3))


@pytest.mark.parametrize(
    ("record", "in_place"),
    [
        pytest.param(GENESIS, True, id="a primary that promised nothing since"),
        pytest.param(
            Record(promise=Epoch(4), leading=Epoch(0), floor=Epoch(0)), False, id="a deposed primary"
        ),
        pytest.param(
            Record(promise=Epoch(3), leading=Epoch(0), floor=Epoch(3)),
            False,
            id="a former primary that has followed another",
        ),
        pytest.param(STANDBY, False, id="a standby"),
        pytest.param(Record(), False, id="an empty record"),
    ],
)
def test_only_a_primary_without_a_higher_promise_may_resume(record: Record, in_place: bool) -> None:
    bound = restart(record)
    assert isinstance(bound, Bound)
    assert bound.acts == ((Act.RESUME,) if in_place else ())


def test_a_restarted_candidate_has_closed_its_epoch() -> None:
    bound = restart(Record(promise=Epoch(4), asking=Epoch(4), holds=frozenset({Epoch(2), Epoch(4)})))
    assert isinstance(bound, Bound)
    assert (bound.record.asking, bound.record.closed, bound.record.holds) == (None, 4, frozenset({2}))


def test_a_lost_record_stays_lost() -> None:
    assert restart(Lost("torn")) == Lost("torn")


CANDIDATE = Record(promise=Epoch(7), asking=Epoch(7), holds=frozenset({Epoch(5), Epoch(7)}), floor=Epoch(3))


def test_a_rebuilt_record_holds_every_epoch_that_the_instance_may_have_voted_for() -> None:
    record = rebuilt_record(Quorum(0, 3, 1), {1: CANDIDATE, 2: STANDBY})
    assert isinstance(record, Record)
    assert (record.promise, record.floor, record.holds) == (7, 3, frozenset({5, 7}))


@pytest.mark.parametrize("peers", [{2: Lost("torn")}, {1: CANDIDATE}, {1: CANDIDATE, 2: Lost("torn")}])
def test_a_record_is_not_rebuilt_until_every_other_voting_instance_answers(
    peers: dict[int, Record | Lost],
) -> None:
    why = rebuilt_record(Quorum(0, 3, 1), dict(peers))
    assert isinstance(why, str)
    assert "ordinal 2; an instance whose volume is lost" in why


def test_a_rebuilt_record_closes_own_elections_unless_a_peer_followed_one() -> None:
    granter = Record(promise=Epoch(4), holds=frozenset({Epoch(4)}))
    record = rebuilt_record(Quorum(1, 3, 1), {0: granter, 2: STANDBY})
    assert isinstance(record, Record)
    assert (epoch_state(record, Epoch(4)), record.holds) == (EpochState.CLOSED, frozenset())
    follower = Record(promise=Epoch(4), floor=Epoch(4))
    record = rebuilt_record(Quorum(1, 3, 1), {0: granter, 2: follower})
    assert isinstance(record, Record)
    assert (epoch_state(record, Epoch(4)), record.floor, record.leading) == (EpochState.UNKNOWN, 4, NEVER)


FOUNDER = Lost("no file", blank=True)


def test_empty_instances_of_a_new_cluster_do_not_wait_for_each_other() -> None:
    record = rebuilt_record(Quorum(1, 3, 1), {0: GENESIS, 2: FOUNDER})
    assert isinstance(record, Record)
    assert (record.promise, record.floor, record.holds) == (0, 0, frozenset())


@pytest.mark.parametrize(
    "peers",
    [
        pytest.param({0: GENESIS, 2: Lost("torn")}, id="a damaged record"),
        pytest.param({0: STANDBY, 2: FOUNDER}, id="after an election, an empty peer's votes are unknown"),
        pytest.param({0: FOUNDER, 2: FOUNDER}, id="all peers are empty"),
    ],
)
def test_an_empty_volume_counts_as_an_answer_only_before_the_first_election(
    peers: dict[int, Record | Lost],
) -> None:
    assert isinstance(rebuilt_record(Quorum(1, 3, 1), dict(peers)), str)


@pytest.mark.parametrize(
    ("sizes", "empty", "lost_earlier", "is_rebuilt"),
    [
        pytest.param((5,), {3}, {3}, True, id="two of five"),
        pytest.param((5,), {3}, set(), False, id="the other statuses may be older than the second loss"),
        pytest.param((5,), {3, 4}, {3, 4}, False, id="three of five"),
        pytest.param((3,), {2}, {2}, False, id="two of three"),
        pytest.param((3, 5), {2}, {2}, False, id="two of the three that a scale-down keeps"),
    ],
)
def test_up_to_k_records_may_be_missing(sizes, empty, lost_earlier, is_rebuilt):
    record = Record(Epoch(15), Epoch(15), sizes=tuple((members, Epoch(15)) for members in sizes))
    peers = {ordinal: FOUNDER if ordinal in empty else record for ordinal in range(max(sizes))}
    assert isinstance(rebuilt_record(Quorum(1, 5, 2), peers, None, lost_earlier), Record) is is_rebuilt


def test_missing_instances_are_not_awaited_after_an_unlock() -> None:
    leader = Record(promise=Epoch(6), floor=Epoch(6), leading=Epoch(6))
    assert isinstance(rebuilt_record(Quorum(1, 3, 1), {0: leader, 2: FOUNDER}), str)
    record = rebuilt_record(Quorum(1, 3, 1), {0: replace(leader, forced=Epoch(6)), 2: FOUNDER})
    assert isinstance(record, Record)
    assert (record.promise, record.floor) == (6, 6)
    assert isinstance(rebuilt_record(Quorum(1, 3, 1), {0: replace(leader, forced=Epoch(3))}), str)


RECORD = Record(promise=Epoch(4), floor=Epoch(4))
LOST = Lost("no file", blank=True)


def member(ordinal: int, lsn: int = 100, epoch: int = 4) -> Peer:
    return Peer(ordinal, RECORD, position=Position(Epoch(epoch), lsn))


ME = member(0)
EMPTY = Peer(1, LOST, has_complete_data=False, replayed=False)


@pytest.mark.parametrize(
    ("me", "peers", "decided"),
    [
        pytest.param(ME, [], Unlock((0,), (1, 2)), id="no peer answers"),
        pytest.param(
            ME, [EMPTY, replace(EMPTY, ordinal=2)], Unlock((0,), (1, 2)), id="two volumes were lost"
        ),
        pytest.param(ME, [member(2)], "2 of 3 instances can vote and 2 are needed", id="enough for a vote"),
        pytest.param(
            ME,
            [replace(EMPTY, primary_in_epoch=Epoch(5))],
            "ordinal 1 is the primary of epoch 5",
            id="a peer is primary",
        ),
        pytest.param(
            replace(ME, primary_in_epoch=Epoch(6)),
            [],
            "ordinal 0 is the primary of epoch 6",
            id="it is primary itself",
        ),
        pytest.param(
            replace(ME, vote_record=LOST), [], "cannot become primary: no file; choose", id="no record"
        ),
        pytest.param(
            replace(ME, has_complete_data=False), [], "a clone or rewind is unfinished", id="half a clone"
        ),
        pytest.param(
            replace(ME, replayed=False),
            [],
            "it is still replaying WAL, is missing",
            id="its own position is unknown",
        ),
        pytest.param(
            ME,
            [replace(member(1), replayed=False), replace(member(2), replayed=False)],
            "ordinal 1 is still replaying WAL, is missing WAL, or its PostgreSQL is down",
            id="peers with unknown positions make no quorum",
        ),
        pytest.param(
            ME,
            [replace(member(1), replayed=False, receiving=True)],
            "2 of 3 instances can vote",
            id="one that still receives can vote in a moment",
        ),
    ],
)
def test_when_unlock_is_allowed(me: Peer, peers: list[Peer], decided: Unlock | str) -> None:
    found = may_unlock(Quorum(0, 3, 1), me, peers)
    assert found == decided if isinstance(decided, Unlock) else decided in str(found)


@pytest.mark.parametrize(
    ("other", "decided"),
    [
        pytest.param(member(3), Unlock((0, 3), (1, 2, 4)), id="same position"),
        pytest.param(member(3, 99), Unlock((0, 3), (1, 2, 4)), id="peer is behind"),
        pytest.param(member(3, 999, epoch=3), Unlock((0, 3), (1, 2, 4)), id="higher LSN in an older epoch"),
        pytest.param(member(3, 101), "ordinal 3 has more WAL (4@0/65 against 4@0/64)", id="peer is ahead"),
        pytest.param(replace(member(3), replayed=False), "ordinal 3 is still replaying", id="unknown"),
    ],
)
def test_unlock_promotes_only_the_most_advanced_reachable_instance(
    other: Peer, decided: Unlock | str
) -> None:
    found = may_unlock(Quorum(0, 5, 2), ME, [other])
    assert found == decided if isinstance(decided, Unlock) else decided in str(found)


def test_unlock_can_exclude_an_instance_that_cannot_report_its_position() -> None:
    mute = replace(member(1), replayed=False)
    assert may_unlock(Quorum(0, 3, 1), ME, [mute], frozenset({1})) == Unlock((0,), (1, 2))
    assert "ordinal 1 is still" in str(may_unlock(Quorum(0, 3, 1), ME, [mute], frozenset({2})))


@pytest.mark.parametrize(
    ("lsn", "why"), [(101, "ordinal 1 has the most WAL, but it is full"), (100, "they will elect a primary")]
)
def test_unlock_promises_no_election_that_only_an_unfit_instance_could_win(lsn, why):
    unfit = replace(member(1, lsn), why_unfit="it is full")
    assert why in may_unlock(Quorum(0, 3, 1), ME, [unfit])
    assert may_unlock(Quorum(0, 3, 1), ME, [unfit], frozenset({1})) == Unlock((0,), (1, 2))


@pytest.mark.parametrize("first", [[replace(EMPTY, ordinal=0)], []], ids=["empty", "silent"])
def test_unlock_promotes_the_standby_of_a_single_instance_only_if_that_is_empty(first):
    record = replace(GENESIS, leading=NEVER, sizes=((1, Epoch(0)),))
    me, other = (Peer(ordinal, record, position=Position(Epoch(0), 100)) for ordinal in (1, 2))
    decided = may_unlock(Quorum(1, 1, 0), me, [*first, other])
    assert decided == Unlock((1, 2), (0,), members=3) if first else "not a voting instance" in decided


def test_all_are_back_when_every_other_voting_instance_has_a_record() -> None:
    assert all_back(Quorum(0, 3, 1), [member(1), member(2)])
    assert not all_back(Quorum(0, 3, 1), [member(1)])
    assert not all_back(Quorum(0, 3, 1), [EMPTY, member(2)])


def test_unlock_ranks_a_skipped_epoch_as_the_election_does() -> None:
    skipped = Peer(0, replace(RECORD, history=(Term(0, 0), Term(1, 50))), position=Position(1, 60))
    follower = Peer(3, replace(RECORD, history=(Term(0, 0), Term(4, 90))), position=Position(0, 70))
    assert "ordinal 3 has more WAL" in may_unlock(Quorum(0, 5, 2), skipped, [follower])
    assert may_unlock(Quorum(3, 5, 2), follower, [skipped]) == Unlock((0, 3), (1, 2, 4))
