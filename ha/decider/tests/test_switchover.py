"""When a primary switches over: for disk space, after SIGTERM, for scaling, and never twice at once."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from ha.base import timeouts
from ha.decider.state import State
from ha.decider.tests.test_primary import FOLLOWER, NEWER, primary  # noqa: F401
from ha.failover.election import ElectionResult
from ha.failover.scaling import Plan
from ha.postgres.limits.disk_space import MB, DiskSpace
from ha.postgres.monitoring.login_check import Logins
from ha.postgres.monitoring.status import NodeStatus, Replica

SIZE = 10240 * MB
REFUSED = ElectionResult(None, "no standby streams from this instance")
DONE = ElectionResult(NEWER.primary_in_epoch, "postgres-0 is primary of epoch 6")
REPLICAS = (Replica("postgres-0", "streaming", "quorum", 0), Replica("postgres-2", "catchup", "async", 9))


class Switchovers:
    """Records each switchover as (seconds since the test began, target, hurry), and gives it the result `outcome`."""

    def __init__(self, world):
        self.world, self.outcome, self.runs, self.began = world, REFUSED, [], world.now
        world.instance.switchover.run = self._run
        world.control.login_check = SimpleNamespace(logins=Logins(), login_s=0.0, damage="")
        roomy = replace(FOLLOWER, free_bytes=5000 * MB, size_bytes=SIZE)
        world.others.say = {
            "postgres-0": roomy,
            "postgres-2": replace(roomy, name="postgres-2", free_bytes=9000 * MB),
        }

    def _run(self, to, *, hurry, calm_s, resize):
        self.calm_s = calm_s
        self.runs.append((self.world.now - self.began, to, hurry))
        return self.outcome

    def ticks(self, seconds, free_mb=9000):
        world = self.world
        world.control.sampler.measure = lambda: DiskSpace(free_mb * MB, SIZE)
        world.control.sampler.measure_free_space()
        for _ in range(int(seconds * 2)):
            world.observe(NodeStatus("postgres-1", "primary", replicas=REPLICAS))
            world.tick()
            world.finish_operation()
            world.sleep(0.5)
        return [at for at, _, _ in self.runs]


@pytest.fixture
def switchovers(world):
    return Switchovers(world)


@pytest.mark.parametrize(
    ("outcome", "pause_s"), [(REFUSED, timeouts.SWITCHOVER_AGAIN_S), (DONE, timeouts.FULL_COOLDOWN_S)]
)
def test_a_primary_that_is_low_on_space_switches_over_to_a_streaming_standby(switchovers, outcome, pause_s):
    switchovers.outcome = outcome
    assert switchovers.ticks(5) == []
    switchovers.ticks(pause_s + 1, free_mb=100)
    assert switchovers.runs == [(5, "postgres-0", True), (5 + pause_s, "postgres-0", True)]
    assert switchovers.calm_s < timeouts.DRAIN_LOAD_S


def test_the_log_says_once_why_a_primary_that_is_low_on_space_stays_primary(world, switchovers, caplog):
    def reasons():
        return [line.partition(": ")[2] for line in caplog.messages if line.startswith("no switchover")]

    caplog.set_level("INFO")
    roomy, world.others.say = world.others.say, {"postgres-0": FOLLOWER}
    switchovers.ticks(5)
    assert reasons() == []
    assert switchovers.ticks(5, free_mb=100) == []
    world.others.say = roomy
    assert len(switchovers.ticks(5, free_mb=100)) == 1
    assert reasons() == [
        "no streaming standby has enough free space",
        "the last attempt was less than 30 s ago",
    ]


def test_only_a_volume_that_stays_full_overrides_a_recent_switchover(switchovers):
    switchovers.outcome = DONE
    # Repeatedly a query fills the volume, fails, and frees the space.
    for _ in range(4):
        switchovers.ticks(timeouts.STILL_FULL_S - 1, free_mb=0)
        switchovers.ticks(1, free_mb=100)
    assert len(switchovers.runs) == 1
    assert len(switchovers.ticks(timeouts.STILL_FULL_S + 1, free_mb=0)) == 2


def test_a_terminating_primary_retries_for_a_while_and_then_exits(world, switchovers):
    world.instance.ending.set()
    times = switchovers.ticks(timeouts.LEAVE_WITHIN_S)
    assert (times[0], times[-1], world.decider.is_finished) == (0, timeouts.STANDBY_WITHIN_S, False)
    switchovers.ticks(timeouts.SERVED_WITHIN_S + 1)
    assert world.decider.is_finished


def test_a_terminating_primary_also_retries_after_a_long_checkpoint(world, switchovers):
    world.instance.ending.set()
    world.tick()
    for _ in range(60):
        world.sleep(1)
        world.tick()
    assert (world.decider.state, world.decider.is_finished) == (State.SWITCHING_OVER, False)
    assert len(switchovers.ticks(1)) == 2
    assert switchovers.calm_s == timeouts.DRAIN_LOAD_S
    switchovers.ticks(timeouts.LEAVE_WITHIN_S - 2)
    assert not world.decider.is_finished


@pytest.mark.parametrize(("confirming", "stays_s"), [(1, 0), (0, timeouts.SERVED_WITHIN_S)])
def test_a_former_primary_stays_until_its_successor_has_a_standby(world, switchovers, confirming, stays_s):
    world.instance.ending.set()
    switchovers.outcome = DONE
    switchovers.ticks(0.5)
    world.control.stop("switchover in progress")
    world.others.say["postgres-0"] = replace(NEWER, confirming=confirming)
    switchovers.ticks(stays_s)
    assert not world.decider.is_finished
    switchovers.ticks(0.5)
    assert (world.decider.is_finished, len(switchovers.runs)) == (True, 1)


def test_a_primary_is_still_fenced_during_a_switchover_and_starts_no_second_one(world, switchovers):
    world.instance.ending.set()
    world.tick()
    world.control.sampler.measure = lambda: DiskSpace(0, SIZE)
    world.control.sampler.measure_free_space()
    world.tick()
    world.others.say["postgres-0"] = NEWER
    world.tick()
    [done] = world.control.done
    assert done.startswith("stop at once: a peer knows a primary of epoch 6")


def test_a_scaling_switchover_waits_until_its_plan_is_stable(world, switchovers):
    for successor in ("postgres-0", "postgres-2", "postgres-0"):
        plan = Plan("switchover", 5, successor)
        world.instance.scaling_plan = lambda me, plan=plan: plan
        assert switchovers.ticks(plan.after_s - 0.5) == []
    assert world.instance.status().resizing_to == 5
    switchovers.ticks(1)
    assert [to for _, to, _ in switchovers.runs] == ["postgres-0"]
