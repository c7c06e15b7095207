"""Restoring a new cluster from another's backups, with stand-ins. e2e/test_restore.py runs a real restore."""

from __future__ import annotations

import subprocess
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from ha.backup.catalog import Backup, Span, Stanza, last_written
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.restore import backup_replay, recovered_server
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.restore.backup_replay import BackupReplay, recovery_options
from ha.backup.restore.failures import TOO_EARLY, DamagedBackup, Unreachable
from ha.backup.restore.requested_target import RecoveryTarget
from ha.backup.restore.restore_from_backup import Restoring
from ha.backup.restore.wal_gaps import archive_end
from ha.base.process import CommandFailed
from ha.base.tests.test_settings import backup_settings
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Ancestor, Segment
from ha.tests.stand_ins import World

AT = datetime(2026, 12, 20, 13, 3, tzinfo=UTC)


@pytest.mark.parametrize(
    ("wanted", "target"),
    [
        (RecoveryPoint(), {}),
        (RecoveryPoint(AT), {"recovery_target_time": "2026-12-20 13:03:00+00:00"}),
        (RecoveryPoint(name="here"), {"recovery_target_name": "here"}),
    ],
)
def test_the_recovery_target_becomes_postgresql_settings(
    wanted: RecoveryPoint, target: dict[str, str]
) -> None:
    options = recovery_options("fetch", wanted, "7")
    assert options["recovery_target_timeline"] == "7"
    assert {
        name: value
        for name, value in options.items()
        if name in ("recovery_target_time", "recovery_target_name")
    } == (target)


@pytest.mark.parametrize(("code", "seen"), [(0, 0), (1, 1), (2, 200), (103, 200)])
def test_an_unreachable_repository_is_not_the_end_of_the_archive(code: int, seen: int) -> None:
    """PostgreSQL would end the recovery early after any exit code up to 125."""
    command = recovery_options(f"(exit {code})", RecoveryPoint(), "1")["restore_command"]
    assert subprocess.run(["sh", "-c", command], check=False).returncode == seen


BACKUPS = tuple(Backup(label, True, 1000 + number) for number, label in enumerate(("old", "middle", "new")))


class Archive(ArchiveReader):
    """Three backups, and all WAL since the first of them."""

    def configure_reader(self) -> None: ...

    def stanza(self, lineage: str) -> Stanza:
        return Stanza(lineage, BACKUPS)

    def spans(self, stanza: Stanza, wanted: RecoveryPoint | None = None) -> list[Span]:
        return [Span(stanza.backups, (), datetime.fromtimestamp(5000, UTC))]

    def timeline(self, stanza: Stanza) -> str:
        return "7"

    def find_point(self, *_: object) -> int | None:
        return 1


@pytest.mark.parametrize(
    ("at", "said", "tried"),
    [
        ("latest", "FATAL:  WAL ends before end of online backup", ["new", "middle", "old"]),
        (
            "1970-01-01 00:16:41 UTC",
            "FATAL:  requested recovery stop point is before consistent recovery point",
            ["middle", "old"],
        ),
        (
            "latest",
            "ERROR: [058]: target timeline 2 forked at 0/6 which is before backup lsn of 0/7",
            ["new", "middle", "old"],
        ),
        (
            "here",
            "FATAL:  recovery ended before configured recovery target was reached",
            ["new", "middle", "old"],
        ),
        ("latest", "ERROR: [103]: unable to find a valid repository", ["new"]),
        # An older backup would not help, because the WAL ends at the same place.
        (
            "1970-01-01 00:20 UTC",
            "FATAL:  recovery ended before configured recovery target was reached",
            ["new"],
        ),
    ],
)
def test_an_unusable_backup_falls_back_to_the_previous_one(
    world: World, monkeypatch: pytest.MonkeyPatch, at: str, said: str, tried: list[str]
) -> None:
    instance, seen = world.instance, []
    restoring = Restoring(instance.settings, instance.volume, lambda: None, instance.why_cancelled)
    restoring.tool = Archive(instance.settings)

    def replay(*_: object) -> None:
        if seen[-1] != "old":
            raise CommandFailed(["postgres"], 1, f"2026-12-22 UTC [1] {said}")

    monkeypatch.setattr(restoring, "_copy", lambda stanza, backup: seen.append(backup.label))
    monkeypatch.setattr(BackupReplay, "run", replay)
    monkeypatch.setattr(instance.volume, "adopt_incoming", lambda: seen.append("adopted"))
    if tried[-1] == "old":
        restoring.run(RecoveryTarget("20261218-210405-3f9c", at))
        assert seen == [*tried, "adopted"]
    else:
        with pytest.raises(CommandFailed):
            restoring.run(RecoveryTarget("20261218-210405-3f9c", at))
        assert seen == tried


