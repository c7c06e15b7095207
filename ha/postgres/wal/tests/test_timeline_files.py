"""Tests for removing the history files of timelines from which no WAL was received."""

from __future__ import annotations

from pathlib import Path

import pytest

from ha.postgres.wal import timeline_files
from ha.postgres.wal.timeline_files import drop_unreached, unreached

SEGMENT = "0000000{}0000000000000007"


@pytest.mark.parametrize(
    ("timelines", "known", "expected"),
    [
        pytest.param((1,), 1, ["00000002.history", "00000003.history"], id="its WAL ends before both"),
        pytest.param((1, 2), 1, ["00000003.history"], id="WAL of timeline 2 has arrived"),
        pytest.param((1,), 3, [], id="the data is of the third one, whose WAL was removed"),
    ],
)
def test_a_timeline_is_reached_when_there_is_wal_or_data_of_it(
    timelines: tuple[int, ...], known: int, expected: list[str]
) -> None:
    names = [SEGMENT.format(timeline) for timeline in timelines]
    assert unreached([*names, "00000002.history", "00000003.history", "archive_status"], known) == expected


def test_only_the_history_files_of_unreached_timelines_are_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    control = {"Latest checkpoint's TimeLineID": "1", "Min recovery ending loc's timeline": "2"}
    monkeypatch.setattr(timeline_files, "read_control", lambda _: control)
    wal = tmp_path / "pg_wal"
    (wal / "archive_status").mkdir(parents=True)
    kept = [SEGMENT.format(1), "00000002.history"]
    for name in (*kept, "00000003.history", "archive_status/00000003.history.done"):
        (wal / name).touch()
    drop_unreached(tmp_path)
    assert sorted(file.name for file in wal.rglob("*")) == [*kept, "archive_status"]
