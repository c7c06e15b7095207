"""Parallel WAL uploads keep the archiving rules, also when they fail or the primary changes meanwhile."""

import threading
from dataclasses import replace

import pytest

from ha.backup.catalog import Backup, Stanza
from ha.backup.pgbackrest import PgBackRest
from ha.backup.tests.archiving_primary import LINEAGE, Primary, opened
from ha.backup.wal_archiving.parallel_push import WINDOW, unbroken_end
from ha.base.process import CommandFailed
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Segment

WAIT_S = 10
STANDBYS = {
    name: NodeStatus(name, "standby", archived=Segment(1, 1).name) for name in ("postgres-0", "postgres-2")
}


class Loaded(Primary):
    """A primary that has archived segment 5 and has written up to segment 40. `during` runs inside each upload."""

    uploads_in_parallel = True

    def __init__(self, world, monkeypatch):
        super().__init__(world, monkeypatch)
        self.answers = dict(STANDBYS)
        opened(self)
        for number in range(6, 41):
            (self.wal / Segment(number, 2).name).touch()
        self.stored = {1, 2, 3, 4, 5}
        self.started = {}
        """For each upload, up to which segment the archive was reported as complete when it started."""
        self.during = lambda number: None
        monkeypatch.setattr(self.tool, "push", self.push)
        monkeypatch.setattr(
            self.tool, "stored", lambda _, of: [one for one in of if one.number in self.stored]
        )

    def push(self, lineage, file):
        number = int(file.name[16:], 16)
        self.started[number] = self.archiving.archived.number
        self.during(number)
        self.stored.add(number)

    def archive(self, before):
        self.confirm(before * SEGMENT_BYTES + 500)
        self.archiving.run_once()

    def fail_over(self, *backups):
        """Replace the agent with one that knows only what the repository holds."""
        self.tool.there = Stanza(LINEAGE, backups, "17-1", Segment(max(self.stored), 2))
        self.started = {}
        self.restart_agent()

    @property
    def was_serial(self):
        return all(archived == number - 1 for number, archived in self.started.items())


@pytest.fixture
def primary(world, monkeypatch):
    return Loaded(world, monkeypatch)


def together(*numbers):
    """Return a `during` in which these uploads finish only if they all run at once."""
    barrier = threading.Barrier(len(numbers), timeout=WAIT_S)
    return lambda number: number in numbers and barrier.wait()


def refuse(refused):
    def during(number):
        if number == refused:
            raise CommandFailed(["pgbackrest"], 49, "ERROR: [049]: timeout")

    return during


def test_a_backlog_is_uploaded_in_parallel_but_only_as_far_as_it_is_acknowledged(primary):
    primary.during = together(*range(6, 6 + WINDOW))
    primary.confirm(30 * SEGMENT_BYTES - 1)
    primary.look = replace(primary.look, lsn=41 * SEGMENT_BYTES)
    primary.archiving.run_once()
    assert sorted(primary.started) == list(range(6, 29))
    assert primary.archiving.archived == Segment(28, 2)
    assert max(number - archived for number, archived in primary.started.items()) == WINDOW


def test_nothing_after_a_failed_upload_counts_as_archived(primary):
    primary.during = refuse(9)
    primary.confirm(41 * SEGMENT_BYTES)
    primary.archiving.tick()
    assert primary.stored == set(range(1, 9 + WINDOW)) - {9}
    assert (primary.archiving.archived, primary.archiving.backlog) == (Segment(8, 2), 32)
    assert not primary.archiving.has(Backup("x", True, 0, first=10, last=11))
    primary.started = {}
    with pytest.raises(CommandFailed):
        primary.archive(41)
    assert list(primary.started) == [9], "a failing repository gets one upload at a time"


@pytest.mark.parametrize("backups", [(), (Backup("x", True, 0, first=10, last=10),)])
def test_the_next_primary_fills_the_hole(primary, backups):
    primary.during = refuse(9)
    with pytest.raises(CommandFailed):
        primary.archive(41)
    primary.during = lambda number: None
    primary.fail_over(*backups)
    primary.archive(41)
    assert primary.stored == set(range(1, 41))
    assert not primary.archiving.broken


def test_a_hole_that_the_next_primary_cannot_fill_needs_a_backup(primary):
    primary.stored |= {6, 8}
    (primary.wal / Segment(7, 2).name).unlink()
    primary.fail_over()
    primary.archive(41)
    assert (primary.archiving.archived, primary.archiving.broken) == (Segment(6, 2), True)


def test_the_first_segment_of_an_archive_is_uploaded_alone(primary):
    """A hole before the first stored segment could not be told from the archive's beginning."""
    primary.fail_over()
    primary.tool.there, primary.during = Stanza(LINEAGE), refuse(6)
    primary.archiving.term = primary.archiving._begin(primary.voter.primary_in_epoch, primary.look)
    with pytest.raises(CommandFailed):
        primary.archive(41)
    assert list(primary.started) == [6]


def test_the_first_segment_after_a_gap_is_uploaded_alone(primary):
    primary.archiving.keeper._give_up()
    primary.archiving.backed_up(20)
    primary.during = refuse(20)
    with pytest.raises(CommandFailed):
        primary.archive(41)
    assert list(primary.started) == [20]


def test_a_former_primary_starts_no_further_upload(primary):
    primary.during = lambda number: setattr(primary.voter, "primary_in_epoch", None)
    primary.archive(41)
    assert max(primary.started) < 6 + WINDOW


def test_uploads_stay_parallel_while_a_known_standby_is_down(primary):
    primary.answers["postgres-2"], primary.during = None, together(6, 7)
    primary.archive(8)
    assert primary.archiving.archived == Segment(7, 2)


@pytest.mark.parametrize(
    ("stored", "on_disk", "backups", "end"),
    [
        pytest.param({6, 7, 8, 9}, {5}, [], 9, id="the archive begins here"),
        pytest.param({4, 5, 7, 9}, {6, 8}, [], 5, id="the first of two holes"),
        pytest.param({4, 5, 8, 9}, set(), [8], 9, id="a gap before a backup"),
        pytest.param({4, 7, 9}, {8}, [7], 7, id="a hole after such a gap"),
        pytest.param({4, 5, 8, 9}, set(), [5, 12], 5, id="lost WAL"),
        pytest.param(set(), set(), [], 9, id="another history"),
    ],
)
def test_where_archiving_continues(stored, on_disk, backups, end):
    assert unbroken_end(9, stored, on_disk, backups) == end


def test_segments_are_looked_up_in_each_of_their_folders(settings, monkeypatch):
    wanted = [Segment(255, 1), Segment(256, 1), Segment(257, 2), Segment(258, 2)]
    there = {f"/{one.name[:16]}": {f"{one.name}-1f.zst": {}} for one in wanted[:3]}
    tool = PgBackRest(settings)
    monkeypatch.setattr(tool, "names", lambda stanza, within: there[within])
    assert tool.stored(Stanza(LINEAGE), wanted) == wanted[:3]
