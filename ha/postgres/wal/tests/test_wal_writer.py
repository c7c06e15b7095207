"""Which WAL the agent streams during a replay backlog, and when it counts as flushed."""

from __future__ import annotations

import threading
from pathlib import Path
from unittest.mock import Mock

import pytest

from ha.base.settings import Settings
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.replication import Upstream
from ha.postgres.wal.backlog_receiver import BacklogReceiver, LocalStandby, OtherHistory
from ha.postgres.wal.tests.test_wal_end import write
from ha.postgres.wal.wal_names import SEGMENT_BYTES as SEGMENT
from ha.postgres.wal.wal_names import Ancestor
from ha.postgres.wal.wal_writer import WalRange, WalWriter, next_range

FORK = 5 * SEGMENT + 1000
ONE = (Ancestor(1, FORK),)


@pytest.mark.parametrize(
    ("before", "newest", "end", "expected"),
    [
        pytest.param((), 1, FORK, WalRange(1, FORK, None), id="the first timeline"),
        pytest.param(
            ONE, 2, SEGMENT + 8, WalRange(1, SEGMENT + 8, 5 * SEGMENT), id="segments before the fork"
        ),
        pytest.param(ONE, 2, FORK - 8, WalRange(2, 5 * SEGMENT, None, FORK + 128), id="just before the fork"),
        pytest.param(ONE, 2, FORK, WalRange(2, 5 * SEGMENT, None, FORK + 128), id="at the fork"),
        pytest.param(ONE, 2, FORK + 200, WalRange(2, FORK + 200, None), id="after the fork"),
        pytest.param(
            (*ONE, Ancestor(2, FORK + 500)),
            3,
            FORK,
            WalRange(3, 5 * SEGMENT, None, FORK + 628),
            id="two forks",
        ),
    ],
)
def test_the_next_range(before: tuple[Ancestor, ...], newest: int, end: int, expected: WalRange) -> None:
    assert next_range(before, newest, end) == expected


def test_a_new_timeline_appears_only_when_its_segment_has_all_of_the_old_one(tmp_path: Path) -> None:
    writer = WalWriter(tmp_path, next_range(ONE, 2, FORK), {2: b"history", 3: b"later"}, Mock())
    writer.write(5 * SEGMENT, bytes(1000))
    assert (writer.flushed, list(tmp_path.glob("0*"))) == (0, [])
    writer.write(FORK, bytes(200))
    writer.close()
    assert writer.flushed == FORK + 200
    sizes = {file.name: file.stat().st_size for file in tmp_path.iterdir()}
    assert sizes == {"00000002.history": 7, "000000020000000000000005": SEGMENT}


def test_a_segment_is_opened_only_after_a_recycling_that_is_under_way(tmp_path: Path) -> None:
    segment, old = tmp_path / "000000010000000000000004", tmp_path / "000000010000000000000001"
    old.write_bytes(b"old old")
    writer = WalWriter(tmp_path, WalRange(1, 4 * SEGMENT, None), {}, lambda: old.rename(segment))
    writer.write(4 * SEGMENT, b"new")
    writer.close()
    assert segment.read_bytes() == b"new old"


def test_a_range_has_no_gap_and_ends_at_its_stop(tmp_path: Path) -> None:
    writer = WalWriter(tmp_path, WalRange(1, SEGMENT - 2, SEGMENT), {}, Mock())
    with pytest.raises(OSError, match="is next"):
        writer.write(SEGMENT - 1, b"x")
    writer.write(SEGMENT - 2, b"abcd")
    assert (writer.is_done, writer.flushed, len(list(tmp_path.iterdir()))) == (True, SEGMENT, 1)


def receiver(pg_wal: Path, timeline: int = 1, end: int = FORK) -> BacklogReceiver:
    return BacklogReceiver(LocalStandby(pg_wal, "42", timeline, end, lambda: 0, Mock()), dict)


@pytest.mark.parametrize(
    ("system_id", "timeline", "end", "history"),
    [
        pytest.param("43", 1, FORK, None, id="another cluster"),
        pytest.param("42", 3, FORK, None, id="an older timeline"),
        pytest.param("42", 1, FORK + 8, None, id="local WAL beyond the fork"),
        pytest.param("42", 1, FORK, "1\t0/5000000\tno reason", id="another timeline of that number"),
    ],
)
def test_nothing_is_received_from_another_history(
    tmp_path: Path, system_id: str, timeline: int, end: int, history: str | None
) -> None:
    if history:
        (tmp_path / "00000002.history").write_text(history)
    cursor = Mock(fetchone=Mock(side_effect=[(system_id, 2), ("", "1\t0/50003E8\tno reason")]))
    with pytest.raises(OtherHistory):
        receiver(tmp_path, timeline, end)._plan(cursor)


def test_nothing_is_fetched_from_a_standby_that_has_moved_on_to_a_newer_timeline(tmp_path: Path) -> None:
    standby = LocalStandby(tmp_path, "42", 1, FORK, lambda: 0, Mock())
    cursor = Mock(fetchone=Mock(side_effect=[("42", 2), ("", "1\t0/50003E8\tno reason")]))
    with pytest.raises(OtherHistory, match="no longer continues"):
        BacklogReceiver(standby, dict, lambda timeline: timeline == 1)._plan(cursor)


def test_a_write_under_way_delays_the_stop_and_is_not_acknowledged_before_it_is_flushed(
    tmp_path: Path,
) -> None:
    writing, flushed = threading.Event(), threading.Event()
    writer = Mock(is_done=False, flushed=FORK + 8, write=lambda *_: (writing.set(), flushed.wait(20)))
    cursor, streaming = Mock(), receiver(tmp_path)
    thread = threading.Thread(target=streaming._stream, args=(cursor, writer))
    thread.start()
    assert writing.wait(20)
    assert not streaming.stop(0)
    cursor.send_feedback.assert_not_called()
    flushed.set()
    assert streaming.stop(20)
    assert streaming.flushed == FORK + 8
    thread.join()
    cursor.read_message.assert_called_once()


def test_a_standby_that_has_not_noticed_the_agents_wal_has_not_replayed_everything(
    settings: Settings, tmp_path: Path
) -> None:
    (tmp_path / "pg_wal").mkdir()
    write(tmp_path, FORK, 104, FORK + 104)
    sampler = Mock(
        query_status=lambda: NodeStatus("postgres-1", "standby", lsn=FORK, has_replayed_all_wal=True)
    )
    upstream = Upstream(settings, Mock(), Mock(pgdata=tmp_path), Mock(), sampler, Mock(), Mock())
    upstream._receiver = receiver(tmp_path, end=FORK + 104)
    assert upstream.stop_in_agent()
    assert upstream.query_status() == NodeStatus("postgres-1", "standby", lsn=FORK, received=FORK + 104)
