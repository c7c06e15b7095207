"""Which WAL the primary's agent archives. PostgreSQL and pgBackRest are stand-ins."""

from __future__ import annotations

import hashlib
import shutil
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from ha.backup.catalog import Backup, Stanza
from ha.backup.identity.copy_or_replacement import Installation, Standing
from ha.backup.tests.archiving_primary import FOUR, LINEAGE, ME, ZEROS, Primary, names, opened
from ha.backup.wal_archiving import archiving as tested
from ha.base.process import CommandFailed
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Ancestor, Segment
from ha.quorum.record import Epoch, Record
from ha.tests.stand_ins import World


@pytest.fixture
def primary(world: World, monkeypatch: pytest.MonkeyPatch) -> Primary:
    return Primary(world, monkeypatch)


def fail_one_upload(primary: Primary, code: int, output: str) -> None:
    primary.confirm(6 * SEGMENT_BYTES)
    with patch.object(primary.tool, "push", side_effect=CommandFailed(["pgbackrest"], code, output)):
        primary.archiving.tick()
    primary.archiving.run_once()


@pytest.mark.parametrize(("system_id", "is_new"), [("170", False), ("180", True), (None, False)])
def test_data_with_another_system_identifier_begins_a_new_lineage(primary, system_id, is_new):
    primary.tool.there = replace(primary.tool.there, system_id="170")
    primary.status = replace(primary.status, system_id=system_id)
    opened(primary)
    assert (primary.archiving.lineage > LINEAGE) is is_new
    assert list(primary.known) == [primary.archiving.lineage]
    assert primary.archiving.continues == ((LINEAGE,) if is_new else ())


def test_nothing_is_archived_before_a_standby_has_acknowledged_the_epoch(primary: Primary) -> None:
    primary.lead()
    primary.archiving.run_once()
    primary.look = replace(primary.look, flushed={"postgres-0": primary.look.lsn - 1})
    primary.archiving.run_once()
    assert primary.archiving.lineage == LINEAGE
    assert primary.tool.pushed == []


def test_nothing_is_archived_while_clients_reconnect_after_a_failover(
    world: World, primary: Primary, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tested, "CALM_S", 10)
    opened(primary)
    assert primary.archiving.lineage == ""
    world.sleep(10)
    primary.archiving.run_once()
    assert primary.archiving.lineage == LINEAGE


def test_archiving_continues_where_the_archive_ends_along_its_own_history(primary: Primary) -> None:
    opened(primary)
    assert primary.tool.pushed == ["00000002.history", *names((1, 2), (2, 3), (2, 4), (2, 5))]
    primary.archiving.run_once()
    assert primary.archiving.archived == Segment(5, 2)
    assert not primary.archiving.broken


