"""How much unarchived WAL the archiver keeps with wal_keep_size while it has no slot, and when it gives that up."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from ha.backup.tests.archiving_primary import Primary, opened
from ha.backup.wal_archiving import wal_retention
from ha.backup.wal_archiving.wal_retention import WalRetention
from ha.postgres.config.alter_system import set_altered
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Segment
from ha.quorum.record import Epoch
from ha.tests.stand_ins import World


@pytest.fixture
def primary(world: World, monkeypatch: pytest.MonkeyPatch) -> Primary:
    return Primary(world, monkeypatch)


def test_every_instance_keeps_exactly_the_unarchived_wal(primary: Primary) -> None:
    leader = NodeStatus("postgres-2", "primary", primary_in_epoch=Epoch(2), archived=Segment(4, 2).name)
    primary.answers = {"postgres-2": leader, "postgres-0": None}
    primary.archiving.run_once()
    assert primary.kept == ""
    primary.status = replace(primary.status, received=35 * SEGMENT_BYTES)
    assert primary.kept == "wal_keep_size = '768MB'"
    primary.answers = {"postgres-2": replace(leader, archived=Segment(34, 2).name)}
    primary.archiving.run_once()
    assert primary.kept == ""


@pytest.mark.parametrize(
    ("waiting", "free_mb", "kept_mb"),
    [(1, 900, 256), (8, 900, 256), (2, 90, 0)],
)
def test_a_small_backlog_raises_a_low_value_unless_the_volume_is_nearly_full(
    primary, waiting, free_mb, kept_mb
):
    primary.archiving.keeper._retention = WalRetention(
        primary.run, primary.altered, lambda: {"wal_keep_size": "0"}
    )
    leader = NodeStatus("postgres-2", "primary", primary_in_epoch=Epoch(2), archived=Segment(4, 2).name)
    primary.answers = {"postgres-2": leader, "postgres-0": None}
    primary.archiving.run_once()
    space = {"free_bytes": free_mb << 20, "size_bytes": 1000 << 20}
    primary.status = replace(primary.status, received=(5 + waiting) * SEGMENT_BYTES, **space)
    assert primary.kept == (f"wal_keep_size = '{kept_mb}MB'" if kept_mb else "")


def altered_in_effect(primary: Primary) -> str:
    """Return the last value in postgresql.auto.conf after one poll of the archiver."""
    primary.archiving.keeper.poll()
    return (primary.wal.parent / "postgresql.auto.conf").read_text().splitlines()[-1].split("'")[1]


@pytest.mark.parametrize(("own", "in_effect"), [("32MB", "768MB"), ("256MB", "768MB"), ("2GB", "2GB")])
def test_the_archiver_itself_overrides_alter_system_also_during_a_backlog(primary, own, in_effect):
    set_altered(primary.wal.parent, {"wal_keep_size": own})
    opened(primary)
    assert altered_in_effect(primary) == ("256MB" if own == "32MB" else own)
    primary.status = replace(primary.status, lsn=26 * SEGMENT_BYTES)
    assert altered_in_effect(primary) == in_effect
    # ALTER SYSTEM removes the override's line too.
    set_altered(primary.wal.parent, {"wal_keep_size": "64MB"})
    assert altered_in_effect(primary) == "768MB"
    assert primary.altered.values == {"wal_keep_size": "64MB"}


def test_the_override_of_alter_system_does_not_wait_for_the_vote_lock(primary):
    opened(primary)
    set_altered(primary.wal.parent, {"wal_keep_size": "16MB"})
    primary.status = replace(primary.status, lsn=26 * SEGMENT_BYTES)
    with ThreadPoolExecutor() as upload, primary.voter.locked():
        assert upload.submit(altered_in_effect, primary).result(timeout=30) == "16MB"
    assert altered_in_effect(primary) == "768MB"


def test_a_full_volume_drops_unarchived_wal_and_needs_a_backup(primary: Primary) -> None:
    opened(primary)
    primary.tool.is_away = True
    primary.status = replace(primary.status, lsn=37 * SEGMENT_BYTES, free_bytes=11, size_bytes=100)
    assert primary.kept == "wal_keep_size = '768MB'"
    assert not primary.archiving.broken
    primary.status = replace(primary.status, free_bytes=9)
    assert primary.kept == ""
    assert primary.archiving.broken
    assert primary.archiving.backlog == 0


@pytest.mark.parametrize(
    ("declared", "free_mb_before", "is_dropped"),
    [("32MB", 900, True), ("256MB", 900, False), pytest.param("32MB", 90, True, id="never raised")],
)
def test_a_backlog_that_a_low_value_does_not_keep_is_dropped_at_once(
    primary, caplog, declared, free_mb_before, is_dropped
):
    values = {"wal_keep_size": declared}
    primary.archiving.keeper._retention = WalRetention(primary.run, primary.altered, lambda: values)
    opened(primary)
    primary.tool.is_away = True
    space = {"free_bytes": free_mb_before << 20, "size_bytes": 1000 << 20}
    primary.status = replace(primary.status, lsn=17 * SEGMENT_BYTES, **space)
    assert primary.kept == ("wal_keep_size = '512MB'" if free_mb_before == 900 else "")
    primary.status = replace(primary.status, free_bytes=90 << 20)
    assert primary.kept == ""
    assert primary.archiving.broken == ("dropping WAL" in caplog.text) == is_dropped


@pytest.mark.parametrize(("waiting", "is_dropped"), [(20, False), (255, False), (256, True)])
def test_a_backlog_that_a_high_value_keeps_is_not_dropped(primary, waiting, is_dropped):
    values = {"wal_keep_size": "4GB"}
    primary.archiving.keeper._retention = WalRetention(primary.run, primary.altered, lambda: values)
    opened(primary)
    space = {"free_bytes": 900 << 20, "size_bytes": 10 << 30}
    primary.status = replace(primary.status, lsn=(6 + waiting) * SEGMENT_BYTES, **space)
    assert (primary.kept, primary.archiving.broken) == ("", is_dropped)


@pytest.mark.parametrize(
    ("free_gb", "size_gb", "present", "kept_mb", "broken"),
    [
        pytest.param(95, 1000, 1000, 16384, False, id="much space in bytes"),
        pytest.param(4.5, 50, 37, 768, False, id="a burst on a nearly full volume"),
        pytest.param(4.5, 50, 200, 256, True, id="a backlog that nears the switchover threshold"),
        pytest.param(1, 50, 17, 256, False, id="no more than PostgreSQL keeps in any case"),
        pytest.param(1, 50, 37, 256, True, id="below the switchover threshold"),
    ],
)
def test_when_unarchived_wal_is_dropped(primary, free_gb, size_gb, present, kept_mb, broken):
    opened(primary)
    primary.tool.is_away = True
    space = {"free_bytes": int(free_gb * 2**30), "size_bytes": size_gb << 30}
    primary.status = replace(primary.status, lsn=present * SEGMENT_BYTES, **space)
    primary.archiving.keeper.prepare()
    line = f"wal_keep_size = '{kept_mb}MB'" if kept_mb > 256 else ""
    assert (primary.kept, primary.archiving.broken) == (line, broken)


def test_a_backlog_is_not_dropped_because_it_has_been_larger(primary):
    opened(primary)
    primary.status = replace(
        primary.status, lsn=406 * SEGMENT_BYTES, free_bytes=20 << 30, size_bytes=100 << 30
    )
    assert primary.kept == "wal_keep_size = '6912MB'"
    primary.archiving.archived = Segment(585, 2)
    primary.status = replace(primary.status, lsn=606 * SEGMENT_BYTES, free_bytes=5900 << 20)
    assert [primary.kept, primary.kept] == ["wal_keep_size = '768MB'"] * 2
    assert (primary.archiving.broken, primary.checkpoints) == (False, 1)


@pytest.mark.parametrize(
    ("freeing_s", "free_mb", "is_dropped"), [(300, 5900, False), (0, 5900, True), (300, 3000, True)]
)
def test_a_slow_checkpoint_gets_time_to_free_archived_wal(
    primary, monkeypatch, freeing_s, free_mb, is_dropped
):
    monkeypatch.setattr(wal_retention, "FREEING_S", freeing_s)
    opened(primary)
    primary.status = replace(
        primary.status, lsn=1006 * SEGMENT_BYTES, free_bytes=20 << 30, size_bytes=100 << 30
    )
    assert primary.kept == "wal_keep_size = '16384MB'"
    primary.archiving.archived = Segment(1000, 2)
    primary.status = replace(primary.status, lsn=1301 * SEGMENT_BYTES, free_bytes=free_mb << 20)
    assert primary.kept == "wal_keep_size = '5120MB'"
    assert (primary.kept == "", primary.archiving.broken) == (is_dropped, is_dropped)


def test_without_backups_the_users_value_applies(primary):
    primary.settings = replace(primary.settings, backup=replace(primary.settings.backup, kind="none"))
    primary.restart_agent()
    primary.archiving.keeper._retention = WalRetention(
        primary.run, primary.altered, lambda: {"wal_keep_size": "0"}
    )
    primary.archiving.keeper.prepare()
    assert (primary.run / "wal-kept.conf").read_text() == ""


def test_the_wal_of_a_backlog_is_no_longer_kept_once_the_data_is_given_up(primary):
    opened(primary)
    primary.confirm(100 * SEGMENT_BYTES)
    backlog, primary.voter.primary_in_epoch = primary.kept, None
    primary.status = NodeStatus("postgres-1", "stopped")
    primary.archiving.tick()
    assert primary.kept == backlog == "wal_keep_size = '1792MB'"
    shutil.rmtree(primary.wal)
    primary.archiving.tick()
    assert primary.kept == ""


def test_a_restarted_agent_keeps_all_wal_until_it_knows_where_the_archive_ends(primary):
    for number in range(6, 41):
        (primary.wal / Segment(number, 2).name).touch()
    primary.status = replace(primary.status, lsn=40 * SEGMENT_BYTES)
    primary.archiving.keeper.prepare()
    assert (primary.run / "wal-kept.conf").read_text() == "wal_keep_size = '1024MB'\n"
    assert primary.kept == "wal_keep_size = '1024MB'"
    primary.status = replace(primary.status, lsn=60 * SEGMENT_BYTES)
    assert primary.kept == "wal_keep_size = '1280MB'"
    leader = NodeStatus("postgres-2", "primary", primary_in_epoch=Epoch(2), archived=Segment(59, 2).name)
    primary.answers = {"postgres-2": leader}
    primary.archiving.run_once()
    assert primary.kept == ""
