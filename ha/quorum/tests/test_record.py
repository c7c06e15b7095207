from dataclasses import replace
from pathlib import Path

import pytest

from ha.quorum.record import (
    GENESIS,
    NEVER,
    UNREAD,
    Epoch,
    Lost,
    Memory,
    Position,
    Quorum,
    Record,
    Store,
    Term,
    memory_from_json,
)


@pytest.mark.parametrize(("members", "k", "needed"), [(3, 1, 2), (5, 2, 3), (5, 1, 4), (3, 0, 3), (5, 4, 3)])
def test_a_quorum_intersects_every_acknowledging_set_and_every_other_quorum(
    members: int, k: int, needed: int
) -> None:
    assert Quorum(0, members, k).needed == needed


@pytest.mark.parametrize(
    ("known", "ordinal", "epoch"),
    [([], 0, 0), ([], 2, 2), ([0], 0, 15), ([0], 1, 1), ([2], 1, 16), ([1, 16, 3], 1, 31), ([NEVER], 1, 1)],
)
def test_a_candidate_takes_the_lowest_epoch_of_its_own_above_all_it_knows(
    known: list[Epoch], ordinal: int, epoch: int
) -> None:
    taken = Epoch.above(known, Quorum(ordinal, 3, 1))
    assert (taken, taken.owner(3), taken.owner(5)) == (epoch, ordinal, ordinal)


def test_positions_are_ordered_by_epoch_before_lsn() -> None:
    assert Position(Epoch(1), 900) < Position(Epoch(2), 100) < Position(Epoch(2), 101)
    assert str(Position(Epoch(7), 0x1_0000_00FF)) == "7@1/FF"


QUORUM = Quorum(1, 3, 1)
FULL = Record(
    promise=Epoch(7),
    floor=Epoch(3),
    holds=frozenset({Epoch(5), Epoch(7)}),
    asking=Epoch(7),
    closed=Epoch(4),
    leading=Epoch(1),
    history=(Term(Epoch(0), 0, 1), Term(Epoch(3), 4096)),
    sizes=((3, Epoch(7)),),
)
FIRST = replace(GENESIS, sizes=((3, Epoch(0)),))


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "vote.json"


def test_a_missing_record_is_lost_and_the_message_names_the_consequence(path: Path) -> None:
    lost = Store(path, QUORUM).read()
    assert isinstance(lost, Lost)
    assert "does not vote until it is cloned again" in lost.why


@pytest.mark.parametrize("length", [0, 1, 40, -12, -9, -2])
def test_a_torn_record_is_a_lost_one(path: Path, length: int) -> None:
    Store(path, QUORUM).write(FULL)
    path.write_text((path.read_text().rstrip("\n") + "\n")[:length])
    assert isinstance(Store(path, QUORUM).read(), Lost)


@pytest.mark.parametrize("junk", [b"", b"\xff\xfe", b"{}\n99914b93\n", b"[]\n00000000\n"])
def test_junk_is_a_lost_record(path: Path, junk: bytes) -> None:
    path.write_bytes(junk)
    assert isinstance(Store(path, QUORUM).read(), Lost)


def test_a_changed_digit_is_noticed(path: Path) -> None:
    Store(path, QUORUM).write(FULL)
    path.write_text(path.read_text().replace('"promise": 7', '"promise": 8'))
    assert isinstance(Store(path, QUORUM).read(), Lost)


def test_a_crash_while_writing_leaves_the_old_record(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store = Store(path, QUORUM)
    store.write(FIRST)
    monkeypatch.setattr("os.fsync", _fail)
    with pytest.raises(OSError, match="no space"):
        store.write(FULL)
    assert Store(path, QUORUM).read() == FIRST


def test_the_file_is_synced_before_the_rename_and_the_directory_after(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen: list[Memory] = []
    store = Store(path, QUORUM)
    store.write(FIRST)
    monkeypatch.setattr("os.fsync", lambda _: seen.append(Store(path, QUORUM).read()))
    store.write(FULL)
    assert seen == [FIRST, FULL]


def test_the_record_of_another_ordinal_is_rejected(path: Path) -> None:
    Store(path, QUORUM).write(FULL)
    lost = Store(path, Quorum(2, 3, 1)).read()
    assert isinstance(lost, Lost)
    assert "written by ordinal 1, and this is ordinal 2" in lost.why


@pytest.mark.parametrize(("then", "now"), [(3, 3), (3, 5), (5, 3)])
def test_a_record_without_sizes_takes_the_cluster_size_from_the_seat_key(
    path: Path, then: int, now: int
) -> None:
    Store(path, QUORUM.resized(then)).write(replace(FULL, sizes=()))
    assert Store(path, QUORUM.resized(now)).read() == replace(FULL, sizes=((then, FULL.promise),))


@pytest.mark.parametrize(
    "wrong",
    [
        {"promise": Epoch(1), "floor": Epoch(2)},
        {"promise": Epoch(4), "asking": Epoch(4)},
        {"promise": Epoch(4), "asking": Epoch(1), "holds": frozenset({Epoch(1)}), "leading": Epoch(4)},
        {"history": (Term(Epoch(3), 1), Term(Epoch(0), 0))},
    ],
)
def test_an_inconsistent_record_is_rejected(wrong: dict[str, object]) -> None:
    with pytest.raises(ValueError, match=r"promise|open election|order"):
        Record(**wrong)  # type: ignore[arg-type]


def _fail(_: int) -> None:
    raise OSError("no space")


@pytest.mark.parametrize(
    ("why", "expected"),
    [(UNREAD.why, True), ("vote.json is missing", False)],
)
def test_an_unread_record_is_recognized_in_a_status(why: str, expected: bool) -> None:
    assert (memory_from_json({"lost": why, "blank": False}) == UNREAD) is expected
