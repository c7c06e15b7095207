"""Tests for the volume: its lock, the "unfinished" mark, swapping in a clone, slots and tablespaces."""

from __future__ import annotations

import errno
import os
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest

from ha.postgres.data_directory import (
    LocalData,
    Volume,
    VolumeBusy,
    VolumeRecord,
    logical_slots,
)
from ha.postgres.data_removal import OnInstance
from ha.postgres.limits.disk_space import DiskSpace


@pytest.fixture
def volume(tmp_path: Path) -> Iterator[Volume]:
    volume = Volume(tmp_path)
    yield volume
    volume.release()


def make_data(folder: Path, mark: str) -> None:
    folder.mkdir()
    (folder / "PG_VERSION").write_text(mark)


def test_the_volume_lock_is_exclusive(volume: Volume, tmp_path: Path) -> None:
    volume.lock()
    with pytest.raises(VolumeBusy, match=r"node\.lock"):
        Volume(tmp_path).lock()


def test_a_stale_pid_file_is_removed_only_under_the_lock(volume: Volume) -> None:
    make_data(volume.pgdata, "17")
    (volume.pgdata / "postmaster.pid").touch()
    with pytest.raises(VolumeBusy, match="lock"):
        volume.clear_stale_pid()
    volume.lock()
    volume.clear_stale_pid()
    assert not (volume.pgdata / "postmaster.pid").exists()


def test_the_volume_record_is_persisted(volume: Volume, tmp_path: Path) -> None:
    assert volume.record == VolumeRecord()
    volume.note(rewinding=True)
    assert Volume(tmp_path).record == VolumeRecord(rewinding=True)


def test_a_clone_replaces_the_data_and_the_old_data_is_kept_aside(volume: Volume) -> None:
    make_data(volume.pgdata, "old")
    make_data(volume.incoming, "new")
    volume.adopt_incoming(is_clone=True)
    assert (volume.pgdata / "PG_VERSION").read_text() == "new"
    assert (volume.aside / "PG_VERSION").read_text() == "old"
    volume.drop_aside(OnInstance("postgres-2"))
    assert not volume.aside.exists()


def test_a_crash_between_the_two_renames_loses_nothing(volume: Volume) -> None:
    make_data(volume.pgdata, "old")
    volume.pgdata.rename(volume.aside)
    volume.restore_aside()
    assert (volume.pgdata / "PG_VERSION").read_text() == "old"


def test_a_standby_has_only_the_upstream_it_was_given(volume: Volume) -> None:
    make_data(volume.pgdata, "17")
    auto = volume.pgdata / "postgresql.auto.conf"
    auto.write_text("work_mem = '4MB'\nprimary_conninfo = 'host=old'\nprimary_slot_name = 'old'\n")
    volume.set_upstream({"primary_conninfo": "host=new"})
    assert auto.read_text() == "work_mem = '4MB'\nprimary_conninfo = 'host=new'\n"
    (volume.pgdata / "pg_replslot" / "node_1000_epoch_3").mkdir(parents=True)
    volume.make_standby()
    assert not list((volume.pgdata / "pg_replslot").iterdir())
    assert auto.read_text() == "work_mem = '4MB'\n"
    assert (volume.pgdata / "standby.signal").exists()


def make_slot(pgdata: Path, name: str, database: int, persistency: int) -> None:
    folder = pgdata / "pg_replslot" / name
    folder.mkdir(parents=True)
    head = struct.pack("<4I64sIi", 0x1051CA1, 0, 5, 184, name.encode(), database, persistency)
    (folder / "state").write_bytes(head.ljust(200, b"\0"))


def test_a_standby_keeps_the_users_persistent_slots(volume: Volume) -> None:
    make_data(volume.pgdata, "17")
    make_slot(volume.pgdata, "shop_changes", 16384, 0)
    make_slot(volume.pgdata, "receivewal", 0, 0)
    make_slot(volume.pgdata, "node_of_mine", 0, 0)
    make_slot(volume.pgdata, "not_ready_yet", 16384, 2)
    make_slot(volume.pgdata, "node_1000_epoch_3", 0, 0)
    (volume.pgdata / "pg_replslot" / "torn").mkdir()
    (volume.pgdata / "pg_replslot" / "torn" / "state").write_bytes(b"")
    assert logical_slots(volume.pgdata) == ["shop_changes"]
    volume.make_standby()
    left = {slot.name for slot in (volume.pgdata / "pg_replslot").iterdir()}
    assert left == {"shop_changes", "receivewal", "node_of_mine"}


def test_a_volume_without_pgdata_is_empty(volume: Volume) -> None:
    os.mkdir(volume.incoming)
    assert not volume.inspect().present
    assert volume.empty


def test_data_is_complete_unless_a_rewind_is_unfinished(volume: Volume) -> None:
    assert not volume.has_complete_data
    make_data(volume.pgdata, "17")
    assert volume.has_complete_data
    volume.note(rewinding=True)
    assert not volume.has_complete_data


def test_data_is_removed_only_after_it_is_marked_as_unfinished(volume: Volume) -> None:
    make_data(volume.pgdata, "old")
    with pytest.raises(VolumeBusy, match="marked"):
        volume.drop_data(OnInstance("postgres-2"))
    volume.note(rewinding=True)
    assert volume.inspect() == LocalData(present=True, damaged=True), "without its control file"
    volume.drop_data(OnInstance("postgres-2"))
    assert (volume.empty, volume.has_complete_data, volume.pgdata.exists()) == (True, False, False)


def test_the_reserve_is_released_to_write_the_upstream_on_a_full_disk(
    volume: Volume, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An instance can vote in an election only after clearing primary_conninfo, so that must work on a full disk."""
    make_data(volume.pgdata, "17")
    volume.reserve.keep(DiskSpace(1 << 40, 1 << 40))
    write = Path.write_text

    def full(path: Path, text: str) -> int:
        if volume.reserve.size:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(path, text)

    monkeypatch.setattr(Path, "write_text", full)
    volume.set_upstream({"primary_conninfo": "host=new"})
    assert (volume.pgdata / "postgresql.auto.conf").read_text() == "primary_conninfo = 'host=new'\n"


def test_a_stopped_servers_control_file_is_read_again_when_it_has_changed(
    volume: Volume, monkeypatch: pytest.MonkeyPatch
) -> None:
    outputs = iter(["Latest checkpoint location: 0/5", "Latest checkpoint location: 0/7"])
    monkeypatch.setattr("ha.postgres.data_directory.run", lambda *_, **__: next(outputs))
    control = volume.pgdata / "global" / "pg_control"
    control.parent.mkdir(parents=True)
    control.write_bytes(b"old")
    assert [volume.checkpoint(), volume.checkpoint()] == [5, 5]
    control.write_bytes(b"new")
    assert volume.checkpoint() == 7
