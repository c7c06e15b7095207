"""Where a primary continues in the archive, and how much WAL is kept for that."""

from __future__ import annotations

import pytest

from ha.backup.catalog import Stanza
from ha.backup.wal_archiving.archive_position import (
    KEPT,
    Retention,
    end_of,
    histories,
    kept,
    next_retention,
    segment_at,
    wal_keep_size,
)
from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Ancestor, Segment, ancestors, segment_named

BEFORE = (
    Ancestor(1, 3 * SEGMENT_BYTES + 96),
    Ancestor(2, 3 * SEGMENT_BYTES + 400),
    Ancestor(3, 5 * SEGMENT_BYTES),
)
"""The ancestors of timeline 4. Timelines 2 and 3 begin within segment 3, and timeline 4 begins with segment 5."""


@pytest.mark.parametrize(("number", "timeline"), [(1, 1), (2, 1), (3, 3), (4, 3), (5, 4), (9, 4)])
def test_a_segment_number_maps_to_its_timeline(number: int, timeline: int) -> None:
    assert segment_at(number, BEFORE, 4) == Segment(number, timeline)


def test_a_fork_that_replay_never_reached_is_ignored() -> None:
    """The history file says that timeline 2 began at the end of segment 9, but that 3 forked from 2 in segment 5."""
    before = ancestors("1\t0/9FFFFFF\tx\n2\t0/5000100\tx\n")
    assert [segment_at(number, before, 3).timeline for number in range(3, 8)] == [1, 1, 3, 3, 3]


@pytest.mark.parametrize(("archived", "missing"), [(1, [2, 3, 4]), (3, [4]), (4, [])])
def test_history_files_after_the_last_archived_timeline_are_pushed(archived: int, missing: list[int]) -> None:
    assert histories(archived, BEFORE, 4) == [f"{each:08X}.history" for each in missing]


def test_a_new_archive_begins_with_the_epoch_and_an_existing_one_continues() -> None:
    begun = Segment(7, 4)
    assert end_of(Stanza("x"), begun) == Segment(6, 4)
    assert end_of(Stanza("x", last=Segment(2, 1)), begun) == Segment(2, 1)


def test_wal_keep_size_covers_the_backlog_and_rarely_changes() -> None:
    now, changes = KEPT, 0
    for waiting in range(200):
        wanted = kept(now, waiting)
        assert wanted >= waiting + 8
        changes += wanted != now
        now = wanted
    assert changes < 20
    assert kept(now, 2) == now
    assert kept(now, 1) == KEPT


@pytest.mark.parametrize(
    ("count", "limit", "is_in_slot", "free_mb", "segments"),
    [
        pytest.param(KEPT, 256, True, 9000, 0, id="no backlog"),
        pytest.param(128, 256, True, 9000, 0, id="half of the slot's limit"),
        pytest.param(144, 256, True, 9000, 144 + 128, id="more than that"),
        pytest.param(144, 256, True, 2560, 144 + 64, id="less ahead, to cause no warning"),
        pytest.param(144, 256, True, 1500, 144, id="no free space to be ahead"),
        pytest.param(128, 1 << 26, True, 9000, 0, id="a lifted limit"),
        pytest.param(144, 1 << 26, True, 9000, 144 + 128, id="ready for its return"),
        pytest.param(KEPT, 16, True, 9000, KEPT, id="the lowest limit"),
        pytest.param(48, 256, False, 9000, 48 + 128, id="a backlog that is older than the slot"),
        pytest.param(KEPT, 256, False, 9000, KEPT, id="a small one"),
        pytest.param(KEPT, 256, False, 600, 0, id="a small one on a nearly full volume"),
    ],
)
def test_wal_keep_size_retains_only_what_the_slot_cannot(count, limit, is_in_slot, free_mb, segments):
    assert wal_keep_size(count, limit, DiskSpace(free_mb << 20, 10 << 30), is_in_slot=is_in_slot) == segments


@pytest.mark.parametrize(
    ("now", "waiting", "free_mb", "own", "flag", "expected"),
    [
        pytest.param(KEPT, 300, 20000, KEPT, "", (Retention.KEEP, 320), id="enough space"),
        pytest.param(KEPT, 8, 100, KEPT, "", (Retention.KEEP, KEPT), id="within the default"),
        pytest.param(KEPT, 12, 100, KEPT, "", (Retention.KEEP, KEPT), id="kept by the default"),
        pytest.param(KEPT, 12, 100, 2, "", (Retention.GIVE_UP, KEPT), id="kept only by the slot"),
        pytest.param(1024, 300, 5900, KEPT, "", (Retention.LOWER, 320), id="once larger"),
        pytest.param(320, 300, 5900, KEPT, "", (Retention.GIVE_UP, KEPT), id="nearly full"),
        pytest.param(320, 300, 5900, 301, "", (Retention.KEEP, KEPT), id="kept anyway"),
        pytest.param(320, 300, 100, KEPT, "is_pushing", (Retention.KEEP, 320), id="during an upload"),
        pytest.param(320, 300, 5900, KEPT, "is_freeing", (Retention.KEEP, 320), id="during a checkpoint"),
        pytest.param(320, 300, 3000, KEPT, "is_freeing", (Retention.GIVE_UP, KEPT), id="too full to wait"),
    ],
)
def test_what_becomes_of_a_backlog(now, waiting, free_mb, own, flag, expected):
    space, flags = DiskSpace(free_mb << 20, 100 << 30), {flag: True} if flag else {}
    assert next_retention(now, waiting, space, lambda count: count <= own, **flags) == expected


@pytest.mark.parametrize("size_gb", [3, 10, 20, 40, 50])
def test_a_checkpoint_gets_time_on_a_volume_of_any_size(size_gb):
    space = DiskSpace((size_gb << 30) // 11, size_gb << 30)
    steps = [next_retention(320, 300, space, lambda _: False, is_freeing=one)[0] for one in (False, True)]
    assert steps == [Retention.GIVE_UP, Retention.KEEP]


def test_segment_names_round_trip() -> None:
    assert segment_named("0000000200000001000000FF") == Segment(0x1FF, 2)
    assert Segment(0x1FF, 2).name == "0000000200000001000000FF"
    assert segment_named("000000020000000100000052.partial") is None
