"""Each lineage (one continuous history of a cluster) gets a unique name that sorts by time."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, timezone

from ha.backup.lineage import LINEAGE, mint, newest

NOW = datetime(2026, 12, 18, 21, 4, 5, tzinfo=UTC)


def test_the_name_contains_the_start_time() -> None:
    assert mint(NOW).startswith("20261218-210405-")
    assert mint(NOW.astimezone(timezone(timedelta(hours=5)))).startswith("20261218-210405-")


def test_two_lineages_of_the_same_second_differ() -> None:
    assert len({mint(NOW) for _ in range(50)}) > 40


def test_a_new_lineage_sorts_last_even_if_the_clock_is_behind() -> None:
    ahead = "20270101-235959-ffff"
    assert mint(NOW, ["20261218-210405-0000"]).startswith("20261218-210406-")
    assert mint(NOW, ["20200101-000000-aaaa", ahead]).startswith("20270102-000000-")
    assert newest(["20200101-000000-aaaa", ahead, "", "nonsense"]) == ahead
    assert newest([]) == ""
    assert LINEAGE.fullmatch(mint(NOW, [ahead]))
