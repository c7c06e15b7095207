"""Only WAL that enough standbys have flushed may be archived (backup rule B1)."""

from __future__ import annotations

import pytest

from ha.quorum.archivable import may_archive, released


@pytest.mark.parametrize(
    ("flushed", "sync_standbys", "up_to"),
    [
        ([], 1, 0),
        ([30], 1, 30),
        ([30, 20], 1, 30),
        ([30, 20], 2, 20),
        ([10, 30, 20, 0], 2, 20),
        ([30], 2, 0),
        ([30], 0, 99),
    ],
)
def test_wal_is_released_up_to_the_lsn_that_enough_standbys_have_flushed(
    flushed: list[int], sync_standbys: int, up_to: int
) -> None:
    assert released(flushed, sync_standbys, own=99) == up_to


def test_a_file_may_be_archived_once_its_last_byte_is_released() -> None:
    assert may_archive(20, 20)
    assert not may_archive(20, 19)
