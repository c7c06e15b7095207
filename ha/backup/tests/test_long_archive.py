"""What a command lists of an archive with a year of WAL, and what it concludes from that."""

import json
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial

import pytest

from ha.backup.catalog import Backup, Stanza, choose
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.restore.archive_folders import RECENT
from ha.backup.restore.archive_reader import ArchiveReader
from ha.commands.restore import RestoreRefused, find_backups
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Segment, segment_named, show_lsn

pytestmark = pytest.mark.full

DAY = 1440
"""The segments of a day. Segment N has a commit of minute N, and is stored a minute later."""
FORK = 100 * DAY + 7
"""The segment in which timeline 2 begins."""


def segment(number):
    return Segment(number, 1 if number < FORK else 2)


class Year(ArchiveReader):
    """An archive with a backup each day and a full one each week."""

    def __init__(self, settings, missing=()):
        super().__init__(settings)
        self.numbers, self.missing, self.listed, self.point = range(5, 365 * DAY), set(missing), [], None
        firsts = range(5, 365 * DAY, DAY)
        made = (
            Backup(
                f"{n}",
                n % 7 == 0,
                one * 60,
                0,
                0,
                False,
                one,
                one,
                segment(one).timeline,
                one * SEGMENT_BYTES,
            )
            for n, one in enumerate(firsts)
        )
        self.whole = Stanza("20261218-210405-3f9c", tuple(made), "17-1", segment(self.numbers[-1]))

    def _run(self, *words, **_):
        if "repo-get" in words:
            return f"1\t{show_lsn(FORK * SEGMENT_BYTES + 8)}\tx\n"
        first = segment_named(f"{words[-1].rpartition('/')[2]}00000000")
        if first is None:
            folders = (
                segment(one).name[:16] for one in (*self.numbers[::128], FORK - 1, FORK, self.numbers[-1])
            )
            return json.dumps({name: {} for name in (*folders, "00000002.history")})
        self.listed.append(first)
        own = (segment(one) for one in range(first.number, first.number + 256) if one in self.numbers)
        stored = (one for one in own if one.timeline == first.timeline and one.number not in self.missing)
        return json.dumps({f"{one.name}-0.zst": {"time": (one.number + 1) * 60} for one in stored})

    def _dump(self, path, kind):
        number = segment_named(path.rpartition("/")[2][:24]).number
        if kind == "XLOG":
            return f"lsn: {show_lsn(number * SEGMENT_BYTES + 8)}, desc: RESTORE_POINT here" * (
                number == self.point
            )
        return f"desc: COMMIT {datetime.fromtimestamp(number * 60, UTC):%F %T} UTC"


def day(number):
    return RecoveryPoint(datetime.fromtimestamp(number * 86400, UTC))


@pytest.mark.parametrize(
    ("wanted", "best"),
    [
        (RecoveryPoint(), "364"),
        (day(30.5), "30"),
        (day(100.5), "100"),
        (day(364.5), "364"),
        (RecoveryPoint(name="here"), "364"),
    ],
)
def test_a_restore_lists_a_few_weeks_of_wal(settings, wanted, best):
    year = Year(settings)
    assert choose(year.whole, wanted, year.spans(year.whole, wanted))[0].label == best
    assert len(year.listed) < 140


@pytest.mark.parametrize(
    "missing", [(), (357 * DAY + 5, 364 * DAY + 5)], ids=["complete", "no usable backup"]
)
def test_a_restore_does_not_list_wal_that_is_left_from_before_the_oldest_backup(settings, missing):
    year = Year(settings, missing)
    stanza = replace(year.whole, backups=year.whole.backups[357::7])
    assert bool(year.spans(stanza, RecoveryPoint())) is not bool(missing)
    assert not year.has_early_point(stanza, stanza.backups[0], "here")
    assert min(one.number for one in year.listed) > 356 * DAY


@pytest.mark.parametrize("wanted", [None, day(400)], ids=["ha backups", "a time that is not archived yet"])
def test_an_overview_has_the_whole_year_and_lists_its_recent_wal(settings, wanted):
    year = Year(settings)
    [span] = year.spans(year.whole, wanted)
    assert (span.backups, span.ends.timestamp(), span.is_listed) == (
        year.whole.backups,
        year.numbers[-1] * 60,
        False,
    )
    assert len(set(year.listed)) < RECENT + 15


def test_a_time_behind_an_old_gap_is_refused(settings):
    year = Year(settings, missing={30 * DAY + 100})
    assert "is not in" in choose(year.whole, day(30.5), year.spans(year.whole, day(30.5)))


def test_latest_finds_the_only_backup_that_has_its_wal_however_old_it_is(settings):
    year = Year(settings, missing=range(5 + DAY, 365 * DAY, DAY))
    [span] = year.spans(year.whole, RecoveryPoint())
    assert (span.backups[0].label, span.wal[-1].number) == ("0", 4 + DAY)


@pytest.mark.parametrize(("missing", "is_reached"), [(340 * DAY, True), (340 * DAY + 50, False)])
def test_a_restore_point_behind_a_gap_that_the_overview_hides_is_refused(settings, missing, is_reached):
    year = Year(settings, missing={missing})
    year.point = 340 * DAY + 100
    [span] = year.spans(year.whole, RecoveryPoint(name="here"))
    span = replace(span, backups=span.backups[340:])
    assert (year.find_point(year.whole, [span], "here") is not None) is is_reached


def test_a_restore_point_is_searched_in_four_weeks_of_wal_unless_the_lineage_is_named(settings, monkeypatch):
    monkeypatch.setattr("ha.commands.restore.why_unsupported", lambda *_: None)
    year, wanted = Year(settings), RecoveryPoint(name="here")
    year.point, year.stanzas = 335 * DAY, lambda: [year.whole]
    find = partial(find_backups, year, year.whole.lineage, wanted, lambda: "", lambda text: None)
    advice = f"'here' since 1970-12-03 .* back to 1970-01-01 .*, add --lineage {year.whole.lineage}"
    with pytest.raises(RestoreRefused, match=advice):
        find()
    assert find(search_all=True)