def test_an_import_that_is_faster_than_the_archive_gets_heartbeats(
    primary: Primary, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without heartbeat commits, no time during or just before a long import could be a recovery target."""
    opened(primary)
    before, push = primary.beats, primary.tool.push

    def slowly(lineage: str, file: Path) -> None:
        push(lineage, file)
        primary.status = replace(primary.status, lsn=primary.status.lsn + 3 * SEGMENT_BYTES)

    monkeypatch.setattr(primary.tool, "push", slowly)
    for number in range(6, 38):
        (primary.wal / Segment(number, 2).name).touch()
    primary.confirm(38 * SEGMENT_BYTES)
    primary.archiving.run_once()
    assert primary.beats - before >= 32 * 3 // (tested.BEAT_AFTER + 3)


def test_a_backup_is_restorable_once_its_last_segment_is_archived(primary: Primary) -> None:
    opened(primary)
    assert primary.archiving.has(Backup("x", True, 0, first=4, last=5))
    assert not primary.archiving.has(Backup("x", True, 0, first=5, last=6))


def test_after_a_gap_a_backup_on_an_abandoned_branch_is_not_used(primary: Primary) -> None:
    lost = Backup("x", True, 0, first=4, last=4, timeline=1, stop=4 * SEGMENT_BYTES + 50)
    (primary.wal / Segment(2, 1).name).unlink()
    primary.tool.there = Stanza(LINEAGE, (lost,), archive="17-1", last=Segment(1, 1))
    opened(primary)
    assert primary.archiving.broken


def test_a_new_archive_begins_with_the_epoch(primary: Primary) -> None:
    primary.tool.there = Stanza(LINEAGE)
    opened(primary)
    assert primary.tool.pushed == names((2, 5))


def test_an_existing_stanza_is_not_created_again(primary: Primary) -> None:
    primary.tool.there = Stanza(LINEAGE, archive="17-1", last=Segment(4, 2))
    opened(primary)
    assert (primary.tool.made, primary.tool.pushed) == ([], names((2, 5)))
    assert primary.archiving.found == primary.tool.there


def test_an_archive_that_was_unreadable_at_first_gets_no_gap(
    primary: Primary, monkeypatch: pytest.MonkeyPatch
) -> None:
    there, primary.tool.there = primary.tool.there, Stanza(LINEAGE, why="timeout")
    monkeypatch.setattr(primary.tool, "create", lambda lineage: setattr(primary.tool, "there", there))
    with pytest.raises(OSError, match="timeout"):
        opened(primary)
    opened(primary, up_to=5)
    primary.confirm(6 * SEGMENT_BYTES)
    primary.archiving.run_once()
    assert primary.tool.pushed == ["00000002.history", *names((1, 2), (2, 3), (2, 4), (2, 5))]


def test_a_repository_that_was_down_gets_all_segments(primary: Primary) -> None:
    primary.tool.is_away = True
    with pytest.raises(CommandFailed):
        opened(primary)
    primary.tool.is_away = False
    primary.archiving.run_once()
    assert primary.tool.pushed == ["00000002.history", *names((1, 2), (2, 3), (2, 4), (2, 5))]


def test_after_a_gap_archiving_continues_with_the_next_backup(primary: Primary) -> None:
    (primary.wal / Segment(2, 1).name).unlink()
    opened(primary)
    assert (primary.tool.pushed, primary.archiving.broken) == (["00000002.history"], True)
    primary.archiving.backing_up()
    primary.archiving.run_once()
    assert primary.archiving.broken
    primary.archiving.backed_up(4)
    assert not primary.archiving.broken
    primary.archiving.run_once()
    assert primary.tool.pushed[1:] == names((2, 4), (2, 5))


def test_a_gap_before_the_last_backup_does_not_block_the_next_primary(primary: Primary) -> None:
    (primary.wal / Segment(2, 1).name).unlink()
    primary.tool.there = Stanza(LINEAGE, (Backup("x", True, 0, first=4, last=4),), "17-1", Segment(1, 1))
    opened(primary)
    primary.archiving.run_once()
    assert not primary.archiving.broken
    assert primary.tool.pushed[1:] == names((2, 4), (2, 5))


def test_a_new_primary_does_not_report_the_archive_of_its_earlier_data(primary):
    primary.archiving.archived = Segment(9, 2)
    primary.lead()
    assert primary.archiving.reported is None
    primary.archiving.run_once()
    assert primary.archiving.reported == Segment(1, 1)
    primary.voter.primary_in_epoch = None
    shutil.rmtree(primary.wal)
    primary.archiving.run_once()
    assert primary.archiving.reported is None


def test_a_term_ends_also_during_the_back_off_after_a_failed_upload(primary):
    primary.lead()
    primary.confirm(6 * SEGMENT_BYTES)
    primary.archiving.run_once()
    primary.tool.is_away = True
    primary.confirm(7 * SEGMENT_BYTES)
    (primary.wal / Segment(6, 2).name).touch()
    primary.archiving.tick()
    assert primary.archiving.error
    primary.voter.primary_in_epoch = None
    primary.archiving.tick()
    assert (primary.archiving.term, primary.archiving.lineage) == (None, "")


def test_uploads_that_keep_failing_become_an_error(primary, monkeypatch, caplog):
    monkeypatch.setattr("ha.base.logs.LASTING_S", 0)
    monkeypatch.setattr("ha.backup.wal_archiving.archiving.AGAIN_S", 0)
    primary.lead()
    primary.confirm(6 * SEGMENT_BYTES)
    primary.tool.is_away = True
    for _ in range(5):
        primary.archiving.tick()
    assert [one.levelname for one in caplog.records if "failed" in one.message] == ["WARNING", "ERROR"]


def test_a_restore_ends_the_term_also_if_an_upload_has_blocked_all_the_while(primary, monkeypatch):
    opened(primary)
    monkeypatch.setattr(type(primary.server), "pids", {4711})
    primary.known[restored := "20261219-000000-aaaa"] = ME.id, ""
    assert primary.archiving.reported is None
    primary.archiving.run_once()
    assert primary.archiving.lineage == restored


def test_a_former_primary_forgets_its_stanza(primary: Primary) -> None:
    opened(primary)
    primary.voter.primary_in_epoch = None
    primary.archiving.run_once()
    assert (primary.archiving.term, primary.archiving.lineage) == (None, "")


@pytest.mark.parametrize("recorded", [LINEAGE, ""])
def test_the_newer_lineage_of_vote_record_and_database_is_used(primary: Primary, recorded: str) -> None:
    primary.lead()
    primary.voter.persist(Record(FOUR, FOUR, leading=FOUR, lineage=recorded))
    primary.known = {"20200101-000000-0000": (None, None)}
    primary.archiving.run_once()
    assert primary.archiving.lineage == (recorded or "20200101-000000-0000")


@pytest.mark.parametrize(
    ("output", "is_emptied"),
    [
        (
            "ERROR: [103]: unable:\nFileMissingError: unable to open missing file '/a/archive.info' for read",
            True,
        ),
        ("ERROR: [049]: timeout", False),
    ],
)
def test_only_an_emptied_repository_gets_a_new_stanza(primary, output, is_emptied):
    opened(primary, up_to=5)
    primary.tool.made, primary.tool.there = [], Stanza(LINEAGE)
    fail_one_upload(primary, 103, output)
    assert primary.tool.made == [LINEAGE] * is_emptied


@pytest.mark.parametrize(("last", "first"), [((1, 3), (2, 3)), ((1, 2), (2, 3)), ((2, 3), (2, 4))])
def test_a_retired_sites_incomplete_segment_does_not_stand_for_the_next_timelines(primary, last, first):
    primary.tool.there = Stanza(LINEAGE, archive="17-1", last=Segment(last[1], last[0]))
    opened(primary)
    assert [name for name in primary.tool.pushed if not name.endswith(".history")][:1] == names(first)


@pytest.mark.parametrize("has_received_it", [True, False])
def test_a_failover_within_the_last_record_of_an_archived_segment_keeps_the_lineage(primary, has_received_it):
    content = b"x" * SEGMENT_BYTES
    (primary.wal / Segment(3, 1).name).write_bytes(content if has_received_it else content[:100])
    primary.tool.there = Stanza(LINEAGE, archive="17-1", last=Segment(3, 1))
    primary.tool.last_checksum = hashlib.sha1(content).hexdigest()
    opened(primary)
    assert (primary.archiving.lineage == LINEAGE) is has_received_it


def later_backup(timeline):
    return (Backup("x", True, 0, first=6, last=6, timeline=timeline, stop=6 * SEGMENT_BYTES + 50),)


@pytest.mark.parametrize(
    ("archive", "history", "checksum", "why"),
    [
        ({"last": Segment(4, 2)}, (2, (Ancestor(1, 0x3000060),)), ZEROS, None),
        ({"last": Segment(3, 1), "backups": later_backup(1)}, None, ZEROS, None),
        ({"last": Segment(9, 1)}, None, ZEROS, "never reached"),
        ({"last": Segment(6, 2)}, None, ZEROS, "never reached"),
        ({"last": Segment(2, 1)}, (3, ()), ZEROS, "timeline 3"),
        ({"last": Segment(2, 1)}, (2, (Ancestor(1, 0x3000100),)), ZEROS, "begins elsewhere"),
        ({"last": Segment(3, 1)}, None, "went on after the fork", "differs"),
        ({"last": Segment(4, 2)}, None, "written a second time", "differs"),
        ({"last": Segment(4, 2), "backups": later_backup(2)}, None, ZEROS, "newer than this data"),
    ],
)
def test_an_archive_that_this_data_does_not_continue_is_left_alone(primary, archive, history, checksum, why):
    primary.tool.there = Stanza(LINEAGE, archive="17-1", **archive)
    primary.tool.history, primary.tool.last_checksum = history, checksum
    opened(primary)
    archiving = primary.archiving
    if why is None:
        assert (archiving.lineage, archiving.doubt) == (LINEAGE, "")
        return
    assert archiving.lineage > LINEAGE
    assert why in archiving.doubt
    assert (archiving.continues, primary.voter.record.lineage) == ((LINEAGE,), archiving.lineage)
    assert (primary.tool.made, primary.tool.pushed) == ([archiving.lineage], names((2, 5)))


@pytest.mark.parametrize(
    ("standing", "owner", "backed_up_by", "is_continued"),
    [
        (Standing.ORIGINAL, None, "kube-flask/postgres", True),
        (Standing.ORIGINAL, None, "", True),
        (Standing.ORIGINAL, None, "production/postgres", False),
        (Standing.REPLACEMENT, "ours", "production/postgres", True),
        (Standing.COPY, "ours", "", True),
        (Standing.REPLACEMENT, None, "kube-flask/postgres", True),
        *((standing, "theirs", "", False) for standing in Standing if standing is not Standing.ORIGINAL),
        (Standing.UNDECIDED, None, "", False),
    ],
)
def test_only_its_owner_writes_a_lineage(primary, standing, owner, backed_up_by, is_continued):
    primary.installation.now, primary.known = replace(ME, standing=standing), {LINEAGE: (owner, "")}
    primary.tool.there = replace(primary.tool.there, installation=backed_up_by)
    opened(primary)
    assert (primary.archiving.lineage == LINEAGE) is is_continued
    assert primary.known[primary.archiving.lineage][0] == "ours"
    assert is_continued or primary.known[LINEAGE][0] == owner


@pytest.mark.parametrize(("owner", "is_continued"), [("ours", False), ("a copy", True)])
def test_a_rollback_does_not_resume_a_lineage_that_the_installation_has_left(primary, owner, is_continued):
    primary.tool.others = (Stanza("20261219-000000-0000", continues=(LINEAGE,), owner=Installation(owner)),)
    opened(primary)
    assert (primary.archiving.lineage == LINEAGE) is is_continued


def test_a_deposed_primary_that_finds_its_successors_wal_records_no_lineage(primary):
    def unacknowledged(lineage, doubt):
        raise OSError("the standbys have not acknowledged the new lineage")

    primary.tool.history, primary.archiving._lineages._record_in_database = (3, ()), unacknowledged
    with pytest.raises(OSError, match="standbys"):
        opened(primary)
    assert (primary.voter.record.lineage, primary.tool.made, primary.tool.pushed) == (LINEAGE, [], [])


def test_a_second_writer_in_the_stanza_starts_a_new_lineage(primary):
    output = "ERROR: [045]: WAL file 'x' already exists in the repo1 archive with a different checksum"
    opened(primary, up_to=5)
    fail_one_upload(primary, 45, output)
    assert primary.archiving.lineage > LINEAGE
    assert "another writer" in primary.archiving.doubt


def test_the_last_position_outlasts_the_primary_until_it_follows_another(primary: Primary) -> None:
    primary.lead()
    primary.archiving.run_once()
    assert primary.archiving.last_position is None, "no standby has acknowledged the epoch"
    opened(primary)
    position, record = primary.archiving.position, primary.voter.record
    primary.voter.primary_in_epoch = None
    for _ in range(2):
        primary.archiving.run_once()
        assert primary.archiving.last_position == position is not None
    for later in (replace(record, promise=Epoch(5), floor=Epoch(5)), replace(record, lineage="")):
        primary.voter.persist(later)
        assert primary.archiving.last_position is None
