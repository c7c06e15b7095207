"""The model's WAL archive: how files are named, and when two contents conflict."""

from __future__ import annotations

from ha.quorum.archivable import may_archive
from ha.quorum.model.archive import clash, files
from ha.quorum.model.state import Budget, Shared

FIRST, SECOND = (0, 0, 1, 1), (0, 0, 2)
"""Two primaries that were promoted from the same parent, so both are on timeline 2."""


def shared(**acked: int) -> Shared:
    confirmed = {0: 2} | {int(epoch.removeprefix("e")): lsn for epoch, lsn in acked.items()}
    return Shared(((0, (0, 0)), (1, FIRST), (2, SECOND)), tuple(confirmed.items()), Budget())


def test_each_epoch_gets_its_own_timeline() -> None:
    assert [name for name, _ in files((0, 0, ~4, 4, 5))] == [(1, 0), (1, 1), (2, 2), (2, 3), (3, 4)]


def test_two_primaries_on_the_same_timeline_conflict_if_both_archive() -> None:
    assert clash(shared(), may_archive) is None
    assert clash(shared(e1=4), may_archive) is None
    assert clash(shared(e2=3), may_archive) is None
    why = clash(shared(e1=4, e2=3), may_archive)
    assert why is not None
    assert why.startswith(
        "record 2 of timeline 2 is in the archive after [0, 0], and the primary of epoch 2 "
    )


def test_archiving_unacknowledged_wal_causes_a_conflict() -> None:
    assert clash(shared(), lambda end, released: True) is not None
