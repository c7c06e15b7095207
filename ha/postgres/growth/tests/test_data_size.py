"""Which files of a volume count as data."""

from __future__ import annotations

from pathlib import Path

import pytest

from ha.postgres.data_directory import Volume
from ha.postgres.growth.data_size import data_size

SIZE = 1 << 16


def write(root: Path, *names: str) -> int:
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(b"x" * SIZE)
    return round(data_size(Volume(root)) / SIZE)


@pytest.mark.parametrize(
    "name",
    [
        "pgdata/pg_wal/000000010000000000000001",
        "pgdata/pg_replslot/cdc/xid-7-lsn-0-1000000.spill",
        "pgdata/base/pgsql_tmp/pgsql_tmp77.0",
        "pgdata/base/5/t3_16400",
        "pgdata/base/5/t3_16400.1",
        "pgdata/base/5/t3_16400_fsm",
        "pgdata.before/base/5/16384",
        "pgdata.aside/base/5/16384",
        "pgdata.incoming/base/5/16384",
        "shop.dump",
    ],
)
def test_other_files_do_not_count(tmp_path: Path, name: str) -> None:
    assert write(tmp_path, "pgdata/base/5/16384", name) == 1


@pytest.mark.parametrize("data", ["pgdata", "pgdata.incoming", "pgdata.site"])
def test_the_data_counts_with_its_tablespaces(tmp_path: Path, data: str) -> None:
    (tmp_path / data / "pg_tblspc").mkdir(parents=True)
    (tmp_path / data / "pg_tblspc" / "7").symlink_to(tmp_path / "space")
    assert (
        write(tmp_path, f"{data}/base/5/16384.1", "space/PG_17/5/9", "space/PG_17/pgsql_tmp/pgsql_tmp1.0")
        == 2
    )


def test_a_tablespace_inside_the_data_directory_counts_once(tmp_path: Path) -> None:
    (tmp_path / "pgdata" / "pg_tblspc").mkdir(parents=True)
    (tmp_path / "pgdata" / "pg_tblspc" / "7").symlink_to(tmp_path / "pgdata" / "inner")
    assert write(tmp_path, "pgdata/inner/PG_17/5/9") == 1
