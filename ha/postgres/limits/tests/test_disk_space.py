"""Tests for the free space thresholds, the choice of a switchover target, and the reserve file."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from ha.postgres.limits.disk_space import (
    MB,
    DiskSpace,
    Reserve,
    disk_space_of,
    is_disk_full_error,
    standby_with_more_space,
)

GB = 1024 * MB


@pytest.mark.parametrize(
    ("size", "bound"), [(300 * MB, 128 * MB), (10 * GB, 512 * MB), (20 * GB, GB), (1000 * GB, 2 * GB)]
)
def test_the_threshold_is_a_clamped_fraction_of_the_volume(size: int, bound: int) -> None:
    assert DiskSpace(bound - 1, size).is_short
    assert not DiskSpace(bound, size).is_short
    assert (DiskSpace(2 * bound - 1, size).is_ample, DiskSpace(2 * bound, size).is_ample) == (False, True)
    assert (DiskSpace(3 * bound, size).needs_warning, DiskSpace(3 * bound - 1, size).needs_warning) == (
        False,
        True,
    )


def of(free_mb: int) -> DiskSpace:
    """Return a volume of 10 GB, whose switchover threshold is 512 MB."""
    return DiskSpace(free_mb * MB, 10 * GB)


@pytest.mark.parametrize(
    ("mine", "others", "target"),
    [
        pytest.param(of(512), {"a": of(9000)}, None, id="enough free space"),
        pytest.param(of(511), {"a": of(2000), "b": of(9000)}, "b", id="the standby with the most space"),
        pytest.param(of(511), {"a": of(1023)}, None, id="the standby would soon switch back"),
        pytest.param(of(0), {"a": of(100), "b": None}, None, id="all are full or unknown"),
        pytest.param(None, {"a": of(9000)}, None, id="own free space unknown"),
        pytest.param(of(0), {}, None, id="no standby streams"),
    ],
)
def test_a_primary_switches_over_only_to_a_standby_with_ample_space(
    mine: DiskSpace | None, others: dict[str, DiskSpace | None], target: str | None
) -> None:
    assert standby_with_more_space(mine, others) == target


def test_two_nearly_full_instances_do_not_switch_back_and_forth() -> None:
    for free in range(0, 2048, 64):
        for other in range(0, 2048, 64):
            there = standby_with_more_space(of(free), {"other": of(other)})
            back = standby_with_more_space(of(other), {"other": of(free)})
            assert there is None or back is None


def test_the_reserve_allocates_real_blocks_and_is_released_in_two_steps(tmp_path: Path) -> None:
    path = tmp_path / "reserve"
    reserve = Reserve(path)
    assert reserve.spend() == 0
    reserve.keep(of(512 + 63))
    assert reserve.size == 0, "free space would fall below the threshold"
    reserve.keep(of(512 + 64))
    assert path.stat().st_blocks * 512 >= 64 * MB
    assert (reserve.spend(), reserve.size) == (48 * MB, 16 * MB)
    assert reserve.spend() == 0
    assert (reserve.spend(last=True), reserve.size) == (16 * MB, 0)
    reserve.keep(of(9000))
    assert reserve.spend(last=True) == 64 * MB


def test_the_first_step_of_the_smallest_reserve_is_enough_for_a_promotion() -> None:
    least = DiskSpace(0, 300 * MB).reserve
    assert DiskSpace(least - 16 * MB, 300 * MB).can_lead
    assert not DiskSpace(16 * MB, 300 * MB).can_lead, "what is left is for votes"


def test_a_full_disk_is_distinguished_from_an_io_error() -> None:
    assert is_disk_full_error(OSError(errno.ENOSPC, "full"))
    assert not is_disk_full_error(OSError(errno.EIO, "broken"))


def test_free_space_and_size_are_read_from_the_file_system(tmp_path: Path) -> None:
    room = disk_space_of(tmp_path)
    assert 0 < room.free <= room.size
