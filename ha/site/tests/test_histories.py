"""A sealed copy gets the history files that its replay has not fetched."""

from ha.postgres.wal import timeline_files
from ha.postgres.wal.timeline_files import add_missing_histories
from ha.postgres.wal.wal_names import ancestors

SECOND = "1\t0/140C8B0\tno recovery target specified\n"
FOURTH = f"{SECOND}\n2\t0/141C248\tno recovery target specified\n"
FIFTH = f"{FOURTH}\n4\t0/1500000\tno recovery target specified\n"


def test_each_number_up_to_the_newest_gets_a_file_as_postgresql_wrote_it(tmp_path, monkeypatch):
    monkeypatch.setattr(timeline_files, "read_control", lambda _: {"Latest checkpoint's TimeLineID": "1"})
    (wal := tmp_path / "pg_wal").mkdir()
    add_missing_histories(tmp_path)
    (wal / "00000005.history").write_text(FIFTH)
    add_missing_histories(tmp_path)
    second, third, fourth, fifth = (file.read_text() for file in sorted(wal.iterdir()))
    assert (second, ancestors(third), fourth, fifth) == (SECOND, (), FOURTH, FIFTH)
