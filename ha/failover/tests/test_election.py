"""Both sides of an election: which votes count, what a candidate does next, and when a voter votes or refuses."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any
from unittest.mock import ANY

import pytest

from ha.base.settings import Member
from ha.base.timeouts import ELECTING_S
from ha.failover.election import MAX_RETRY_S, RETRY_S, VoteRequests
from ha.failover.failover_log import Failovers
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch, Position, Record
from ha.quorum.vote import Granted, Refused, Request, Silent
from ha.tests.stand_ins import BOUND, FIVE, World

PEER = Member("postgres-1.x")
GRANTED = {"granted": 4, "position": [3, 9]}
NOT_YET = {"silent": "not all local WAL is replayed"}
REFUSED = {"refused": "it has promised 5", "seen": 5}


def answered(raw: Any, asking: VoteRequests | None = None) -> tuple[VoteRequests, bool]:
    """Deliver `raw` as the peer's answer to a request sent at second 10. None means no response."""
    future: Future[Any] = Future()
    future.set_result(raw)
    asking = asking or VoteRequests(Request(Epoch(4)))
    asking.futures[future], asking.sent_at[PEER.ordinal] = PEER, 10.0
    return asking, asking.store_answers([future])


@pytest.mark.parametrize(
    ("raw", "heard", "again_s"),
    [
        (GRANTED, True, None),
        (REFUSED, True, None),
        (NOT_YET, True, RETRY_S),
        (None, False, MAX_RETRY_S),
    ],
)
def test_a_response_counts_as_new_and_only_undecided_voters_are_retried(
    raw: Any, heard: bool, again_s: float | None
) -> None:
    asking, news = answered(raw)
    assert news is heard
    assert asking.due(PEER, 10 + (again_s or 99)) is (again_s is not None)
    assert not asking.due(PEER, 10 + (again_s or 99) - 0.01)


def test_a_repeated_not_yet_is_not_new_and_lengthens_the_retry_delay() -> None:
    asking, _ = answered(NOT_YET)
    for pause_s in (0.1, 0.15, 0.2, 0.25, 0.25):
        assert not answered(NOT_YET, asking)[1]
        assert not asking.due(PEER, 10 + pause_s - 0.01)
        assert asking.due(PEER, 10 + pause_s + 0.01)
    assert answered(GRANTED, asking)[1]


def test_a_voter_has_at_most_one_pending_request() -> None:
    asking, _ = answered(None)
    asking.futures[Future()] = PEER
    assert not asking.due(PEER, 99)


LEADING = Record(promise=Epoch(1), floor=Epoch(1), leading=Epoch(1))
SIX = Epoch(6)
CLOSED = Record(promise=SIX, closed=SIX)
STANDING = Record(promise=SIX, asking=SIX, holds=frozenset({SIX}))
ME = NodeStatus("postgres-1", "standby", lsn=100, has_replayed_all_wal=True)


@pytest.fixture
def primary(world: World) -> World:
    """A primary without acknowledging standbys."""
    world.remember(LEADING)
    world.control.run_as_primary()
    world.control.confirmed.standbys = 0
    world.observe(NodeStatus("postgres-1", "primary"))
    return world


@pytest.fixture
def standby(world: World) -> World:
    """A standby of epoch 5 that has replayed all of its WAL."""
    world.remember(BOUND)
    world.observe(ME)
    return world


def test_a_primary_does_not_stop_for_a_candidate_that_has_withdrawn(primary: World) -> None:
    primary.others.say["postgres-0"] = NodeStatus("postgres-0", "standby", vote_record=CLOSED)
    given = primary.instance.vote_handler.vote(Request(SIX))
    assert given == Silent("the candidate for epoch 6 has withdrawn")
    assert (primary.control.done, primary.instance.voter.record) == ([], LEADING)