@pytest.mark.parametrize(
    ("found", "tried"),
    [(25, [9, 2]), (None, [9]), (CommandFailed(["zstd"], 1, "damaged"), [9, 8, 7, 6, 5, 4, 3, 2])],
)
def test_the_backups_after_a_restore_point_are_not_restored_one_by_one(world, monkeypatch, found, tried):
    instance, seen = world.instance, []
    restoring = Restoring(instance.settings, instance.volume, lambda: None, instance.why_cancelled)
    restoring.tool = Archive(instance.settings)
    backups = tuple(Backup(str(number), True, number, stop=10 * number) for number in range(10))

    def replay(*_):
        if seen[-1] > 2:
            raise CommandFailed(["postgres"], 1, f"FATAL:  {TOO_EARLY}")

    monkeypatch.setattr(restoring.tool, "stanza", lambda lineage: Stanza(lineage, backups))
    monkeypatch.setattr(restoring.tool, "find_point", Mock(side_effect=[found]))
    monkeypatch.setattr(restoring, "_copy", lambda stanza, backup: seen.append(backup.ended))
    monkeypatch.setattr(BackupReplay, "run", replay)
    monkeypatch.setattr(instance.volume, "adopt_incoming", lambda: None)
    with nullcontext() if found else pytest.raises(Unreachable, match="has no restore point 'here'"):
        restoring.run(RecoveryTarget("20261218-210405-3f9c", "here"))
    assert seen == tried


@pytest.mark.parametrize(
    ("limits", "seen", "succeeds"),
    [
        pytest.param([0, 7], [0, 7], True, id="the source raised the limit"),
        pytest.param([0, 7, 3], [0, 7], False, id="the source raised and then lowered the limit"),
        pytest.param([5, 5], [5], False, id="the limit is unchanged, so no retry"),
    ],
)
def test_a_replay_adopts_limits_that_the_source_raised_after_the_backup(
    world: World, monkeypatch: pytest.MonkeyPatch, limits: list[int], seen: list[int], succeeds: bool
) -> None:
    """With the backup's lower limit, every replay would fail: "maximum number of prepared transactions reached"."""
    instance, floors, given = world.instance, iter(limits), list[int]()
    restoring = Restoring(instance.settings, instance.volume, lambda: None, instance.why_cancelled)
    instance.volume.incoming.mkdir()
    last = [0]

    def floor(_: object) -> dict[str, int]:
        last[0] = next(floors, last[0])
        return {"max_prepared_transactions": last[0]}

    def finish(*_: object) -> None:
        if not (succeeds and given[-1] == seen[-1]):
            raise CommandFailed(["postgres"], 1, "FATAL:  maximum number of prepared transactions reached")

    monkeypatch.setattr(backup_replay, "standby_floor", floor)
    monkeypatch.setattr(backup_replay, "prepare_recovery", lambda *_: None)
    monkeypatch.setattr(
        backup_replay, "render_config", lambda _, room: given.append(room["max_prepared_transactions"])
    )
    monkeypatch.setattr(BackupReplay, "_finish", finish)
    with nullcontext() if succeeds else pytest.raises(CommandFailed):
        restoring._replay()._with_sources_limits(Stanza("x"), RecoveryPoint(), "7")
    assert given == seen


def test_an_invalid_target_is_reported_and_nothing_is_copied(world: World) -> None:
    instance = world.instance
    restoring = Restoring(instance.settings, instance.volume, lambda: None, instance.why_cancelled)
    with pytest.raises(Unreachable, match="is not a valid time"):
        restoring.run(RecoveryTarget("20261218-210405-3f9c", "2026-12-32 10:00"))


