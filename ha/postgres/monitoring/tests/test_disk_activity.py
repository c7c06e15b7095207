"""A slow disk completes writes, and a stalled one does not."""

from __future__ import annotations

import errno
import os
import time
from pathlib import Path

import pytest

from ha.postgres.monitoring.disk_activity import WriteCheck, WriteRate, agent_waits_for_disk


@pytest.mark.parametrize(
    ("sectors_per_s", "is_writing"),
    [(51200, True), (1920, True), (16, False), (0, False)],
    ids=["25 MB/s", "120 pages a second", "only the journal", "stalled"],
)
def test_the_rate_of_completed_writes_decides(tmp_path: Path, sectors_per_s: int, is_writing: bool) -> None:
    device = tmp_path.stat().st_dev
    stat = tmp_path / f"{os.major(device)}:{os.minor(device)}" / "stat"
    stat.parent.mkdir()
    rate, seen = WriteRate(tmp_path, tmp_path), []
    for second in range(4):
        # Reads continue, as they do on a frozen file system.
        stat.write_text(f"1 0 {99999 * second} 0 1 0 {7 + sectors_per_s * second} 0 0 0 0")
        seen.append(rate.is_writing(second))
    assert seen == [False, *[is_writing] * 3]


def test_a_volume_without_a_block_device_is_never_known_to_write(tmp_path: Path) -> None:
    rate = WriteRate(tmp_path, tmp_path)
    assert [rate.is_writing(second) for second in range(2)] == [False, False]


@pytest.mark.parametrize(
    ("takes_s", "error", "is_quick"),
    [(0.1, None, True), (1.5, None, False), (0, errno.EIO, False), (0, errno.ENOSPC, True)],
)
def test_a_standby_checks_its_own_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, takes_s: float, error: int | None, is_quick: bool
) -> None:
    clock = [100.0]

    def fsync(_: int) -> None:
        clock[0] += takes_s
        if error:
            raise OSError(error, os.strerror(error))

    monkeypatch.setattr(time, "monotonic", lambda: clock[0])
    monkeypatch.setattr(os, "fsync", fsync)
    check = WriteCheck(tmp_path)
    check.run()
    assert (check.is_quick, list(tmp_path.iterdir())) == (is_quick, [])
    clock[0] += 4
    assert not check.is_quick


@pytest.mark.parametrize("state", ["S", "D"])
def test_a_thread_that_waits_for_the_disk_is_detected(tmp_path: Path, state: str) -> None:
    for task, each in (("1", "R"), ("9", state)):
        (tmp_path / task).mkdir()
        (tmp_path / task / "stat").write_text(f"{task} (ha) {each} 0 1")
    assert agent_waits_for_disk(tmp_path) is (state == "D")
