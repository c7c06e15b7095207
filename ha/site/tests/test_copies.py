"""When a standby site's copy is complete, must be replaced, and may become a standby."""

import pytest

from ha.backup.catalog import Span
from ha.postgres.data_removal import NoKnownCopy
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Segment
from ha.site.activate import is_vouched_for, why_copy_may_go
from ha.site.follow import Progress, has_all, has_gap
from ha.site.marker import Kind, Marker
from ha.site.record import SiteRecord

SWITCH = Marker(1, Kind.SWITCH, "", "west", 7 * SEGMENT_BYTES + 120)
TAKEOVER = Marker(1, Kind.TAKEOVER, "", "west")
SIXTH, SEVENTH, NINTH = (Segment(number, 1) for number in (6, 7, 9))


@pytest.mark.parametrize(
    ("marker", "progress", "expected"),
    [
        (SWITCH, Progress(SEVENTH, SEVENTH), True),
        (SWITCH, Progress(SIXTH, SIXTH), False),
        (SWITCH, Progress(SIXTH, SEVENTH, reachable=SIXTH), False),
        (SWITCH, Progress(SEVENTH, Segment(7, 2)), False),
        (SWITCH._replace(end=7 * SEGMENT_BYTES), Progress(SIXTH, SIXTH), True),
        (TAKEOVER, Progress(None, SEVENTH), False),
        (TAKEOVER, Progress(SEVENTH, NINTH), False),
        (TAKEOVER, Progress(SIXTH, NINTH, reachable=SEVENTH), False),
        (TAKEOVER, Progress(SEVENTH, NINTH, reachable=SEVENTH), True),
    ],
)
def test_a_switch_needs_the_last_segment_and_a_takeover_all_before_a_hole(marker, progress, expected):
    assert has_all(marker, progress) is expected


@pytest.mark.parametrize(("first", "expected"), [(1, False), (8, False), (9, True)])
def test_only_a_backup_beyond_a_gap_replaces_the_copy(first, expected):
    assert has_gap(7, [Span((), (Segment(first, 1),))]) is expected
    assert not has_gap(7, [])


@pytest.mark.parametrize(
    ("seal", "lineage", "expected"),
    [("1-aa", "first", True), ("1-cc", "first", False), ("", "first", False), ("1-aa", "restored", False)],
)
def test_only_a_copy_that_was_sealed_before_the_promotion_replaces_a_clone(seal, lineage, expected):
    assert is_vouched_for(SiteRecord(seal=seal, seals=("1-00", "1-aa"), lineage="first"), lineage) is expected


@pytest.mark.parametrize(
    ("seal", "copy", "is_kept"),
    [("1-aa", "former", False), ("1-cc", "first", False), ("1-cc", "former", True), ("", "", True)],
)
def test_a_copy_that_a_takeover_has_passed_over_is_set_aside(seal, copy, is_kept):
    record = SiteRecord(copy=copy, seal=seal, seals=("1-00", "1-aa"), lineage="first")
    assert isinstance(why_copy_may_go(record, "postgres-0"), NoKnownCopy) is is_kept
