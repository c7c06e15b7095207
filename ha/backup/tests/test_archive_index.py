"""A check of the archive costs the same at any age, and still finds every gap."""

import pytest

from ha.backup.base_backups.completeness import assess, unbroken_since
from ha.backup.catalog import Backup, Stanza
from ha.backup.wal_archiving.archive_index import IN_TURN, ArchiveIndex
from ha.backup.wal_archiving.archive_position import ArchiveTerm, segment_at
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Ancestor, Segment
from ha.quorum.record import Epoch

BEFORE = (Ancestor(1, 300 * SEGMENT_BYTES + 5), Ancestor(2, 300 * SEGMENT_BYTES + 9))
TERM = ArchiveTerm(Epoch(0), 4, BEFORE, 0)


class Archive:
    """Has the history's segments from 10 to `last`, without `missing`, and the segments in `other`."""

    def __init__(self, last, missing=(), other=()):
        self.last, self.missing, self.other = last, set(missing), set(other)
        self.index, self.listed = ArchiveIndex(TERM), []

    def __contains__(self, one):
        is_own = 10 <= one.number <= self.last and one == segment_at(one.number, BEFORE, 4)
        return one in self.other or (is_own and one.number not in self.missing)

    def check(self, *needed, up_to=None):
        starts = (10, 299, 300, *range(256, self.last + 1, 256))
        segments = [*self.other, *(segment_at(one, BEFORE, 4) for one in starts if one <= self.last)]
        names = {".", "00000004.history", *(one.name[:16] for one in segments)}
        return self.index.check(names, up_to or self.last, needed, self._list)

    def _list(self, folders):
        self.listed = folders
        return self


def test_the_runs_follow_the_history_across_timelines_and_folders():
    assert Archive(700).check() == [range(10, 701)]
    others = {Segment(300, 1), Segment(300, 2), Segment(400, 3)}
    assert Archive(700, {300, 400}, others).check() == [range(10, 300), range(301, 400), range(401, 701)]


def test_a_running_upload_is_no_gap_and_a_folder_that_has_grown_is_listed_again():
    archive = Archive(700, {699})
    assert archive.check(up_to=698) == [range(10, 699)]
    archive.missing = set()
    assert archive.check() == [range(10, 701)]


@pytest.mark.parametrize("days", [28, 365])
def test_a_check_lists_a_fixed_number_of_folders_and_all_get_their_turn(days):
    last = days * 1440
    archive = Archive(last, {1000})
    for _ in range(last // 256 // (IN_TURN - 1) + 1):
        runs = archive.check(range(last - 5, last))
        assert len(archive.listed) <= IN_TURN + 3
    assert runs == [range(10, 1000), range(1001, last + 1)]


def test_nothing_is_assumed_about_needed_segments_or_the_oldest_ones():
    archive = Archive(100_000, {10, 11, 50_000})
    assert archive.check(range(49_999, 50_001)) == [range(12, 50_000), range(50_001, 100_001)]


def backup(label, first):
    return Backup(label, label.endswith("F"), first * 1000, first=first, last=first)


@pytest.mark.parametrize(
    ("runs", "since"),
    [
        pytest.param([range(3, 9)], 3000, id="no gap"),
        pytest.param([range(3, 7)], 3000, id="the newest backup's WAL is archived next"),
        pytest.param([range(3, 5), range(7, 10)], 7000, id="a gap between the backups"),
        pytest.param([range(3, 5)], 7000, id="a gap, and the newest backup's WAL is pending"),
        pytest.param([], 7000, id="nothing is archived yet"),
    ],
)
def test_the_start_of_gapless_recovery(runs, since):
    assert unbroken_since(Stanza("", (backup("1F", 3), backup("2F", 7))), runs) == since


@pytest.mark.parametrize(
    ("up_to", "is_lost", "since"),
    [
        pytest.param(4, False, 3000, id="a backlog"),
        pytest.param(4, True, 7000, id="the next segment is gone"),
        pytest.param(5, False, 7000, id="an archived segment is missing"),
    ],
)
def test_a_backlog_before_the_newest_backup_is_no_gap(up_to, is_lost, since):
    stanza = Stanza("", (backup("1F", 3), backup("2F", 7)))
    assert assess(stanza, [range(3, 5)], up_to, is_lost=is_lost).first == since


def test_an_incremental_backup_counts_only_with_its_full_one():
    made = backup("1F", 1), backup("1F_2I", 4), backup("3F", 6), backup("3F_4I", 8)
    found = assess(Stanza("", made), [range(3, 10)], 9)
    assert (found.stanza.backups, found.first) == (made[2:], 6000)
