"""AtomicFile replaces its content as a whole, in blocks that it has reserved."""

import errno
import os
from pathlib import Path
from typing import Any

import pytest

from ha.base.atomic_file import LEAST_BYTES, AtomicFile


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "vote.json"


def full_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """From now on no file may become longer, as on a disk without a free block."""
    write = os.write

    def limited(file: int, data: Any) -> int:
        if os.lseek(file, 0, os.SEEK_CUR) + len(data) > os.fstat(file).st_size:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(file, data)

    monkeypatch.setattr("os.write", limited)


def test_repeated_writes_succeed_on_a_full_disk(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = AtomicFile(path)
    file.write("first\n")
    full_disk(monkeypatch)
    for number in range(5):
        file.write(f"text {number}\n")
        assert path.read_text().rstrip("\n") == f"text {number}"


def test_a_file_from_an_older_agent_gets_reserved_blocks(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path.write_text("old\n")
    AtomicFile(path).prepare()
    full_disk(monkeypatch)
    AtomicFile(path).write("new" * 1000)
    assert path.read_text().rstrip("\n") == "new" * 1000


def test_a_write_that_does_not_fit_leaves_the_previous_text(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = AtomicFile(path)
    file.write("kept\n")
    full_disk(monkeypatch)
    with pytest.raises(OSError, match="No space"):
        file.write("x" * (LEAST_BYTES + 1))
    assert path.read_text().rstrip("\n") == "kept"
    file.write("next")
    assert path.read_text().rstrip("\n") == "next"


@pytest.mark.parametrize("at", range(6))
def test_a_crash_at_any_point_leaves_the_old_or_the_new_text(
    path: Path, monkeypatch: pytest.MonkeyPatch, at: int
) -> None:
    """Simulate a crash after each call that changes the disk, one per run."""
    AtomicFile(path).write("before")
    AtomicFile(path).write("old")
    with monkeypatch.context() as patched:
        left = iter(range(at))
        for name in ("write", "fsync", "link", "rename"):
            patched.setattr(f"os.{name}", _until(left, getattr(os, name)))
        try:
            AtomicFile(path).write("new")
        except KeyboardInterrupt:
            crashed = True
        else:
            crashed = False
    assert crashed is (at < 6)
    assert path.read_text().rstrip("\n") in ("old", "new")
    AtomicFile(path).write("after")
    assert path.read_text().rstrip("\n") == "after"
    assert sorted(file.name for file in path.parent.iterdir()) == ["vote.json", "vote.new"]


def _until(left: Any, call: Any) -> Any:
    def limited(*args: Any, **options: Any) -> Any:
        if next(left, None) is None:
            raise KeyboardInterrupt
        return call(*args, **options)

    return limited