@pytest.mark.parametrize(
    ("name", "memory"),
    [
        pytest.param("postgres-0", STANDING, id="it is a candidate"),
        pytest.param("postgres-0", replace(CLOSED, closed=Epoch(3)), id="it withdrew from another epoch"),
        pytest.param("postgres-2", CLOSED, id="it is unreachable"),
    ],
)
def test_a_primary_stops_for_a_candidate_that_is_running_or_unreachable(
    primary: World, name: str, memory: Record
) -> None:
    primary.others.say[name] = NodeStatus(name, "standby", vote_record=memory)
    primary.instance.vote_handler.vote(Request(SIX))
    assert primary.control.done == ["stop at once: it voted for epoch 6"]
    bound = primary.instance.voter.record
    assert isinstance(bound, Record)
    assert (bound.promise, bound.holds) == (SIX, frozenset({SIX}))


@pytest.mark.parametrize("confirming", [0, 1])
def test_a_primary_with_acknowledging_standbys_refuses_to_vote(primary: World, confirming: int) -> None:
    primary.control.confirmed.standbys = confirming
    given = primary.instance.vote_handler.vote(Request(SIX))
    assert isinstance(given, Refused) is bool(confirming)
    assert primary.postgres.up is bool(confirming)


def test_a_standby_votes_with_its_position_and_briefly_refuses_other_candidates(standby: World) -> None:
    standby.others.say["postgres-0"] = NodeStatus("postgres-0", "standby", vote_record=STANDING)
    vote_handler = standby.instance.vote_handler
    assert vote_handler.vote(Request(SIX)) == Granted(SIX, Position(FIVE, 100), history=ANY)
    assert vote_handler.vote(Request(Epoch(8))) == Refused(
        "this instance has just voted for epoch 6", SIX, taken=True
    )
    standby.sleep(ELECTING_S)
    assert vote_handler.vote(Request(Epoch(8))) == Granted(Epoch(8), Position(FIVE, 100), history=ANY)


