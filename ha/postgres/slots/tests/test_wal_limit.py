"""Tests for the limit on the WAL that slots retain."""

from __future__ import annotations

import os

import pytest

from ha.base.settings import Settings
from ha.postgres.data_directory import Volume
from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.slots import wal_limit
from ha.postgres.slots.wal_limit import GB, SlotWalLimit, allowed, is_lifted
from ha.tests.stand_ins import Postgres


@pytest.mark.parametrize(
    ("room", "now", "expected"),
    [
        pytest.param(9 * GB, 0, 4 * GB, id="a volume of 10 GB"),
        pytest.param(500 * GB, 0, 128 * GB, id="a large volume"),
        pytest.param(GB // 2, 0, GB, id="a full volume still gets the minimum"),
        pytest.param(GB // 2, GB, GB, id="the minimum is kept"),
        pytest.param(11 * GB, 4 * GB, 4 * GB, id="a little more space"),
        pytest.param(23 * GB, 4 * GB, 4 * GB, id="just below the next change"),
        pytest.param(24 * GB, 4 * GB, 8 * GB, id="much more space"),
        pytest.param(7 * GB, 4 * GB, 2 * GB, id="less space"),
    ],
)
def test_slots_may_use_half_of_the_available_space(room: int, now: int, expected: int) -> None:
    assert allowed(room, now) == expected


@pytest.mark.parametrize(
    ("others_gb", "backlog_gb", "free_gb", "expected"),
    [
        pytest.param(0, 0, 9, True, id="no slot is behind"),
        pytest.param(0, 8, 1, True, id="the archiver alone gives up its backlog"),
        pytest.param(3, 0, 6, True, id="a consumer is well within the limit"),
        pytest.param(3.5, 0.1, 5, False, id="a consumer nears the limit"),
        pytest.param(5, 5, 4, True, id="a standby and the repository are down"),
        pytest.param(8, 8, 1, False, id="both, on a nearly full volume"),
    ],
)
def test_the_limit_is_in_force_only_for_another_slot(others_gb, backlog_gb, free_gb, expected):
    assert is_lifted(4 * GB, DiskSpace(free_gb * GB, 10 * GB), others_gb * GB, backlog_gb * GB) is expected


def test_retained_wal_counts_as_available_space(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    """If only free space counted, the limit would shrink as a slot retains more WAL."""
    segments = settings.volume / "pgdata" / "pg_wal"
    os.makedirs(segments)
    free = [9 * GB]
    monkeypatch.setattr(wal_limit, "disk_space_of", lambda _: DiskSpace(free[0], 10 * GB))
    reloads = []

    class Server(Postgres):
        def reload(self) -> None:
            reloads.append(free[0])

    slots = SlotWalLimit(settings, Server(settings, Volume(settings.volume), lambda: None))
    slots.begin()
    config = settings.run / "slot-room.conf"
    assert config.read_text() == "max_slot_wal_keep_size = '4096MB'\n"
    for number in range(192):
        (segments / f"{number:024X}").touch()
    free[0] -= 3 * GB
    slots.run_once()
    assert not reloads
    for timeline in range(500):
        (segments / f"{timeline:08X}.history").touch()
    free[0] -= 4 * GB
    slots.run_once()
    assert config.read_text() == "max_slot_wal_keep_size = '2048MB'\n"
    assert len(reloads) == 1
