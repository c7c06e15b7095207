"""Tests for checking the result of pg_rewind, and for keeping the WAL that replay needs afterwards."""

from __future__ import annotations

import threading
import time
from contextlib import nullcontext
from pathlib import Path

import psycopg2.extensions
import pytest

from ha.base.process import CommandFailed
from ha.pgpool.tests.test_servers import SETTINGS
from ha.postgres.cloning.clone import Abandoned
from ha.postgres.cloning.rewind import preserved_wal, rewind
from ha.postgres.cloning.source_queries import checkpoint_source
from ha.postgres.data_directory import Volume
from ha.postgres.limits.disk_space import MB, DiskSpace
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Segment


def control(checkpoint):
    return {"Latest checkpoint location": checkpoint, "Latest checkpoint's REDO location": "0/2000000"}


@pytest.fixture
def volume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Volume:
    monkeypatch.setattr("ha.postgres.cloning.rewind.read_control", lambda _: control("0/2000028"))
    found = Volume(tmp_path)
    (found.pgdata / "pg_wal").mkdir(parents=True)
    return found


FORK = SEGMENT_BYTES * 3 + 100


@pytest.mark.parametrize(
    ("output", "fails"),
    [
        pytest.param("pg_rewind: no rewind required", True, id="pg_rewind finds no divergence"),
        pytest.param(
            "pg_rewind: servers diverged at WAL location 0/3000065 on timeline 1",
            True,
            id="divergence after the fork",
        ),
        pytest.param(
            "pg_rewind: servers diverged at WAL location 0/3000064 on timeline 1",
            False,
            id="divergence at the fork",
        ),
    ],
)
def test_a_rewind_fails_if_it_leaves_diverged_wal(
    monkeypatch: pytest.MonkeyPatch, volume: Volume, output: str, fails: bool
) -> None:
    monkeypatch.setattr("ha.postgres.cloning.rewind.run_copy", lambda *_, **__: output)
    with pytest.raises(CommandFailed, match=output) if fails else nullcontext():
        rewind(SETTINGS, volume, SETTINGS.members[0], lambda: None, FORK)


@pytest.mark.parametrize("why", [None, "the pod is terminating"])
def test_the_wait_for_the_primarys_checkpoint_has_heartbeats_and_can_be_abandoned(monkeypatch, postgres, why):
    session, beaten = postgres.connect(), threading.Event()

    class Slow(psycopg2.extensions.cursor):
        def execute(self, _):
            assert beaten.wait(30)
            super().execute(f"SELECT pg_sleep({30 if why else 0})")

    session.cursor_factory = Slow
    monkeypatch.setattr("ha.postgres.cloning.source_queries.connect_to", lambda *_, **__: session)
    began = time.monotonic()
    with pytest.raises(Abandoned, match=why) if why else nullcontext():
        checkpoint_source(SETTINGS, SETTINGS.members[0], beaten.set, lambda: why)
    assert time.monotonic() - began < 30


def test_a_rewind_keeps_the_wal_from_before_the_fork(volume: Volume) -> None:
    """Replay needs that WAL, but pg_rewind deletes it if the primary has already removed it."""
    wal = volume.pgdata / "pg_wal"
    common, forked, after = (wal / Segment(number, 1).name for number in (2, 3, 4))
    for file in (common, forked, after):
        file.write_text(file.name)
    with preserved_wal(volume, FORK):
        for file in (common, forked, after):
            file.unlink()
    assert [file.read_text() for file in wal.iterdir()] == [common.name]
    with pytest.raises(OSError, match="full"), preserved_wal(volume, FORK):
        raise OSError("full")
    assert not volume.incoming.exists()


@pytest.mark.parametrize(
    ("checkpoint", "free_mb", "seen"),
    [
        pytest.param("0/2000028", 9000, [2, 3], id="older segments are set aside"),
        pytest.param("0/3000068", 9000, [1, 2, 3], id="the last common checkpoint is unknown"),
        pytest.param("0/2000028", 500, [1, 2, 3], id="no space for two copies"),
    ],
)
def test_only_segments_that_pg_rewind_does_not_read_are_set_aside(
    monkeypatch, volume, checkpoint, free_mb, seen
):
    files = {number: volume.pgdata / "pg_wal" / Segment(number, 1).name for number in (1, 2, 3)}
    present, flushed = [], []

    def run(command, **_):
        if command[0] == "initdb":
            flushed.append(files[1].read_text())
        else:
            present.extend(number for number, file in files.items() if file.exists())
            files[1].write_text("copy")
        return ""

    for file in files.values():
        file.write_text("local")
    monkeypatch.setattr("ha.postgres.cloning.rewind.read_control", lambda _: control(checkpoint))
    monkeypatch.setattr("ha.postgres.cloning.rewind.run_copy", run)
    monkeypatch.setattr(volume, "disk_space", lambda: DiskSpace(free_mb * MB, 10000 * MB))
    rewind(SETTINGS, volume, SETTINGS.members[0], lambda: None, FORK)
    assert (present, flushed) == (seen, ["copy" if 1 in seen else "local"])


def test_copies_of_old_segments_are_deleted_while_pg_rewind_runs(volume):
    local, foreign, needed = (
        volume.pgdata / "pg_wal" / Segment(*one).name for one in ((1, 1), (1, 2), (2, 1))
    )
    local.write_text("local")
    with preserved_wal(volume, FORK, unread_before=2) as discard_copies:
        for file in (local, foreign, needed):
            file.write_text("copy")
        discard_copies()
        assert [file.exists() for file in (local, foreign, needed)] == [False, False, True]
        foreign.write_text("the rest")
    assert (local.read_text(), foreign.exists(), needed.read_text()) == ("local", False, "copy")
