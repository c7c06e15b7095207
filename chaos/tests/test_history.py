import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from kube_flask.chaos.events import Event, FaultMark, Operation
from kube_flask.chaos.history import History, read, stream

EVENTS: list[Event] = [
    Operation("ledger", "r-0", 1.0, 1.1, 1.2, "ok"),
    FaultMark("pod-lost", "inject", 1.15, "postgres-0"),
    Operation("ledger", "r-1", 1.05, 1.1, 2.2, "unknown", "deadline"),
]


def write(path: Path, joined: bool = False) -> Path:
    with History(path, joined) as history:
        for event in EVENTS:
            history.append(event)
    return path


def test_events_round_trip(tmp_path: Path) -> None:
    assert read(write(tmp_path / "h.jsonl")) == EVENTS


@pytest.mark.parametrize("cut", [1, 10, 60])
def test_truncated_last_line_is_skipped(tmp_path: Path, cut: int) -> None:
    path = write(tmp_path / "h.jsonl")
    path.write_bytes(path.read_bytes()[:-cut])
    assert read(path) == EVENTS[:-1]


def test_truncated_line_elsewhere_is_an_error_with_its_line_number(tmp_path: Path) -> None:
    path = write(tmp_path / "h.jsonl")
    path.write_bytes(b'{"kind": "oper\n' + path.read_bytes())
    with pytest.raises(ValueError, match="line 1"):
        read(path)


@pytest.mark.parametrize(
    "change",
    [{"kind": "song"}, {"outcome": "maybe"}, {"colour": "red"}, {"sent": 0.5}, {"completed": 1.05}],
)
def test_invalid_event_is_an_error(tmp_path: Path, change: dict[str, object]) -> None:
    path = write(tmp_path / "h.jsonl")
    first = json.loads(path.read_text().splitlines()[0]) | change
    path.write_text(json.dumps(first) + "\n")
    with pytest.raises(ValueError, match="line 1"):
        read(path)


def test_two_events_on_one_line_are_an_error(tmp_path: Path) -> None:
    path = write(tmp_path / "h.jsonl")
    path.write_text(path.read_text().replace("}\n{", "}{"))
    with pytest.raises(ValueError, match="line 1: extra data after the event"):
        read(path)


def test_append_does_not_block_on_a_hung_disk(tmp_path: Path) -> None:
    os.mkfifo(path := tmp_path / "h.jsonl")
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    with History(path, joined=True) as history:
        began = time.monotonic()
        for _ in range(5000):  # many times what the pipe holds
            history.append(EVENTS[0])
        assert time.monotonic() - began < 5
        os.set_blocking(reader, True)
        with open(reader, "rb") as lines:
            assert sum(1 for _, _ in zip(range(5000), lines, strict=False)) == 5000


def test_write_error_is_raised() -> None:
    with pytest.raises(OSError, match="No space"):
        write(Path("/dev/full"), joined=True)


def test_append_to_a_closed_history_fails(tmp_path: Path) -> None:
    with History(tmp_path / "h.jsonl") as history:
        pass
    with pytest.raises(ValueError, match="is closed"):
        history.append(EVENTS[0])


def test_stream_reads_lazily(tmp_path: Path) -> None:
    path = write(tmp_path / "h.jsonl")
    path.write_text(path.read_text() + "no event\n")
    events = stream(path)
    assert [next(events) for _ in EVENTS] == EVENTS
    with pytest.raises(ValueError, match="line 4"):
        next(events)


def test_existing_history_is_never_overwritten(tmp_path: Path) -> None:
    with pytest.raises(FileExistsError):
        write(write(tmp_path / "h.jsonl"))


def test_many_threads_share_a_history(tmp_path: Path) -> None:
    with History(tmp_path / "h.jsonl") as history, ThreadPoolExecutor(8) as threads:
        list(threads.map(history.append, EVENTS * 400))
    assert len(read(history.path)) == 400 * len(EVENTS)
