"""`ha restore`: a member leaves its data only when all have stopped, and comes back as if it were new."""

from __future__ import annotations

import time

import pytest

from ha.backup.restore_from_backup import RecoveryTarget, Restoring
from ha.failover.restore_in_place import HOLD_S, Resetting
from ha.failover.startup import Startup
from ha.quorum.record import Lost
from ha.tests.stand_ins import BOUND, World

TARGET = RecoveryTarget("20261218-210405-3f9c", "2026-12-20T14:03:00+01:00")


@pytest.fixture
def resetting(world: World) -> Resetting:
    world.remember(BOUND)
    return world.instance.resetting


def restoring(world: World) -> Restoring:
    instance = world.instance
    return Restoring(instance.settings, instance.volume, lambda: None, instance.ending)


def test_nothing_is_moved_before_all_have_stopped(world: World, resetting: Resetting) -> None:
    why = resetting.begin(TARGET)
    assert why is not None
    assert (world.instance.volume.pgdata / "PG_VERSION").exists()
    assert world.instance.voter.memory == BOUND


def test_it_keeps_the_old_data_and_is_new_to_all_others(world: World, resetting: Resetting) -> None:
    resetting.stop()
    assert world.actions.done == ["stop: the cluster is to be restored"]
    before = time.monotonic()
    assert resetting.begin(TARGET) is None
    assert world.others._since >= before
    volume, memory = world.instance.volume, world.instance.voter.memory
    assert volume.empty
    assert (volume.before / "PG_VERSION").exists()
    assert isinstance(memory, Lost)
    assert memory.blank
    assert restoring(world).target == TARGET
    resetting.forget()
    assert not volume.before.exists()


def test_the_second_step_may_be_repeated(resetting: Resetting, world: World) -> None:
    for _ in range(2):
        resetting.stop()
        assert resetting.begin(TARGET) is None
    assert (world.instance.volume.before / "PG_VERSION").exists()


def test_postgresql_stays_down_between_the_steps_and_not_for_ever(world: World, resetting: Resetting) -> None:
    startup = Startup(world.instance)
    resetting.stop()
    before = list(world.actions.done)
    startup.tick()
    assert world.actions.done == before
    world.sleep(HOLD_S + 1)
    assert not resetting.holds
    assert resetting.begin(TARGET) is not None


def test_without_a_wish_a_cluster_begins_with_initdb(world: World) -> None:
    assert restoring(world).target is None
