"""How the cluster sizes in a vote record affect each decision (failover.md, rules 17 to 20)."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from ha.quorum.candidacy import count, start_election
from ha.quorum.follow_or_elect import Follow, Reclone, StartElection, Stay, follow, next_action
from ha.quorum.record import GENESIS, Epoch, Lost, Memory, Position, Quorum, Record, Sizes, Term
from ha.quorum.recovery import Unlock, may_unlock, rebuilt_record
from ha.quorum.sizes import is_majority, lacks, largest, merged, newest, proposed, sizes_that_count
from ha.quorum.timeline import position
from ha.quorum.vote import (
    Answer,
    Bound,
    Facts,
    Granted,
    Peer,
    Refused,
    Request,
    Silent,
    answer_from_json,
    answer_to_json,
    consider,
    request_from_json,
    request_to_json,
)

Pairs = dict[int, int]
BEFORE, AFTER = 100, 101
"""The LSN before and after the first WAL record of a second epoch."""


def sizes(pairs: Pairs) -> Sizes:
    return tuple((members, Epoch(epoch)) for members, epoch in sorted(pairs.items()))


def record(pairs: Pairs, floor: int = 0) -> Record:
    history = (Term(Epoch(0), 0), *([Term(Epoch(floor), BEFORE)] if floor else []))
    return Record(Epoch(max(pairs.values())), Epoch(floor), history=history, sizes=sizes(pairs))


def quorum(ordinal: int, memory: Memory) -> Quorum:
    return Quorum(ordinal, 5, 2).resized(newest(memory) or 5)


def peer(ordinal: int, memory: Record, lsn: int = BEFORE) -> Peer:
    return Peer(ordinal, memory, position=position(memory, lsn), lsn=lsn)


def standing(ordinal: int, memory: Record) -> Record:
    bound = start_election(quorum(ordinal, memory), memory, Facts())
    assert isinstance(bound, Bound)
    return bound.record


THREE, FIVE = record({3: 0}), record({5: 0})
GROWING, GROWN = record({3: 0, 5: 1}), record({3: 0, 5: 1}, floor=1)
SHRINKING, SHRUNK = record({3: 1, 5: 0}), record({3: 1, 5: 0}, floor=1)
FOREIGN = replace(record({5: 903}, floor=903), leading=Epoch(903))
EMPTY = Lost("there is none", blank=True)


@pytest.mark.parametrize(
    ("memory", "numbers"),
    [(THREE, (3, 3)), (GROWING, (5, 5)), (SHRUNK, (3, 5)), (GENESIS, (0, 0)), (EMPTY, (0, 0))],
)
def test_the_newest_and_the_largest_size(memory: Memory, numbers: tuple[int, int]) -> None:
    assert (newest(memory), largest(memory)) == numbers


@pytest.mark.parametrize(
    ("memory", "lsn", "numbers"),
    [
        (THREE, AFTER, (3,)),
        (GROWING, AFTER, (3, 5)),
        (GROWN, BEFORE, (3, 5)),
        (GROWN, AFTER, (5,)),
        (SHRUNK, BEFORE, (3, 5)),
        (SHRUNK, AFTER, (3,)),
        (SHRUNK, None, (3,)),
        (SHRUNK, 0, (3, 5)),
        (EMPTY, 0, ()),
    ],
)
def test_a_size_counts_until_the_data_is_from_a_newer_epoch(
    memory: Memory, lsn: int | None, numbers: tuple[int, ...]
) -> None:
    assert sizes_that_count(memory, lsn) == numbers


@pytest.mark.parametrize(
    ("ordinal", "memory", "members"),
    [
        (0, GROWING, 5),
        (0, SHRINKING, 3),
        (3, THREE, None),
        (3, GROWING, 5),
        (3, SHRINKING, 5),
        (3, SHRUNK, None),
        (5, FIVE, None),
    ],
)
def test_a_candidate_proposes_the_newest_size_that_includes_it(
    ordinal: int, memory: Record, members: int | None
) -> None:
    assert proposed(quorum(ordinal, memory), memory) == members


@pytest.mark.parametrize(
    ("own", "other", "both"),
    [({3: 15}, {3: 0}, {3: 15}), ({3: 15}, {5: 1}, {3: 15, 5: 1}), ({3: 0, 5: 15}, {3: 1}, {3: 1, 5: 15})],
)
def test_a_candidate_lacks_sizes_if_merging_the_voters_changes_them(
    own: Pairs, other: Pairs, both: Pairs
) -> None:
    assert merged(sizes(own), sizes(other)) == sizes(both)
    assert lacks(sizes(own), sizes(other)) is (both != own)


@pytest.mark.parametrize(
    ("ordinal", "memory", "reported", "members", "recorded"),
    [
        pytest.param(1, THREE, {}, 5, {3: 0, 5: 1}, id="a resize"),
        pytest.param(1, THREE, {5: 17}, None, {3: 0, 5: 31}, id="above the epochs from refusals"),
        pytest.param(0, GENESIS, {}, 5, {3: 0, 5: 15}, id="a record without sizes keeps its cluster size"),
        pytest.param(3, THREE, {}, 5, None, id="non-voting before the resize"),
        pytest.param(3, FIVE, {}, 3, None, id="non-voting after the resize"),
    ],
)
def test_the_sizes_that_a_candidate_records(
    ordinal: int, memory: Record, reported: Pairs, members: int | None, recorded: Pairs | None
) -> None:
    bound = start_election(Quorum(ordinal, 3, 1), memory, Facts(), (), sizes(reported), members)
    assert (dict(bound.record.sizes) if isinstance(bound, Bound) else None) == recorded


@pytest.mark.parametrize(
    ("memory", "lsn", "epoch", "asked", "kind", "known"),
    [
        pytest.param(THREE, AFTER, 16, {3: 0, 5: 16}, Bound, {3: 0, 5: 16}, id="adopts the sizes"),
        pytest.param(GROWING, AFTER, 15, {3: 15}, Refused, {3: 0, 5: 1}, id="returns the missing sizes"),
        pytest.param(THREE, AFTER, 18, {3: 0, 5: 18}, Refused, {}, id="candidate never had a vote"),
        pytest.param(
            SHRUNK, BEFORE, 18, {3: 1, 5: 18}, Bound, {3: 1, 5: 18}, id="candidate still has a vote"
        ),
        pytest.param(SHRUNK, AFTER, 18, {3: 1, 5: 18}, Refused, {}, id="candidate was removed"),
        pytest.param(THREE, AFTER, 15, {}, Refused, {3: 0}, id="a request without sizes"),
    ],
)
def test_a_voter_records_the_candidates_sizes_or_returns_its_own(
    memory: Record, lsn: int, epoch: int, asked: Pairs, kind: type, known: Pairs
) -> None:
    said = consider(quorum(2, memory), memory, Facts(lsn=lsn), Request(Epoch(epoch), sizes=sizes(asked)))
    assert type(said) is kind
    assert getattr(said.record if isinstance(said, Bound) else said, "sizes", ()) == sizes(known)


@pytest.mark.parametrize(
    ("memory", "voters", "wins"),
    [
        (THREE, [3, 4], False),
        (GROWING, [1], False),
        (GROWING, [3, 4], False),
        (GROWING, [1, 3], True),
        (GROWN, [3, 4], True),
        (SHRINKING, [1], False),
        (SHRINKING, [1, 2], True),
        (SHRUNK, [1], True),
    ],
)
def test_winning_needs_a_quorum_under_every_size_that_counts(
    memory: Record, voters: list[int], wins: bool
) -> None:
    me = standing(0, memory)
    answers = dict.fromkeys(voters, Granted(me.promise, position(me, AFTER), newest(me)))
    assert count(quorum(0, me), me, Facts(lsn=AFTER), answers).allowed is wins
    assert is_majority(quorum(0, me), sizes_that_count(me, AFTER), [0, *voters]) is wins


def test_a_refusal_from_a_non_voting_instance_is_ignored() -> None:
    me = standing(0, SHRUNK)
    answers: dict[int, Answer] = {1: Granted(me.promise, position(me, AFTER), 3), 3: Refused("no", Epoch(18))}
    assert count(quorum(0, me), me, Facts(lsn=AFTER), answers).allowed


def test_a_follower_has_the_sizes_of_its_primary() -> None:
    bound = follow(GROWING, Epoch(15), None, sizes({3: 15}))
    assert isinstance(bound, Bound)
    assert bound.record.sizes == sizes({3: 15})


@pytest.mark.parametrize(
    ("ordinal", "memory", "confirming", "kind"),
    [
        (2, SHRINKING, 0, Follow),
        (3, SHRINKING, 0, Stay),
        (3, SHRINKING, 1, Follow),
        (3, EMPTY, 0, Stay),
        (3, EMPTY, 1, Reclone),
        (5, FIVE, 0, Stay),
        (5, FIVE, 1, Follow),
        (5, EMPTY, 1, Reclone),
    ],
)
def test_a_non_voting_instance_follows_last(
    ordinal: int, memory: Memory, confirming: int, kind: type
) -> None:
    leader = replace(peer(1, SHRUNK, AFTER), primary_in_epoch=Epoch(1), confirming=confirming)
    peers = [leader, *(peer(other, SHRUNK, AFTER) for other in {0, 2} - {ordinal})]
    assert type(next_action(quorum(ordinal, memory), memory, Facts(), peers, election_due=False)) is kind


@pytest.mark.parametrize(("primary", "kind"), [(True, Stay), (False, StartElection)])
def test_a_voting_instance_ignores_the_primary_of_an_earlier_cluster(primary: bool, kind: type) -> None:
    me, peers = replace(THREE, leading=Epoch(0)), [Peer(3, FOREIGN, primary_in_epoch=FOREIGN.leading)]
    assert type(next_action(quorum(0, me), me, Facts(primary=primary), peers, election_due=True)) is kind


@pytest.mark.parametrize(
    ("peers", "lsn", "missing"),
    [
        ({0: SHRUNK, 1: SHRUNK}, AFTER, None),
        ({0: SHRUNK, 1: SHRUNK, 3: EMPTY, 4: EMPTY}, AFTER, None),
        ({0: SHRUNK, 1: SHRUNK}, BEFORE, "ordinal 3 and ordinal 4"),
        ({0: THREE, 1: GROWING, 3: THREE}, AFTER, "ordinal 4"),
        ({0: THREE, 3: replace(FOREIGN, forced=FOREIGN.leading), 4: FOREIGN}, AFTER, "ordinal 1"),
    ],
)
def test_which_peers_an_instance_without_a_record_waits_for(
    peers: dict[int, Memory], lsn: int, missing: str | None
) -> None:
    rebuilt = rebuilt_record(Quorum(2, 5, 2), peers, dict.fromkeys(peers, lsn))
    assert f"needs that of {missing};" in str(rebuilt) if missing else rebuilt == replace(SHRUNK, history=())


@pytest.mark.parametrize(
    ("me", "peers", "decided"),
    [
        pytest.param(peer(0, GROWING), [peer(1, GROWING)], Unlock((0, 1), (2, 3, 4)), id="two of five"),
        pytest.param(
            peer(0, THREE), [peer(1, GROWING)], Unlock((0, 1), (2, 3, 4)), id="size learned from a refusal"
        ),
        pytest.param(
            peer(0, GROWING), [peer(3, THREE), peer(4, THREE)], Unlock((0, 3, 4), (1, 2)), id="one of three"
        ),
        pytest.param(
            peer(0, GROWING), [peer(1, THREE), peer(3, THREE)], "they will elect", id="both majorities"
        ),
        pytest.param(
            peer(0, THREE), [peer(3, FOREIGN, AFTER)], Unlock((0,), (1, 2)), id="an earlier cluster"
        ),
        pytest.param(peer(3, SHRUNK), [], "it is not a voting instance", id="non-voting"),
        pytest.param(
            peer(0, SHRINKING),
            [peer(3, FIVE, AFTER)],
            "ordinal 3 has more WAL",
            id="the peer that is ahead is eligible",
        ),
        pytest.param(
            peer(0, SHRINKING),
            [peer(3, SHRUNK, AFTER), peer(4, SHRUNK)],
            Unlock((0,), (1, 2, 3)),
            id="the peer that is ahead is ineligible",
        ),
        pytest.param(
            peer(0, SHRUNK, AFTER),
            [peer(3, record({5: 18}))],
            Unlock((0,), (1, 2)),
            id="a removed instance is not asked",
        ),
    ],
)
def test_unlock_during_a_resize(me: Peer, peers: list[Peer], decided: Unlock | str) -> None:
    found = may_unlock(quorum(me.ordinal, me.vote_record), me, peers)
    assert found == decided if isinstance(decided, Unlock) else decided in str(found)


@pytest.mark.parametrize(("ahead", "wins"), [(3, True), (2, False)])
def test_unlock_counts_votes_under_the_candidates_own_size(ahead: int, wins: bool) -> None:
    me = standing(0, SHRINKING)
    answers = {ahead: Granted(me.promise, position(SHRUNK, AFTER), 3)}
    assert count(quorum(0, me), me, Facts(lsn=BEFORE), answers, forced=1).allowed is wins


def _sent(body: dict[str, Any]) -> Any:
    return json.loads(json.dumps(body))


def test_sizes_round_trip_through_json() -> None:
    request = Request(Epoch(1), sizes=GROWN.sizes)
    assert request_to_json(request) == {"epoch": 1, "handoff": None, "sizes": {"3": 0, "5": 1}}
    assert request_from_json(_sent(request_to_json(request))) == request
    assert Record.from_json(_sent(GROWN.to_json())) == GROWN
    for answer in Granted(Epoch(1), Position(Epoch(0), 9), 5), Refused("no", Epoch(1), sizes=GROWN.sizes):
        assert answer_from_json(_sent(answer_to_json(answer))) == answer


@pytest.mark.parametrize("junk", [None, "3", [3], {"4": 1}, {"x": 1}, {"3": "1"}, {"3": True}, float("inf")])
def test_malformed_sizes_are_rejected(junk: Any) -> None:
    with pytest.raises(ValueError, match=r"."):
        request_from_json({"epoch": 1, "handoff": None, "sizes": junk})
    with pytest.raises(ValueError, match=r"."):
        Record.from_json({**THREE.to_json(), "sizes": junk})
    assert isinstance(answer_from_json({"refused": "no", "seen": 1, "sizes": junk}), Silent)
    assert isinstance(answer_from_json({"granted": 1, "position": [0, 9], "size": junk}), Silent)
