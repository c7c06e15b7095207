"""What a primary does, depending on the peers' statuses and on how long those statuses persist."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ha.base.timeouts import CANDIDACY_S
from ha.failover.fencing import Fencing
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch, Record
from ha.tests.stand_ins import World

FOUR, SIX = Epoch(4), Epoch(6)
LEADING = Record(FOUR, FOUR, leading=FOUR)
FOLLOWER = NodeStatus("postgres-0", "standby", streaming=True, vote_record=Record(FOUR, FOUR))
BOUND_ELSEWHERE = replace(FOLLOWER, vote_record=Record(SIX, FOUR, frozenset({SIX})))
NEWER = replace(
    FOLLOWER, role="primary", vote_record=Record(SIX, SIX, leading=SIX), primary_in_epoch=SIX, started_with=3
)


@pytest.fixture(autouse=True)
def primary(world: World) -> None:
    world.remember(LEADING)
    world.control.run_as_primary()
    world.instance.voter.primary_in_epoch = FOUR
    world.observe(NodeStatus("postgres-1", "primary", lsn=100, has_replayed_all_wal=True))


def ticks(world: World, seconds: float) -> list[str]:
    """Run four ticks a second for so many seconds, and return the actions taken."""
    until = world.now + seconds
    while world.now <= until and world.postgres.up:
        world.tick()
        world.sleep(0.25)
    return world.control.done


@pytest.mark.parametrize(
    ("heard", "confirming", "after_s", "why"),
    [
        pytest.param(FOLLOWER, 1, None, None, id="healthy"),
        pytest.param(FOLLOWER, 0, None, None, id="its standbys restart"),
        pytest.param(NEWER, 1, 0, "newer than this epoch 4", id="there is a newer primary"),
        pytest.param(BOUND_ELSEWHERE, 1, None, None, id="a standby voted for an unnecessary candidate"),
        pytest.param(BOUND_ELSEWHERE, 0, 6, "a peer has voted for epoch 6", id="a candidate that is needed"),
        pytest.param(None, 1, None, None, id="agents are unreachable but standbys acknowledge"),
        pytest.param(None, 0, 1.75, "it is isolated", id="cut off"),
    ],
)
def test_when_a_primary_steps_down(
    world: World,
    heard: NodeStatus | None,
    confirming: int,
    after_s: float | None,
    why: str | None,
) -> None:
    world.others.say["postgres-0"] = heard
    world.control.confirmed.standbys = confirming
    if why is None or after_s is None:
        assert ticks(world, 20) == []
        return
    if after_s:
        assert ticks(world, after_s - 0.5) == []
    [done] = ticks(world, 1)
    assert done.startswith("stop at once: ")
    assert why in done


def test_an_unfinished_promotion_is_finished_before_clients_are_admitted(world: World) -> None:
    world.instance.voter.primary_in_epoch = None
    world.tick()
    assert world.control.done == ["finish the promotion"]
    assert not world.control.admission.is_open


@pytest.mark.parametrize("confirming", [0, 1])
def test_clients_are_admitted_once_a_standby_acknowledges(world: World, confirming: int) -> None:
    world.others.say["postgres-0"] = FOLLOWER
    world.control.confirmed.standbys = confirming
    world.tick()
    assert world.control.admission.is_open is bool(confirming)


def test_clients_wait_while_an_upgrade_rebuilds_indexes(world: World) -> None:
    world.others.say["postgres-0"] = FOLLOWER
    world.control.confirmed.standbys = 1
    for holds in (True, False):
        world.decider.upgrade.holds_clients = holds
        world.tick()
        assert world.control.admission.is_open is not holds


def test_a_forced_primary_is_not_fenced_until_the_other_instances_are_back(world: World) -> None:
    world.remember(replace(LEADING, forced=FOUR))
    world.control.confirmed.standbys = 0
    assert ticks(world, 20) == []
    world.control.confirmed.standbys = 1
    for name in ("postgres-0", "postgres-2"):
        world.others.say[name] = replace(FOLLOWER, name=name)
    world.tick()
    assert world.instance.voter.record == LEADING
    world.others.say = dict.fromkeys(world.others.say)
    world.control.confirmed.standbys = 0
    assert len(ticks(world, 20)) == 1


@pytest.mark.parametrize(
    ("unreached", "confirming", "is_fenced"),
    [
        ((), 0, False),
        (("postgres-0",), 0, False),
        (("postgres-0", "postgres-2"), 1, False),
        (("postgres-0", "postgres-2"), 0, True),
    ],
)
def test_statuses_from_instances_that_it_cannot_reach_keep_no_primary_up(
    world, unreached, confirming, is_fenced
):
    world.others.say = {name: replace(FOLLOWER, name=name) for name in ("postgres-0", "postgres-2")}
    world.others.names_at = lambda _: frozenset(unreached)
    world.control.confirmed.standbys = confirming
    assert bool(ticks(world, 20)) is is_fenced


def test_a_paused_postmaster_is_stopped(world: World) -> None:
    world.others.say["postgres-0"] = FOLLOWER
    world.postgres.paused = True
    assert ticks(world, 2.5) == []
    assert ticks(world, 0.5) == ["stop at once: its postmaster has been paused for 3 s"]


@pytest.mark.parametrize(
    ("standby", "after_s"),
    [
        pytest.param(FOLLOWER, 60, id="the standby accepts logins"),
        pytest.param(replace(FOLLOWER, login_s=30), None, id="its logins hang too"),
        pytest.param(replace(FOLLOWER, damage="no files"), None, id="it is damaged"),
    ],
)
def test_hanging_logins_stop_a_primary_only_if_a_standby_accepts_logins(
    world: World, standby: NodeStatus, after_s: float | None
) -> None:
    world.others.say["postgres-0"] = standby
    assert ticks(world, (after_s or 300) - 1) == []
    assert len(ticks(world, 2)) == bool(after_s)


@pytest.mark.parametrize(("heard", "kills"), [(NEWER, [False, False, True]), (BOUND_ELSEWHERE, [False] * 3)])
def test_a_deposed_primary_is_killed_while_the_loop_is_blocked(
    world: World, heard: NodeStatus, kills: list[bool]
) -> None:
    world.others.say["postgres-0"], killed, seen = heard, [], []
    world.postgres.kill = lambda: killed.append(True)
    fencing = Fencing(world.instance)
    for _ in kills:
        fencing.kill_if_deposed()
        seen.append(bool(killed))
        world.sleep(0.5)
    assert seen == kills


def test_housekeeping_waits_for_standbys_to_acknowledge_but_not_for_ever(world: World) -> None:
    def is_held_after(seconds: float, confirming: int) -> bool:
        world.control.confirmed.standbys = confirming
        ticks(world, seconds)
        return world.now < world.instance.pace.failover_until

    world.hear("postgres-0", FOLLOWER)
    assert not is_held_after(1, confirming=0), "a new cluster needs its housekeeping to get standbys"
    assert not is_held_after(1, confirming=1)
    assert is_held_after(1, confirming=0)
    assert not is_held_after(0, confirming=1)
    assert not is_held_after(CANDIDACY_S + 1, confirming=0)
