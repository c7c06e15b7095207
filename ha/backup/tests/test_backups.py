"""When the primary's agent makes a backup, and what happens when it fails or the primary changes."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import asdict, replace
from datetime import UTC, datetime
from typing import Any

import pytest

from ha.backup.base_backups import backups as tested
from ha.backup.base_backups.backups import Backups
from ha.backup.catalog import Backup, Stanza
from ha.backup.failure import failed
from ha.backup.lineage import began, mint
from ha.backup.report import warnings
from ha.backup.wal_archiving.archive_position import segment_at
from ha.backup.wal_archiving.archiving import ArchiveTerm
from ha.backup.wal_archiving.wal_retention import WalRetention
from ha.base.process import CommandFailed
from ha.base.tests.test_settings import backup_settings
from ha.postgres.cloning.clone import Abandoned
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Ancestor, Segment
from ha.quorum.record import Epoch, Record
from ha.tests.stand_ins import World

FOUR, LINEAGE = Epoch(4), "20261218-210405-3f9c"
OPTIONS = "--start-fast --no-archive-check --no-resume --no-expire-auto"
BEFORE = (Ancestor(1, 5 * SEGMENT_BYTES),)


class Primary:
    """A working archive, with a fake pgBackRest that records its calls."""

    def __init__(self, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
        settings = replace(world.instance.settings, backup=backup_settings("volume"))
        self.voter = world.instance.voter
        self.voter.primary_in_epoch = FOUR
        self.declared = asdict(settings.backup)
        self.backups = Backups(
            settings,
            self.voter,
            world.postgres,
            dict,
            world.instance.status,
            world.instance.installation,
            WalRetention(settings.run, world.instance.control.altered),
            lambda: self.declared,
        )
        archiving = self.backups.archiving
        archiving.term, archiving.lineage, archiving.is_open = ArchiveTerm(FOUR, 2, BEFORE, 0), LINEAGE, True
        archiving.archived = Segment(10, 2)
        self.there: list[Backup] = []
        self.first = 9
        """Segment in which the next backup begins."""
        self.calls: list[str] = []
        self.ends: Callable[[Callable[[], str | None]], None] = lambda unwanted: None
        self.earlier: list[Stanza] = []
        monkeypatch.setattr(
            archiving.tool, "stanzas", lambda: [*self.earlier, Stanza(archiving.lineage, tuple(self.there))]
        )
        self.missing: set[int] = set()
        """The segments that the archive lacks, or has only from another history."""
        self.other: list[str] = []
        monkeypatch.setattr(archiving.tool, "names", self.listing)
        self.free = 5
        monkeypatch.setattr(archiving.tool, "space", lambda: {"free": self.free, "size": 9})
        monkeypatch.setattr(archiving.tool, "_list", lambda _: {})
        monkeypatch.setattr(world.postgres, "query", lambda *_, **__: [(None,)])
        monkeypatch.setattr(tested, "run_copy", self.copy)

    def copy(
        self, command: list[str], *, beat: Any, env: dict[str, str], unwanted: Callable[[], str | None]
    ) -> str:
        assert "statement_timeout=0" in env["PGOPTIONS"]
        if command[-2].startswith("--set="):
            self.there = [one for one in self.there if f"--set={one.label}" != command[-2]]
            return ""
        if "expire" in command:
            return self.expire(int(command[-2].partition("=")[2]))
        self.ends(unwanted)
        beat()
        self.command = command
        self.calls.append(
            " ".join(
                word
                for word in command
                if word.startswith("--")
                and not any(one in word for one in ("config", "annotation", "retention", "process-max"))
            )
        )
        self.there.append(
            Backup(
                f"x{len(self.calls) - 1 or ''}",
                "--type=full" in command,
                int(time.time()) + len(self.there),
                first=self.first,
                last=self.first,
                timeline=2,
            )
        )
        return ""

    def expire(self, count: int) -> str:
        self.calls.append(f"keep {count}")
        oldest = [one for one in self.there if one.full][-count]
        del self.there[: self.there.index(oldest)]
        return ""

    def listing(self, _: Stanza, within: str = "") -> dict[str, Any]:
        numbers = set(range(self.backups.archiving.archived.number + 1)) - self.missing
        names = (*(segment_at(one, BEFORE, 2).name for one in numbers), *self.other)
        if within:
            return {name: {} for name in names if name.startswith(within[1:])}
        return {name[:16]: {} for name in names}

    def lose_wal(self) -> None:
        """Simulate that WAL was lost before it was archived."""
        self.backups.archiving.is_lost = True


@pytest.fixture
def primary(world: World, monkeypatch: pytest.MonkeyPatch) -> Primary:
    return Primary(world, monkeypatch)


def test_the_first_backup_is_full_and_immediate_and_the_next_one_waits(primary: Primary) -> None:
    for _ in range(3):
        primary.backups.run_once()
    assert primary.calls == [f"--stanza={LINEAGE} --type=full {OPTIONS}"]
    reported = primary.backups.status
    assert reported["last"] == reported["last_full"] == primary.there[0].ended


@pytest.mark.parametrize("kind", ["full", "incr"])
def test_a_manual_backup_ignores_the_schedule(primary: Primary, kind: str) -> None:
    primary.backups.run_once()
    assert primary.backups.request(kind) is None
    primary.backups.run_once()
    assert primary.calls[1:] == [f"--stanza={LINEAGE} --type={kind} {OPTIONS}"]


def test_a_backup_counts_once_its_wal_is_archived_and_blocks_others_until_then(primary: Primary) -> None:
    primary.first = 11
    for _ in range(2):
        primary.backups.run_once()
    reported = primary.backups.status
    assert (reported["last"], reported["running"], len(primary.calls)) == (None, "full", 1)
    primary.backups.archiving.archived = Segment(11, 2)
    primary.backups.run_once()
    reported = primary.backups.status
    assert (reported["last"], reported["running"]) == (primary.there[0].ended, "")
    assert len(primary.calls) == 1


def test_a_new_primary_reports_its_lineage_at_once(primary: Primary) -> None:
    primary.backups.archiving.lineage = ""
    primary.voter.persist(Record(FOUR, FOUR, leading=FOUR, lineage=LINEAGE))
    assert primary.backups.status["lineage"] == LINEAGE


def test_a_backup_that_ended_on_an_abandoned_branch_is_made_again(primary: Primary) -> None:
    primary.there = [
        Backup("x", True, int(time.time()), first=5, last=5, timeline=1, stop=5 * SEGMENT_BYTES + 400)
    ]
    primary.backups.run_once()
    assert primary.calls == [f"--stanza={LINEAGE} --type=full {OPTIONS}"]


def test_lost_wal_triggers_the_next_backup(primary: Primary) -> None:
    primary.backups.run_once()
    primary.lose_wal()
    assert primary.backups.archiving.broken
    primary.first = 12
    primary.backups.run_once()
    assert primary.calls[1:] == [f"--stanza={LINEAGE} --type=incr {OPTIONS}"]
    assert not primary.backups.archiving.broken


def test_a_backup_whose_wal_was_dropped_is_retried_only_after_a_pause(primary: Primary) -> None:
    primary.lose_wal()
    primary.ends = lambda unwanted: primary.backups.archiving.keeper._give_up()
    for _ in range(2):
        primary.backups.run_once()
    assert len(primary.calls) == 1
    assert "had no free space" in primary.backups.status["error"]


def fail(unwanted: Callable[[], str | None]) -> None:
    raise CommandFailed(["pgbackrest"], 103, "ERROR: [103]: away")


def seen(primary: Primary) -> tuple[int, str]:
    """Return the number of backups that were made, and the reported error."""
    return len(primary.calls), primary.backups.status["error"]


def test_a_failed_backup_does_not_close_a_gap(primary: Primary) -> None:
    primary.lose_wal()
    primary.ends = fail
    with pytest.raises(CommandFailed):
        primary.backups.run_once()
    assert primary.backups.archiving.broken


def test_a_failed_manual_backup_is_retried_and_its_error_is_cleared(world: World, primary: Primary) -> None:
    primary.backups.run_once()
    primary.backups.request("incr")
    primary.ends, well = fail, primary.ends
    with pytest.raises(CommandFailed) as refused:
        primary.backups.run_once()
    primary.backups._record_failure(failed(refused.value))
    primary.backups.run_once()
    assert seen(primary) == (1, "ERROR: [103]: away")
    primary.ends = well
    world.sleep(60)
    for _ in range(2):
        primary.backups.run_once()
    assert seen(primary) == (2, "")


def test_a_failed_listing_is_cleared_by_the_next_successful_one(world: World, primary: Primary) -> None:
    primary.backups.run_once()
    primary.backups._record_failure("the store does not answer")
    world.sleep(60)
    primary.backups.run_once()
    assert seen(primary) == (1, "")


def test_a_backup_is_abandoned_when_another_instance_becomes_primary(primary: Primary) -> None:
    def depose(unwanted: Callable[[], str | None]) -> None:
        assert unwanted() is None
        primary.voter.primary_in_epoch = None
        raise Abandoned(str(unwanted()))

    primary.ends = depose
    primary.backups.run_once()
    assert primary.there == []


def test_the_back_off_and_the_error_end_with_the_term(primary: Primary) -> None:
    primary.backups._record_failure("no route to the bucket")
    primary.backups.run_once()
    assert primary.calls == []
    for primary.voter.primary_in_epoch in (None, FOUR):
        primary.backups.run_once()
        assert primary.backups.status["error"] == ""
    assert len(primary.calls) == 1


def test_only_a_primary_makes_backups(primary: Primary) -> None:
    primary.backups.archiving.term = None
    primary.backups.run_once()
    assert primary.calls == []
    assert primary.backups.status is None
    assert primary.backups.request("full") == "this instance is not primary"


def test_a_request_is_done_only_when_the_wal_of_its_backup_is_archived(primary: Primary) -> None:
    states = []
    primary.first = 11
    primary.ends = lambda _: states.append(primary.backups.status["request"]["state"])
    primary.backups.request("full")
    states.append(primary.backups.status["request"]["state"])
    primary.backups.tick()
    states.append(primary.backups.status["request"]["state"])
    primary.backups.archiving.archived = Segment(11, 2)
    assert states == ["waiting", "running", "archiving"]
    primary.backups.run_once()
    assert primary.backups.status["request"] == {"number": 1, "state": "done", "detail": "x"}


def test_a_request_reports_the_error_of_its_backup(primary: Primary) -> None:
    def fail(_: object) -> None:
        raise CommandFailed(["pgbackrest"], 1, "ERROR: broken")

    primary.ends = fail
    primary.backups.request("incr")
    primary.backups.tick()
    assert primary.backups.status["request"] == {"number": 1, "state": "failed", "detail": "ERROR: broken"}


def test_a_backup_names_its_installation_and_the_lineages_before_it(primary: Primary) -> None:
    primary.backups.archiving.continues = ("a", "b")
    primary.backups.run_once()
    assert [word for word in primary.command if "annotation" in word] == [
        "--annotation=kube-flask-installation=kube-flask/postgres",
        "--annotation=kube-flask-continues=a,b",
    ]


@pytest.mark.parametrize(("days", "warns"), [(1, True), (8, False)])
def test_a_new_lineage_warns_about_the_backups_that_it_has_left_behind(
    primary: Primary, monkeypatch: pytest.MonkeyPatch, days: int, warns: bool
) -> None:
    old, now = "20260101-000000-0000", began(LINEAGE).timestamp() + days * 86400
    monkeypatch.setattr(time, "time", lambda: now)
    primary.earlier = [Stanza(old, (Backup("F", True, 1),))]
    primary.backups.run_once()
    said = warnings([{"backup": primary.backups.status}], backup_settings("volume"), now)
    assert any(f"--lineage {old}" in one for one in said) is warns


@pytest.mark.parametrize(
    ("other", "applies"),
    [({}, True), ({"bucket": "other"}, False), ({"path": "/other"}, False), ({"full_every_d": "7"}, False)],
)
def test_a_changed_schedule_applies_unless_it_is_invalid_or_for_another_repository(
    primary: Primary, other: dict[str, str], applies: bool
) -> None:
    primary.there.append(Backup("x", True, int(time.time()) - 2 * 3600, first=9, last=9, timeline=2))
    primary.backups.run_once()
    primary.declared |= {"every_h": 1, "keep_d": 3, **other}
    primary.backups.run_once()
    assert len(primary.calls) == applies
    assert primary.backups._schedule.keep_d == (3 if applies else 14)


@pytest.mark.parametrize("is_awaited", [False, True])
@pytest.mark.parametrize("other", [[], [Segment(11, 1).name]], ids=["missing", "of another history"])
def test_a_backup_whose_wal_the_archive_lacks_is_never_complete(primary, other, is_awaited):
    primary.first, primary.missing, primary.other = 11, {11}, other
    primary.backups.archiving.archived = Segment(10 if is_awaited else 12, 2)
    primary.backups.request("full")
    primary.backups.run_once()
    primary.backups.archiving.archived = Segment(12, 2)
    assert primary.backups.status["request"]["state"] != "done"
    primary.backups.run_once()
    reported = primary.backups.status
    assert (reported["last"], reported["request"]["state"]) == (None, "failed")
    assert "lacks some of the WAL" in reported["error"]


def test_a_hole_after_the_last_backup_is_reported_and_starts_another(primary, world):
    primary.backups.run_once()
    primary.missing, primary.first, seen = {10}, 11, []
    primary.ends = lambda unwanted: seen.append(primary.backups.status["broken"])
    world.sleep(tested.READ_EVERY_S + 1)
    primary.backups.run_once()
    assert (seen, len(primary.calls), primary.backups.status["broken"]) == ([True], 2, False)


def test_a_later_timeline_in_the_archive_makes_the_primary_choose_its_lineage_again(primary):
    primary.other = ["00000003.history"]
    primary.backups.tick()
    assert primary.backups.status["last"] is None
    assert "timeline 3" in primary.backups.archiving._conflict


def aged(*days: float) -> list[Backup]:
    """Return full backups of these ages. The first needs segment 1, the second segment 2, and so on."""
    now = time.time()
    return [
        Backup(f"{n}F", True, int(now - age * 86400), first=n, last=n, timeline=1)
        for n, age in enumerate(days, 1)
    ]


@pytest.mark.parametrize(
    ("days", "missing", "kept"),
    [
        pytest.param((13, 6, 0), (), "123", id="none is old enough"),
        pytest.param((15, 8, 0), (), "123", id="the oldest is needed for the last 14 days"),
        pytest.param((22, 15, 8, 0), (), "234", id="a younger one covers them"),
        pytest.param((22, 15, 8, 0), (2, 3, 4), "1234", id="only the oldest restores"),
        pytest.param((29, 22, 15, 0), (3,), "234", id="an unusable one does not count"),
    ],
)
def test_which_backups_expire_although_no_backup_succeeds(primary, days, missing, kept):
    primary.there, primary.missing, primary.ends = aged(*days), set(missing), fail
    primary.backups.tick()
    assert [one.label for one in primary.there] == [f"{number}F" for number in kept]


def test_expiry_lists_the_wal_of_the_backup_that_it_relies_on_again(primary):
    primary.there = aged(12, 5, 0)
    primary.backups.run_once()
    primary.missing, primary.declared["keep_d"] = {2}, 4
    primary.backups.run_once()
    assert len(primary.there) == 3


def test_a_shorter_retention_frees_space_during_the_back_off(primary):
    primary.there, primary.ends = aged(15, 8), fail
    primary.backups.tick()
    primary.declared["keep_d"] = 1
    primary.backups.tick()
    assert [one.label for one in primary.there] == ["2F"]


def test_a_failed_expiry_is_reported_and_holds_up_no_backup(primary, monkeypatch):
    primary.there = aged(22, 15)
    monkeypatch.setattr(primary, "expire", fail)
    primary.backups.tick()
    assert seen(primary) == (1, "old backups cannot be deleted: ERROR: [103]: away")


def test_an_expiry_that_failed_halfway_is_finished(primary, world, monkeypatch):
    """pgBackRest takes the backups from its list before it deletes their files and WAL."""
    primary.there, expire = aged(22, 15, 0), primary.expire
    monkeypatch.setattr(primary, "expire", lambda count: fail(expire(count)))
    primary.backups.tick()
    assert primary.backups.status["error"]
    monkeypatch.setattr(primary, "expire", expire)
    for _ in range(2):
        world.sleep(tested.READ_EVERY_S + 1)
        primary.backups.tick()
    assert (primary.calls, primary.backups.status["error"]) == (["keep 2", "keep 2"], "")


def test_an_incremental_backup_is_made_while_full_ones_fail(primary, world):
    primary.there, well, primary.ends = aged(7, 1), primary.ends, fail
    primary.there[1] = replace(primary.there[1], label="1F_2I", full=False)
    primary.backups.tick()
    primary.ends = well
    world.sleep(60)
    for _ in range(2):
        primary.backups.tick()
    assert [one.split()[1] for one in primary.calls] == ["--type=incr", "--type=full"]


def test_no_incremental_backup_is_based_on_an_unusable_full_one(primary):
    primary.there, primary.missing = aged(3, 2), {2}
    primary.backups.run_once()
    assert [one.split()[1] for one in primary.calls] == ["--type=full"]


def test_a_requested_full_backup_that_keeps_failing_gives_way_to_the_schedule(primary, world):
    primary.there, well, primary.ends = aged(2), primary.ends, fail
    primary.backups.request("full")
    primary.backups.tick()
    primary.ends = well
    world.sleep(60)
    primary.backups.tick()
    assert [one.split()[1] for one in primary.calls] == ["--type=incr"]
    assert primary.backups.status["request"]["state"] == "failed"


@pytest.mark.parametrize(("damaged", "kept"), [("34", "234"), ("3", "34"), ("1234", "34")])
def test_the_last_backup_without_corrupt_pages_does_not_expire(primary, damaged, kept):
    primary.there = [replace(one, damaged=one.label[0] in damaged) for one in aged(29, 22, 15, 0)]
    primary.backups.tick()
    assert [one.label for one in primary.there] == [f"{number}F" for number in kept]


def test_a_new_primary_catches_up_with_an_incremental_backup_before_the_full_one(primary):
    """While the primary changes faster than a full backup takes, no backup would be made otherwise."""
    primary.there = aged(8)
    for _ in range(2):
        primary.backups.tick()
    assert [one.split()[1] for one in primary.calls] == ["--type=incr", "--type=full"]


def test_retries_that_lose_their_wal_do_not_pile_up(primary, world):
    primary.there, primary.missing = aged(7.01), {9}
    primary.declared["every_h"] = 168
    for _ in range(6):
        primary.backups.tick()
        world.sleep(tested.MAX_PAUSE_S)
    assert len(primary.calls) == 6
    assert [one.label for one in primary.there] == ["1F", "x4", "x5"]


def test_backups_that_once_were_complete_stay_while_their_wal_is_missing(primary, world):
    for primary.first in (7, 8, 9):
        primary.backups.request("full")
        primary.backups.tick()
    primary.missing, primary.ends = {7, 8, 9}, fail
    for _ in range(2):
        world.sleep(tested.READ_EVERY_S + 1)
        primary.backups.tick()
    assert (primary.backups.status["last"], len(primary.there)) == (None, 3)


def test_the_status_stays_small_with_a_year_of_damaged_backups(primary):
    primary.there = [replace(*aged(0), label=f"{day:03}F", damaged=True) for day in range(365)]
    primary.backups.tick()
    assert primary.backups.status["damaged"] == ["360F", "361F", "362F", "363F", "364F"]


def test_the_free_space_is_read_during_a_backup_and_during_the_back_off(primary, world):
    def fill(_):
        primary.free = 3
        world.sleep(tested.SPACE_EVERY_S)

    primary.ends = fill
    primary.backups.tick()
    assert primary.backups.status["space"] == {"free": 3, "size": 9}
    for _ in range(3):
        primary.backups._record_failure("full")
    primary.free = 1
    world.sleep(tested.SPACE_EVERY_S)
    primary.backups.tick()
    assert primary.backups.status["space"]["free"] == 1


@pytest.mark.parametrize(
    ("lineage_d", "days", "missing", "window_d", "short"),
    [
        pytest.param(3, (), (), None, False, id="before the first backup"),
        pytest.param(3, (2.9, 0), (), 2.9, False, id="a young lineage"),
        pytest.param(14.5, (13.9, 0), (), 13.9, False, id="a slow first backup"),
        pytest.param(365, (15, 8, 0), (), 15, False, id="an old one"),
        pytest.param(365, (8, 0), (), 8, True, id="the bucket has deleted a backup"),
        pytest.param(3, (2.9, 1, 0), (1,), 1, True, id="the first backup lacks its WAL"),
        pytest.param(365, (22, 15, 8, 0), (1,), 15, False, id="a gap before the window"),
        pytest.param(365, (15, 8, 0), (5,), None, True, id="a gap since the last backup"),
    ],
)
def test_the_status_has_the_real_recovery_window(primary, lineage_d, days, missing, window_d, short):
    primary.backups.archiving.lineage = mint(datetime.fromtimestamp(time.time() - lineage_d * 86400, UTC))
    primary.there, primary.missing, primary.ends = aged(*days), set(missing), fail
    primary.backups.tick()
    window = primary.backups.status["window"]
    covered_d = window["from"] and round((time.time() - window["from"]) / 86400, 1)
    assert (covered_d, window["short"]) == (window_d, short)


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_backup_ahead_of_the_archive_shortens_the_window_only_after_lost_wal(primary, is_lost):
    primary.there, primary.first = aged(15, 2), 20
    if is_lost:
        primary.lose_wal()
    primary.backups.tick()
    status = primary.backups.status
    assert (status["running"], status["broken"], status["window"]["short"]) == ("incr", False, is_lost)


@pytest.mark.parametrize(
    ("failing", "kinds"),
    [
        ({0, 1}, "incr incr full incr"),
        ({0, 1, 2}, "incr incr full incr"),
        ({0, 2}, "incr incr incr incr"),
    ],
)
def test_two_failed_incremental_backups_in_a_row_are_followed_by_a_full_one(primary, failing, kinds):
    primary.backups.run_once()
    tried = []

    def ends(_):
        tried.append(primary.backups.status["running"])
        if len(tried) - 1 in failing:
            raise CommandFailed(["pgbackrest"], 42, "ERROR: [042]: unexpected eof")

    primary.ends = ends
    for _ in range(4):
        primary.backups.request("incr")
        primary.backups.tick()
    assert " ".join(tried) == kinds


@pytest.mark.parametrize("had", [True, False])
def test_a_primary_that_cannot_read_the_repository_reports_whether_backups_exist(primary, monkeypatch, had):
    archiving, asked = primary.backups.archiving, []
    monkeypatch.setattr(tested, "had_backups", lambda *given: asked.append(given[2]) or had)
    primary.voter.persist(Record(FOUR, FOUR, leading=FOUR, lineage=LINEAGE))
    archiving.lineage, archiving.is_open = "", False
    for _ in range(2):
        primary.backups.run_once()
    assert (primary.backups.status["exists"], asked) == (had, [LINEAGE])


def test_each_read_of_the_repository_records_whether_it_has_backups(primary, monkeypatch):
    recorded = []
    monkeypatch.setattr(tested, "record_backups", lambda *given, exist: recorded.append((given[2], exist)))
    primary.backups.run_once()
    assert (recorded[0], recorded[-1]) == ((LINEAGE, False), (LINEAGE, True))


def names_given(primary: Primary) -> list[str]:
    return [word.rpartition("=")[2] for word in primary.command if "kube-flask-name" in word]


def test_only_the_requested_backup_gets_the_name(primary: Primary) -> None:
    assert primary.backups.request("incr", "first") is None
    assert primary.backups.request("incr", "second") == "the backup first is about to start"
    assert primary.backups.request("full") is None
    primary.backups.run_once()
    assert names_given(primary) == ["first"]
    primary.backups.request("incr")
    primary.backups.run_once()
    assert names_given(primary) == []


def test_the_retry_of_a_failed_backup_has_no_name(primary: Primary) -> None:
    def fail(_: object) -> None:
        raise CommandFailed(["pgbackrest"], 1, "ERROR: broken")

    primary.ends = fail
    primary.backups.request("incr", "before-migration")
    primary.backups.tick()
    primary.ends, primary.backups._not_before = lambda _: None, 0.0
    primary.backups.run_once()
    assert names_given(primary) == []