def test_no_peer_is_queried_while_the_vote_lock_is_held(
    primary: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    voter, queried = primary.instance.voter, list[str]()

    def is_free() -> bool:
        with voter.locked(0):
            return True

    def fetch_status(member: Member, within_s: float) -> None:
        # The lock is reentrant, so it must be tested from another thread.
        with ThreadPoolExecutor(1) as another:
            assert another.submit(is_free).result()
        queried.append(member.name)

    monkeypatch.setattr(primary.others, "fetch_status", fetch_status)
    primary.instance.vote_handler.vote(Request(SIX))
    assert (queried, primary.postgres.up) == (["postgres-0"], False)


def test_a_vote_is_deferred_if_a_relevant_candidates_status_is_missing(standby: World) -> None:
    vote_handler = standby.instance.vote_handler
    vote_handler.vote(Request(SIX))
    given = vote_handler._vote(Request(Epoch(8)), {})
    assert given == Silent("this vote now depends on the status of another candidate")


def test_a_stale_candidate_status_stops_no_primary(primary: World, monkeypatch: pytest.MonkeyPatch) -> None:
    voter = primary.instance.voter
    alone = voter.locked

    def late(within_s: float = -1) -> AbstractContextManager[None]:
        primary.sleep(0.4)
        return alone(within_s)

    monkeypatch.setattr(voter, "locked", late)
    assert isinstance(primary.instance.vote_handler.vote(Request(SIX)), Silent)
    assert (primary.control.done, voter.record) == ([], LEADING)


AHEAD, BEHIND = [5, 101], [5, 99]
TAKEN = {"refused": "this node is primary with 1 standbys confirming", "seen": 5, "taken": True}


def replies(*each: Any) -> Callable[[str, Any], Any]:
    """Return a function that gives the replies of postgres-0 and postgres-2 to a vote request.

    A WAL position in `each` means a granted vote with that position.
    """

    def reply(name: str, body: Any) -> Any:
        reply_or_position = each[0 if name == "postgres-0" else 1]
        return (
            {"granted": body["epoch"], "position": reply_or_position}
            if isinstance(reply_or_position, list)
            else reply_or_position
        )

    return reply


@pytest.mark.parametrize(
    ("first", "second", "leads", "why"),
    [
        pytest.param(BEHIND, BEHIND, 16, "promoted", id="both vote"),
        pytest.param(BEHIND, None, 16, "promoted", id="one vote is enough"),
        pytest.param(BEHIND, AHEAD, 16, "promoted", id="a voter that is ahead does not block a majority"),
        pytest.param(
            None, AHEAD, None, "a voter is ahead", id="the vote of an instance that is ahead does not count"
        ),
        pytest.param(None, None, None, "1 of 3 voted for", id="no response"),
        pytest.param(None, NOT_YET, None, "1 of 3 voted for", id="the voter always answers not yet"),
        pytest.param(BEHIND, TAKEN, None, "refused: this node is primary", id="there is a primary"),
    ],
)
def test_which_votes_win_an_election(
    standby: World, first: Any, second: Any, leads: int | None, why: str
) -> None:
    standby.others.reply = replies(first, second)
    outcome = standby.instance.campaign.run("its primary has failed")
    assert outcome.epoch == leads
    assert why in outcome.why
    memory = standby.instance.voter.record
    assert isinstance(memory, Record)
    assert (memory.asking, memory.promise) == (None, 16)
    assert (memory.leading, memory.closed) == ((16, -1) if leads else (-1, 16)), (
        "the epoch is either won or abandoned"
    )
    assert standby.control.done == (["promote 16"] if leads else [])


@pytest.mark.parametrize("kind", ["failover", "switchover"])
def test_the_winner_logs_the_kind_of_its_election_and_the_previous_primary(standby: World, kind: str) -> None:
    instance = standby.instance
    standby.others.reply = lambda name, body: {"granted": body["epoch"], "position": BEHIND}
    epoch = instance.campaign.run("a test", handoff=FIVE if kind == "switchover" else None).epoch
    instance.phases.stamp("led")
    instance.phases.complete(epoch)
    peer = Failovers(instance.settings)
    peer.merge_json(instance.failovers.to_json())
    assert [(entry.kind, entry.previous) for entry in peer.known] == [(kind, "postgres-2")]


def test_a_candidate_refused_for_a_low_epoch_retries_with_a_higher_one(standby: World) -> None:
    def reply(name: str, body: Any) -> Any:
        if body["epoch"] < 20:
            return {"refused": "this node has promised 20", "seen": 20}
        return {"granted": body["epoch"], "position": BEHIND}

    standby.others.reply = reply
    assert standby.instance.campaign.run("its primary has failed").epoch == 31


def test_a_candidate_that_votes_for_another_one_withdraws(standby: World) -> None:
    def reply(name: str, body: Any) -> Any:
        standby.instance.vote_handler.vote(Request(Epoch(17), sizes=((3, Epoch(17)),)))
        return {"refused": "this node has promised 17", "seen": 17}

    standby.others.reply = reply
    outcome = standby.instance.campaign.run("its primary has failed")
    assert outcome.epoch is None
    memory = standby.instance.voter.record
    assert isinstance(memory, Record)
    assert (memory.promise, memory.holds) == (17, frozenset({17}))
    assert standby.control.done == []


def test_a_forced_election_needs_fewer_votes(standby: World) -> None:
    assert standby.instance.campaign.run("forced by `ha unlock`", forced=1).epoch == 16


@pytest.mark.parametrize(
    ("role", "ready_s", "epoch"), [("standby", 8, 16), ("standby", 13, None), ("stopped", 8, None)]
)
def test_an_election_lasts_while_its_voters_work_on_their_answers(standby, role, ready_s, epoch):
    standby.others.say["postgres-2"] = NodeStatus("postgres-2", role, vote_record=BOUND)
    ready_at = standby.now + ready_s
    standby.others.reply = lambda *request: replies(None, BEHIND if standby.now > ready_at else NOT_YET)(
        *request
    )
    assert standby.instance.campaign.run("its primary has failed").epoch == epoch


def test_an_epoch_begins_at_the_counted_position_although_a_later_query_fails(standby, monkeypatch):
    standby.others.reply, answers = replies(BEHIND, BEHIND), iter([ME])
    monkeypatch.setattr(standby.control.sampler, "query_status", lambda: next(answers, None))
    assert standby.instance.campaign.run("its primary has failed").epoch == 16
    assert [term.after for term in standby.instance.voter.record.history] == [0, 50, 100]
