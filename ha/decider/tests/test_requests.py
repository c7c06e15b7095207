"""How the decider answers operators, other agents and repmgrd."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from unittest.mock import Mock

import pytest

from ha.decider.requests import PrimaryLost, Reply, RestoreStep, SwitchoverRequest, TakeOver, Unlock, Upgrade
from ha.decider.state import State
from ha.decider.tests.test_primary import FOUR, LEADING
from ha.decider.tests.test_standby import ALONE, DOWN, LEADER, ME, STANDS, SWITCHOVER, following  # noqa: F401
from ha.failover.election import ElectionResult
from ha.postgres.monitoring.status import Gone, NodeStatus
from ha.quorum.record import Epoch
from ha.tests.stand_ins import FIVE


@pytest.fixture
def ask(world):
    """Submit a request from another thread, run one tick, and return the future of the reply."""
    with ThreadPoolExecutor() as threads:

        def submit(request):
            world.instance.wake.clear()
            reply = threads.submit(world.decider.requests.ask, request, 60)
            assert world.instance.wake.wait(60)
            world.decider.tick()
            return reply

        yield submit
        world.finish_operation()


@pytest.mark.parametrize(
    ("request_", "primary", "why"),
    [
        (TakeOver("switchover", FIVE), SWITCHOVER, "promoted as primary of 16"),
        (TakeOver("switchover", FIVE, above=Epoch(40)), SWITCHOVER, "promoted as primary of 46"),
        (TakeOver("switchover", Epoch(0)), LEADER, "does not follow the primary of epoch 0"),
        (PrimaryLost(), Gone(), "promoted as primary of 16"),
        (PrimaryLost(), LEADER, "the primary is healthy"),
        (PrimaryLost(), replace(LEADER, confirming=0), "makes no replication progress"),
        (PrimaryLost(), replace(DOWN, upgrading=True), "down for a major upgrade"),
        (SwitchoverRequest(None), LEADER, "this instance is not primary"),
        (Upgrade(), LEADER, "this instance is not primary"),
    ],
)
def test_a_standby_answers(world, ask, request_, primary, why):
    world.observe(ALONE)
    world.hear("postgres-2", primary)
    reply = ask(request_).result()
    assert why in reply.why
    assert reply.succeeded is why.startswith("promoted") is bool(world.control.done)


@pytest.mark.parametrize(
    ("other", "why"), [(STANDS, "another election is running"), (None, "too few instances")]
)
def test_repmgrd_starts_no_futile_election(world, ask, other, why):
    world.observe(ALONE)
    world.hear("postgres-2", Gone())
    world.others.say["postgres-0"] = other
    assert why in ask(PrimaryLost()).result().why


def test_a_terminating_standby_does_not_take_over(world, ask):
    world.instance.ending.set()
    assert ask(TakeOver("switchover", FIVE)).result() == Reply(False, "this instance is terminating")


@pytest.mark.parametrize(("voters", "why"), [((1,), "promoted"), ((0, 1), "can vote are now postgres-1")])
def test_unlock_promotes_only_with_the_voters_that_the_operator_has_seen(world, ask, voters, why):
    world.observe(ALONE)
    world.others.say = dict.fromkeys(world.others.say)
    world.others.reply = lambda name, body: None
    world.hear("postgres-2", None)
    assert why in ask(Unlock(voters)).result().why


def test_an_error_is_the_reply(world, ask):
    def fail():
        raise OSError("Read-only file system")

    world.instance.in_place_restore.stop = fail
    assert ask(RestoreStep("stop")).result() == Reply(False, "Read-only file system")


def test_a_withdrawn_request_is_not_carried_out(world):
    reply = world.decider.requests.ask(RestoreStep("stop"), 0)
    world.tick()
    assert (reply.succeeded, world.instance.in_place_restore.holds) == (False, False)


def test_one_long_operation_runs_at_a_time(world, ask):
    world.remember(LEADING)
    world.control.run_as_primary()
    world.instance.voter.primary_in_epoch, world.instance.voter.following = FOUR, None
    world.observe(NodeStatus("postgres-1", "primary"))
    world.instance.switchover.run = lambda to, **_: ElectionResult(Epoch(6), f"{to} is primary")
    first = ask(SwitchoverRequest("postgres-0"))
    for second in (SwitchoverRequest("postgres-2"), Upgrade()):
        assert "busy (switching-over)" in ask(second).result().why
    world.finish_operation()
    assert first.result() == Reply(True, "postgres-0 is primary", 6)
    assert world.decider.upgrade.reserve()
    assert ask(Upgrade()).result().succeeded
    assert world.decider.state is State.UPGRADING
    for step in ("stop", "begin"):
        assert "upgrading" in ask(RestoreStep(step)).result().why


def test_an_operation_whose_thread_cannot_start_is_refused_and_frees_the_slot(world, ask, monkeypatch):
    world.remember(LEADING)
    world.control.run_as_primary()
    world.instance.voter.primary_in_epoch, world.instance.voter.following = FOUR, None
    thread = Mock(start=Mock(side_effect=RuntimeError("can't start new thread")))
    monkeypatch.setattr("ha.decider.executor.threading.Thread", lambda **_: thread)
    for request in (SwitchoverRequest(None), *[Upgrade()] * 3):
        assert ask(request).result() == Reply(False, "can't start new thread")
        assert world.decider.state is State.PRIMARY
    assert world.decider.lasting_error == "can't start new thread"
