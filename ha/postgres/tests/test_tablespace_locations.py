"""Data that does not start leaves its tablespaces' locations, and loses no file in a crash."""

import itertools
import os

import pytest

from ha.postgres.data_directory import Volume
from ha.postgres.tablespace_locations import finish_tablespace_moves, vacate_tablespace_locations

TABLE = "pg_tblspc/16384/PG_17_1/table"


class Crash(BaseException):
    pass


def make_data(data, location, text="old"):
    (data / "pg_tblspc").mkdir(parents=True)
    (data / "PG_VERSION").write_text("17\n")
    (data / "pg_tblspc" / "16384").symlink_to(location)
    (location / "PG_17_1").mkdir(parents=True, exist_ok=True)
    (data / TABLE).write_text(text)
    return data


def vacate_with_a_crash(volume, step, monkeypatch):
    """Crash before that change of the file system. Return whether there were so many."""
    steps = itertools.count()

    def crashing(change):
        def run(*arguments, **options):
            if next(steps) == step:
                raise Crash
            return change(*arguments, **options)

        return run

    with monkeypatch.context() as patch:
        for name in ("mkdir", "symlink", "unlink", "replace", "rename", "fsync"):
            patch.setattr(os, name, crashing(getattr(os, name)))
        try:
            vacate_tablespace_locations(volume, volume.incoming)
        except Crash:
            return True
    return False


@pytest.mark.parametrize(
    "names", [["pgdata"], ["pgdata", "pgdata.before"], ["pgdata.before", "pgdata.before.2"]]
)
@pytest.mark.parametrize("starts_next", ["pgdata", "pgdata.incoming"])
def test_a_crash_at_any_step_loses_nothing(tmp_path, monkeypatch, names, starts_next):
    for step in itertools.count():
        volume, location = Volume(tmp_path / str(step)), tmp_path / f"location{step}"
        old = [make_data(volume.root / name, location) for name in names]
        has_crashed = vacate_with_a_crash(volume, step, monkeypatch)
        finish_tablespace_moves(volume)
        if len(old) == 1:
            assert (old[0] / TABLE).read_text() == "old"
        vacate_tablespace_locations(volume, volume.root / starts_next)
        if starts_next not in names:
            make_data(volume.root / starts_next, location, "replayed")
        assert {(data / TABLE).read_text() for data in old} == {"old"}
        assert {link.name for link in volume.root.glob("*/pg_tblspc/*")} == {"16384"}
        if not has_crashed:
            break
    assert step > 6


def test_what_no_replay_can_take_over_stays(tmp_path):
    volume = Volume(tmp_path / "volume")
    make_data(volume.pgdata, tmp_path / "shared")
    make_data(volume.before, tmp_path / "shared")
    make_data(volume.aside, volume.spaces / "1" / "16384")
    make_data(volume.site_copy, tmp_path / "other" / "moved.a")
    files = set(tmp_path.rglob("*"))
    vacate_tablespace_locations(volume, volume.pgdata)
    assert set(tmp_path.rglob("*")) == files


def test_half_deleted_data_does_not_take_the_tablespace_of_newer_data(tmp_path):
    volume, location = Volume(tmp_path / "volume"), tmp_path / "location"
    make_data(volume.before, location / "moved.a")
    (volume.before / TABLE).unlink()
    (volume.before / TABLE).parent.rmdir()
    make_data(volume.pgdata, location, "new")
    vacate_tablespace_locations(volume, volume.pgdata)
    assert (volume.pgdata / TABLE).read_text() == "new"
