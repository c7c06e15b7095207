"""Both sides of an election: whose vote counts, what a candidate does then, and when a voter grants or refuses."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any

import pytest

from ha.base.settings import Member
from ha.failover.election import AGAIN_S, UNCLAIMED_S, UNHEARD_S, VoteRequests
from ha.failover.election_timing import ELECTING_S
from ha.postgres.status import NodeStatus
from ha.quorum.record import Epoch, Position, Record
from ha.quorum.vote import Granted, Refused, Request, Silent
from ha.tests.stand_ins import BOUND, FIVE, World

PEER = Member("postgres-1.x")
GRANTED = {"granted": 4, "position": [3, 9]}
NOT_YET = {"silent": "not all local WAL is replayed"}
REFUSED = {"refused": "it has promised 5", "seen": 5}


def answered(raw: Any, asking: VoteRequests | None = None) -> tuple[VoteRequests, bool]:
    """The one peer, asked in second 10, has answered this; None is silence."""
    future: Future[Any] = Future()
    future.set_result(raw)
    asking = asking or VoteRequests(Request(Epoch(4)))
    asking.futures[future], asking.asked[PEER.ordinal] = PEER, 10.0
    return asking, asking.hear([future])


@pytest.mark.parametrize(
    ("raw", "heard", "again_s"),
    [
        (GRANTED, True, None),
        (REFUSED, True, None),
        (NOT_YET, True, AGAIN_S),
        (None, False, UNHEARD_S),
    ],
)
def test_an_answer_is_news_and_silence_is_asked_again(raw: Any, heard: bool, again_s: float | None) -> None:
    asking, news = answered(raw)
    assert news is heard
    assert asking.due(PEER, 10 + (again_s or 99)) is (again_s is not None)
    assert not asking.due(PEER, 10 + (again_s or 99) - 0.01)


def test_who_says_the_same_again_tells_no_news_and_is_asked_more_rarely() -> None:
    asking, _ = answered(NOT_YET)
    for pause_s in (0.1, 0.15, 0.2, 0.25, 0.25):
        assert not answered(NOT_YET, asking)[1]
        assert not asking.due(PEER, 10 + pause_s - 0.01)
        assert asking.due(PEER, 10 + pause_s + 0.01)
    assert answered(GRANTED, asking)[1]


def test_nobody_is_asked_twice_at_once() -> None:
    asking, _ = answered(None)
    asking.futures[Future()] = PEER
    assert not asking.due(PEER, 99)


LEADING = Record(promise=Epoch(1), floor=Epoch(1), leading=Epoch(1))
SIX = Epoch(6)
CLOSED = Record(promise=SIX, closed=SIX)
STANDING = Record(promise=SIX, asking=SIX, holds=frozenset({SIX}))
ME = NodeStatus("postgres-1", "standby", lsn=100, settled=True)


@pytest.fixture
def primary(world: World) -> World:
    """To which no standby confirms."""
    world.remember(LEADING)
    world.actions.run_as_primary()
    world.actions.confirmed.standbys = 0
    world.look(NodeStatus("postgres-1", "primary"))
    return world


def test_a_primary_does_not_end_for_a_candidate_that_has_given_up(primary: World) -> None:
    primary.others.say["postgres-0"] = NodeStatus("postgres-0", "standby", memory=CLOSED)
    given = primary.instance.vote_handler.vote(Request(SIX))
    assert given == Silent("the candidate of 6 has given it up")
    assert (primary.actions.done, primary.instance.voter.memory) == ([], LEADING)


@pytest.mark.parametrize(
    ("name", "memory"),
    [
        pytest.param("postgres-0", STANDING, id="it stands"),
        pytest.param("postgres-0", replace(CLOSED, closed=Epoch(3)), id="it gave up another one"),
        pytest.param("postgres-2", CLOSED, id="it does not say, and no other knows"),
    ],
)
def test_it_ends_for_one_that_stands_or_does_not_say(primary: World, name: str, memory: Record) -> None:
    primary.others.say[name] = NodeStatus(name, "standby", memory=memory)
    primary.instance.vote_handler.vote(Request(SIX))
    assert primary.actions.done == ["stop at once: it granted 6"]
    bound = primary.instance.voter.memory
    assert isinstance(bound, Record)
    assert (bound.promise, bound.holds) == (SIX, frozenset({SIX}))


@pytest.mark.parametrize("confirming", [0, 1])
def test_one_that_has_its_standbys_refuses(primary: World, confirming: int) -> None:
    primary.actions.confirmed.standbys = confirming
    given = primary.instance.vote_handler.vote(Request(SIX))
    assert isinstance(given, Refused) is bool(confirming)
    assert primary.postgres.up is bool(confirming)


def test_a_standby_grants_with_its_position_and_keeps_to_that_candidate_for_a_moment(world: World) -> None:
    world.remember(BOUND)
    world.look(ME)
    world.others.say["postgres-0"] = NodeStatus("postgres-0", "standby", memory=STANDING)
    vote_handler = world.instance.vote_handler
    assert vote_handler.vote(Request(SIX)) == Granted(SIX, Position(FIVE, 100))
    assert vote_handler.vote(Request(Epoch(8))) == Refused("this node has just voted for 6", SIX, taken=True)
    world.sleep(ELECTING_S)
    assert vote_handler.vote(Request(Epoch(8))) == Granted(Epoch(8), Position(FIVE, 100))


def test_nobody_is_waited_for_under_the_votes_lock(primary: World, monkeypatch: pytest.MonkeyPatch) -> None:
    voter, asked = primary.instance.voter, list[str]()

    def is_free() -> bool:
        with voter.alone(0):
            return True

    def now(member: Member, within_s: float) -> None:
        # It lets the thread that has it in once more.
        with ThreadPoolExecutor(1) as another:
            assert another.submit(is_free).result()
        asked.append(member.name)

    monkeypatch.setattr(primary.others, "now", now)
    primary.instance.vote_handler.vote(Request(SIX))
    assert (asked, primary.postgres.up) == (["postgres-0"], False)


def test_a_vote_that_depends_on_one_who_was_not_asked_is_given_later(world: World) -> None:
    world.remember(BOUND)
    world.look(ME)
    vote_handler = world.instance.vote_handler
    vote_handler.vote(Request(SIX))
    given = vote_handler._vote(Request(Epoch(8)), {})
    assert given == Silent("this vote has begun to depend on another candidate")


def test_what_a_candidate_said_before_a_long_wait_stops_no_primary(
    primary: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    voter = primary.instance.voter
    alone = voter.alone

    def late(within_s: float = -1) -> AbstractContextManager[None]:
        primary.sleep(0.4)
        return alone(within_s)

    monkeypatch.setattr(voter, "alone", late)
    assert isinstance(primary.instance.vote_handler.vote(Request(SIX)), Silent)
    assert (primary.actions.done, voter.memory) == ([], LEADING)


AHEAD, BEHIND = [5, 101], [5, 99]
TAKEN = {"refused": "this node is primary with 1 standbys confirming", "seen": 5, "taken": True}


def replies(*each: Any) -> Callable[[str, Any], Any]:
    """What postgres-0 and postgres-2 answer to a request; a position is a vote."""

    def reply(name: str, body: Any) -> Any:
        told = each[0 if name == "postgres-0" else 1]
        return {"granted": body["epoch"], "position": told} if isinstance(told, list) else told

    return reply


@pytest.mark.parametrize(
    ("first", "second", "leads", "why"),
    [
        pytest.param(BEHIND, BEHIND, 16, "promoted", id="both vote"),
        pytest.param(BEHIND, None, 16, "promoted", id="one vote is enough"),
        pytest.param(BEHIND, AHEAD, 16, "promoted", id="one that is ahead prevents nothing"),
        pytest.param(None, AHEAD, None, "a voter is ahead", id="its vote alone is none"),
        pytest.param(None, None, None, "1 of 3 granted", id="silence"),
        pytest.param(None, NOT_YET, None, "1 of 3 granted", id="it never gets ready"),
        pytest.param(BEHIND, TAKEN, None, "refused: this node is primary", id="there is a primary"),
    ],
)
def test_who_wins(world: World, first: Any, second: Any, leads: int | None, why: str) -> None:
    world.remember(BOUND)
    world.look(ME)
    world.others.reply = replies(first, second)
    outcome = world.instance.campaign.run("its primary is lost")
    assert outcome.epoch == leads
    assert why in outcome.why
    memory = world.instance.voter.memory
    assert isinstance(memory, Record)
    assert (memory.asking, memory.promise) == (None, 16)
    assert (memory.leading, memory.closed) == ((16, -1) if leads else (-1, 16)), "led, or given up for good"
    assert world.actions.done == (["promote 16"] if leads else [])


def test_one_that_is_refused_for_its_epoch_stands_again_above_what_it_heard_of(world: World) -> None:
    world.remember(BOUND)
    world.look(ME)

    def reply(name: str, body: Any) -> Any:
        if body["epoch"] < 20:
            return {"refused": "this node has promised 20", "seen": 20}
        return {"granted": body["epoch"], "position": BEHIND}

    world.others.reply = reply
    assert world.instance.campaign.run("its primary is lost").epoch == 31


def test_one_that_votes_for_another_meanwhile_gives_up(world: World) -> None:
    world.remember(BOUND)
    world.look(ME)

    def reply(name: str, body: Any) -> Any:
        world.instance.vote_handler.vote(Request(Epoch(18)))
        return {"refused": "this node has promised 18", "seen": 18}

    world.others.reply = reply
    outcome = world.instance.campaign.run("its primary is lost")
    assert outcome.epoch is None
    memory = world.instance.voter.memory
    assert isinstance(memory, Record)
    assert (memory.promise, memory.holds) == (18, frozenset({18}))
    assert world.actions.done == []


def test_an_operator_decides_that_fewer_votes_are_enough(world: World) -> None:
    world.remember(BOUND)
    world.look(ME)
    assert world.instance.campaign.run("an operator said so", forced=1).epoch == 16


def test_what_repmgrd_does_not_claim_is_given_up(world: World) -> None:
    world.remember(BOUND)
    world.look(ME)
    world.others.reply = replies(BEHIND, BEHIND)
    campaign = world.instance.campaign
    assert (campaign.win("repmgrd misses its primary").epoch, campaign.won()) == (16, 16)
    campaign.close_unclaimed()
    assert campaign.won() == 16
    world.sleep(UNCLAIMED_S)
    campaign.close_unclaimed()
    assert (campaign.won(), campaign.lead(Epoch(16)).epoch) == (None, None)