def test_a_replay_gets_replaced_keys(world, monkeypatch, tmp_path):
    instance, mounted = world.instance, tmp_path / "mounted"
    mounted.mkdir()
    for name in ("password", "access-key-id", "secret-access-key"):
        (mounted / name).write_text("old")
    restoring = Restoring(instance.settings, instance.volume, lambda: None, instance.why_cancelled)
    restoring.tool = ArchiveReader(replace(instance.settings, backup=backup_settings("s3")), mounted)
    restoring.tool.configure_reader()
    instance.volume.incoming.mkdir(parents=True)

    def replay(settings, data, recovery, beat, unwanted):
        (mounted / "access-key-id").write_text("new")
        beat()
        raise OSError((restoring.tool.folder / "reader.conf").read_text())

    monkeypatch.setattr("ha.backup.restore.backup_replay.recovered_server", replay)
    with pytest.raises(OSError, match="repo1-s3-key=new"):
        restoring._replay()._finish(Stanza("a"), RecoveryPoint(), "1")


@pytest.mark.parametrize(
    ("request_bytes", "own_mb", "buffers"),
    [("0", 8192, "128MB"), ("0", 32, "32MB"), ("1024", 8192, None), ("", 8192, None)],
)
def test_a_pod_that_requests_no_memory_replays_with_little(
    settings, monkeypatch, request_bytes, own_mb, buffers
):
    monkeypatch.setenv("MEMORY_REQUEST", request_bytes)
    start = Mock(side_effect=OSError("not started"))
    monkeypatch.setattr(recovered_server, "private_server", start)
    settings = replace(settings, postgres=replace(settings.postgres, shared_buffers_mb=own_mb))
    with pytest.raises(OSError, match="not started"):
        recovered_server.recovered_server(settings, settings.volume, {}, Mock(), Mock()).__enter__()
    assert start.call_args.args[2].get("shared_buffers") == buffers


def test_the_fallback_goes_on_to_the_backups_whose_wal_was_not_listed_at_first(world, monkeypatch):
    instance, seen, notes = world.instance, [], []
    restoring = Restoring(instance.settings, instance.volume, lambda: None, lambda: None, say=notes.append)
    restoring.tool, oldest = Archive(instance.settings), Backup("oldest", True, 1)

    def copy(stanza, backup):
        seen.append(backup.label)
        raise DamagedBackup(f"{backup.label} is damaged")

    monkeypatch.setattr(restoring.tool, "older_spans", lambda *_: [Span((oldest, *BACKUPS), ())])
    monkeypatch.setattr(restoring, "_copy", copy)
    for _ in range(2):
        with pytest.raises(Unreachable, match="oldest is damaged; no other backup"):
            restoring.run(RecoveryTarget("20261218-210405-3f9c", "latest"))
    assert seen == ["new", "middle", "old", "oldest"] * 2
    assert "falling back to the backup middle, because new is damaged" in notes[0]
    assert "the last attempt failed: oldest is damaged" in notes[3]


@pytest.mark.parametrize(
    ("last", "before", "timeline", "end"),
    [
        pytest.param(Segment(9, 1), (), 0, 9, id="one timeline"),
        pytest.param(Segment(9, 2), ((1, 5),), 2, 9, id="the newest timeline has segments"),
        pytest.param(Segment(3, 1), ((1, 5),), 2, 3, id="its history is ahead of the archive"),
        pytest.param(Segment(9, 1), ((1, 5),), 2, 4, id="segments after the fork"),
        pytest.param(Segment(9, 2), ((1, 5),), 3, 4, id="an abandoned timeline"),
    ],
)
def test_segments_of_an_abandoned_branch_are_no_gap(last, before, timeline, end):
    forks = [Ancestor(one, number * SEGMENT_BYTES + 100) for one, number in before]
    assert archive_end(last, forks, timeline) == end


@pytest.mark.parametrize(
    ("backup", "forks", "written"),
    [
        pytest.param(None, (), -1, id="no evidence"),
        pytest.param((1, 9), (), 9, id="a backup's end"),
        pytest.param((1, 3), (7,), 6, id="the segments before a fork"),
        pytest.param((2, 9), (7,), 9, id="a backup after the fork"),
        pytest.param((1, 9), (7,), 6, id="a backup of an isolated primary"),
    ],
)
def test_backups_and_histories_show_how_far_the_wal_goes(backup, forks, written):
    timeline, last = backup or (0, 0)
    backups = (Backup("a", True, 0, last=last, timeline=timeline, stop=last * SEGMENT_BYTES),) * bool(backup)
    before = [Ancestor(1, number * SEGMENT_BYTES + 100) for number in forks]
    assert last_written(Stanza("x", backups), before, 2 if forks else 0) == written
