"""When a restore enlarges its volume, and when its replay may continue. test_restore_server_states.py replays."""

from __future__ import annotations

from pathlib import Path

import pytest

from ha.backup.catalog import Backup, Stanza
from ha.backup.restore import restore_growth
from ha.backup.restore.failures import Unreachable
from ha.backup.restore.requested_target import RecoveryTarget
from ha.backup.restore.restore_from_backup import Restoring
from ha.backup.restore.restore_growth import wait_for_space
from ha.backup.tests.test_restore_from_backup import Archive
from ha.base.tests.test_settings import parse
from ha.postgres.cloning.clone import Abandoned
from ha.postgres.data_directory import Volume
from ha.postgres.limits.disk_space import DiskSpace

GB = 1 << 30


class Growing(Volume):
    """A volume of 100 GB in a recovery. After a request, it has `later` bytes free."""

    def __init__(self, root: Path, free: int, later: int = 10 * GB, *, can_grow: bool = True) -> None:
        super().__init__(root)
        self.incoming.mkdir()
        (self.incoming / "recovery.signal").touch()
        self.requests: list[int] = []
        self.request_free_space = lambda free: self.requests.append(free) or can_grow
        self.disk_space = lambda: DiskSpace(later if self.requests else free, 100 * GB)


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restore_growth, "RESIZE_S", 0.02)
    monkeypatch.setattr(restore_growth, "POLL_S", 0.001)
    monkeypatch.setattr(restore_growth, "bytes_in", lambda *_: 60 * GB)


@pytest.mark.parametrize(
    ("state", "requests", "continues"),
    [
        pytest.param({"free": 0}, [30 * GB], True, id="full"),
        pytest.param({"free": GB}, [], False, id="the replay failed for another reason"),
        pytest.param({"free": 0, "can_grow": False}, [30 * GB], False, id="no growth"),
        pytest.param({"free": 0, "later": 0}, [30 * GB], False, id="the resize does not end"),
    ],
)
def test_a_replay_continues_only_with_new_space(tmp_path, state, requests, continues):
    volume = Growing(tmp_path, **state)
    assert (wait_for_space(volume, lambda: None, lambda: None), volume.requests) == (continues, requests)


def test_a_recovery_that_has_ended_gets_space_for_a_new_restore_and_does_not_continue(tmp_path):
    volume = Growing(tmp_path, 0)
    (volume.incoming / "recovery.signal").unlink()
    assert (wait_for_space(volume, lambda: None, lambda: None), volume.requests) == (False, [30 * GB])


def test_the_wait_ends_when_the_restore_is_cancelled(tmp_path):
    with pytest.raises(Abandoned, match="cancelled"):
        wait_for_space(Growing(tmp_path, 0, 0), lambda: None, lambda: "cancelled")


def test_a_larger_backup_than_planned_gets_space(tmp_path):
    volume = Growing(tmp_path, 10 * GB)
    restoring = Restoring(parse(), volume, lambda: None, lambda: None)
    with pytest.raises(Unreachable, match="it is growing"):
        restoring._copy(Stanza("a"), Backup("older", True, 0, size=40 * GB))
    assert volume.requests == [50 * GB]


@pytest.mark.parametrize(("free", "requests"), [(GB, [30 * GB]), (3 * GB, [])])
def test_a_restore_that_barely_fits_leaves_space_for_the_clones(tmp_path, monkeypatch, free, requests):
    volume = Growing(tmp_path, free)
    restoring = Restoring(parse(), volume, lambda: None, lambda: None)
    restoring.tool = Archive(parse())
    monkeypatch.setattr(restoring, "_restore_one_of", lambda *_: set())
    restoring.run(RecoveryTarget("20261218-210405-3f9c", "latest"))
    assert volume.requests == requests
