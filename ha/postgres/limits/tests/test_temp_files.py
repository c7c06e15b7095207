"""Temporary files are limited for each process, and cannot fill the volume together."""

from __future__ import annotations

import os
from contextlib import closing

import psycopg2
import pytest

from ha.base.terminations import Reason, counts
from ha.postgres.config.derived_parameters import DerivedParameters, QueryLimits, Sizing
from ha.postgres.limits import temp_files
from ha.postgres.limits.disk_space import MB, DiskSpace
from ha.postgres.limits.temp_files import TempFiles, to_terminate
from ha.tests.local_postgres import local_postgres, unacknowledged_commit


@pytest.mark.parametrize(
    ("free_mb", "held_mb", "expected"),
    [
        pytest.param(800, {1: 3000, 2: 3000}, [], id="enough space"),
        pytest.param(700, {1: 2000, 2: 3000, 3: 1}, [2], id="only the largest"),
        pytest.param(400, {1: 200, 2: 250, 3: 100}, [2, 1], id="as many as needed"),
        pytest.param(100, {1: 300, 2: 1}, [1], id="never a small one"),
        pytest.param(100, {1: 100}, [], id="tables fill the volume"),
    ],
)
def test_the_largest_holders_are_terminated_before_a_switchover(free_mb, held_mb, expected) -> None:
    held = {pid: size * MB for pid, size in held_mb.items()}
    assert to_terminate(DiskSpace(free_mb * MB, 10240 * MB), held) == expected


def test_data_of_an_earlier_release_gets_the_limit_too(tmp_path) -> None:
    limit = {"temp_file_limit": "3072MB"}
    groups = {"storage": {"size": "10Gi", "parameters": {"max_wal_size": "1GB"}}}
    sizing = Sizing.parse({"groups": groups, "limits": {"postgres": {"parameters": limit}}})
    assert DerivedParameters(lambda: sizing, tmp_path, is_reader=False).now() == limit


def test_only_the_session_with_the_files_is_terminated(new_database, monkeypatch) -> None:
    monkeypatch.setattr(temp_files, "disk_space_of", lambda _: DiskSpace(0, 0))
    monkeypatch.setattr(temp_files, "MIN_BYTES", 1)
    monkeypatch.setattr(DiskSpace, "bound", MB)
    with (
        local_postgres(new_database) as postgres,
        closing(postgres.connect()) as holder,
        closing(postgres.connect()) as other,
    ):
        data = postgres.folder / "data"
        postmaster = {int((data / "postmaster.pid").read_text().split()[0])}
        holder.cursor().execute(
            "SET work_mem = 64; DECLARE c CURSOR WITH HOLD FOR SELECT generate_series(1, 90000)"
        )
        # A leftover file may have the pid of a process that is no backend.
        (data / "base" / "pgsql_tmp" / f"pgsql_tmp{os.getpid()}.0").write_bytes(bytes(2 * MB))
        TempFiles(data, lambda: postmaster, lambda: QueryLimits(limits_temp_files=False)).run_once()
        holder.cursor().execute("FETCH c")
        before = counts()[Reason.TEMP_FILES]
        with unacknowledged_commit(postgres, holder, "CREATE TABLE hidden ()"):
            TempFiles(data, lambda: postmaster, QueryLimits).run_once()
        assert counts()[Reason.TEMP_FILES] == before
        TempFiles(data, lambda: postmaster, QueryLimits).run_once()
        assert counts()[Reason.TEMP_FILES] == before + 1
        with pytest.raises(psycopg2.OperationalError):
            holder.cursor().execute("FETCH c")
        other.cursor().execute("SELECT 1")
