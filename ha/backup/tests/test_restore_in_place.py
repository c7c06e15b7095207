"""`ha restore` on one instance: the data is set aside only after PostgreSQL has stopped. The volume then looks new."""

from __future__ import annotations

import time

import pytest

from ha.backup.restore.requested_target import RecoveryTarget
from ha.backup.restore.restore_from_backup import Restoring
from ha.backup.restore.restore_in_place import HOLD_S, InPlaceRestore
from ha.postgres.data_removal import set_aside_data
from ha.quorum.record import Lost
from ha.tests.stand_ins import BOUND, World

TARGET = RecoveryTarget("20261218-210405-3f9c", "2026-12-20T14:03:00+01:00")


@pytest.fixture
def in_place_restore(world: World) -> InPlaceRestore:
    world.remember(BOUND)
    return world.instance.in_place_restore


def restoring(world: World) -> Restoring:
    instance = world.instance
    return Restoring(instance.settings, instance.volume, lambda: None, instance.why_cancelled)


def test_nothing_is_moved_before_all_have_stopped(world: World, in_place_restore: InPlaceRestore) -> None:
    why = in_place_restore.begin(TARGET)
    assert why is not None
    assert (world.instance.volume.pgdata / "PG_VERSION").exists()
    assert world.instance.voter.record == BOUND


def test_the_old_data_is_kept_aside_and_the_instance_looks_new(
    world: World, in_place_restore: InPlaceRestore
) -> None:
    in_place_restore.stop()
    assert world.control.done == ["stop: the cluster is being restored"]
    before = time.monotonic()
    assert in_place_restore.begin(TARGET) is None
    assert world.others._since >= before
    volume, memory = world.instance.volume, world.instance.voter.record
    assert volume.empty
    assert (volume.before / "PG_VERSION").exists()
    assert isinstance(memory, Lost)
    assert memory.blank
    assert restoring(world).target == TARGET
    in_place_restore.forget()
    assert not volume.before.exists()


def test_the_second_step_may_be_repeated(in_place_restore: InPlaceRestore, world: World) -> None:
    for _ in range(2):
        in_place_restore.stop()
        assert in_place_restore.begin(TARGET) is None
    assert (world.instance.volume.before / "PG_VERSION").exists()


def test_a_second_restore_keeps_the_data_from_before_the_first(
    in_place_restore: InPlaceRestore, world: World
) -> None:
    volume = world.instance.volume
    for _ in range(2):
        volume.pgdata.mkdir(exist_ok=True)
        in_place_restore.stop()
        assert in_place_restore.begin(TARGET) is None
    assert (volume.before / "PG_VERSION").exists()
    assert len(set_aside_data(volume.root)) == 2
    in_place_restore.forget()
    assert set_aside_data(volume.root) == []


def test_postgresql_stays_down_between_the_steps_for_a_limited_time(
    world: World, in_place_restore: InPlaceRestore
) -> None:
    in_place_restore.stop()
    before = list(world.control.done)
    world.tick()
    assert world.control.done == before
    world.sleep(HOLD_S + 1)
    assert not in_place_restore.holds
    assert in_place_restore.begin(TARGET) is not None


def test_only_the_listed_directories_are_deleted(in_place_restore: InPlaceRestore, world: World) -> None:
    root = world.instance.volume.root
    for name in ("pgdata.before", "pgdata.before.2"):
        (root / name).mkdir()
    in_place_restore.forget(["pgdata.before", "pgdata"])
    assert set_aside_data(root) == [root / "pgdata.before.2"]
    assert world.instance.volume.pgdata.exists()
