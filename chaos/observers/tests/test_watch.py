import threading
from contextlib import closing
from pathlib import Path
from typing import cast

import pytest

from chaos.clients.tests.driving import eventually
from chaos.events import Decision, Health, Machine
from chaos.history import History, read
from chaos.observers.watch import RESTORED, HealthLooks, KernelLog, MachineLoad, Watch, share, ticks
from chaos.targets.target import Target


class Observing:
    """Waits for its end, then breaks if it is told to."""

    name = "eye"

    def __init__(self, error: Exception | None = None, deaf: threading.Event | None = None) -> None:
        self.error, self.deaf = error, deaf

    def observe(self, history: History, stop: threading.Event) -> None:
        (self.deaf or stop).wait()
        if self.error:
            raise self.error


def test_one_that_breaks_is_told_in_the_history_and_stops_nobody(tmp_path: Path) -> None:
    with History(tmp_path / "h.jsonl") as history, Watch(history) as watch:
        watch.start(Observing(ValueError("no\nlight")))
        watch.start(Observing())
    assert watch.troubles == ["observer eye broke: ValueError: no light"]
    [told] = read(tmp_path / "h.jsonl")
    assert isinstance(told, Decision)
    assert told.text == watch.troubles[0]


def test_one_that_does_not_stop_is_named(tmp_path: Path) -> None:
    deaf = threading.Event()
    with History(tmp_path / "h.jsonl") as history, Watch(history) as watch:
        watch.end(watch.start(Observing(deaf=deaf)), within=0.05)
        deaf.set()
    assert watch.troubles == ["observer eye broke: did not stop within 0.05 s"]


def test_one_alone_can_be_ended(tmp_path: Path) -> None:
    with History(tmp_path / "h.jsonl") as history, Watch(history) as watch:
        first, second = watch.start(Observing()), watch.start(Observing())
        watch.end(first)
        assert first.stop.is_set()
        assert not second.stop.is_set()
    assert watch.troubles == []


class Moody:
    """Ill, well, and ill again: a controller that is late for a moment."""

    def __init__(self) -> None:
        self.moods = iter([["ill"], [], ["ill again"]])

    def troubles(self) -> list[str]:
        return next(self.moods)


def test_what_comes_after_the_awaited_look_is_not_this_runs(tmp_path: Path) -> None:
    looks = HealthLooks(cast(Target, Moody()))
    looks.last_from = 0.0
    with History(tmp_path / "h.jsonl") as history:
        looks.observe(history, threading.Event())
    assert [e.troubles for e in read(tmp_path / "h.jsonl") if isinstance(e, Health)] == [("ill",), ()]


STAT = "cpu  100 10 50 700 40 5 5 90 0 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n"


def test_waiting_for_a_disk_is_idle_and_what_the_host_took_is_stolen() -> None:
    assert share([0] * 8, ticks(STAT), at=1.0) == Machine(1.0, busy=0.17, steal=0.09)


@pytest.mark.parametrize(
    ("after", "busy", "steal"),
    [
        ([10, 0, 0, 100, 0, 0, 0, 0], 0.0, 0.0),
        ([110, 0, 0, 0, 0, 0, 0, 0], 1.0, 0.0),
        ([35, 0, 0, 50, 0, 0, 0, 25], 0.25, 0.25),
        ([10, 0, 0, 0, 0, 0, 0, 0], 0.0, 0.0),  # no tick between two looks
    ],
)
def test_shares_are_of_all_cores(after: list[int], busy: float, steal: float) -> None:
    assert share([10, 0, 0, 0, 0, 0, 0, 0], after, at=1.0) == Machine(1.0, busy, steal)


def test_this_machine_can_be_looked_at(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("chaos.observers.watch.MACHINE_S", 0.05)
    stop = threading.Event()
    with History(tmp_path / "h") as history:
        thread = threading.Thread(target=MachineLoad().observe, args=(history, stop))
        thread.start()
        eventually(lambda: bool(read(tmp_path / "h")))
        stop.set()
        thread.join()
    [first, *_] = read(tmp_path / "h")
    assert isinstance(first, Machine)
    assert 0 <= first.busy + first.steal <= 1


def test_a_restored_machine_is_told_of_once_and_what_was_before_is_not(tmp_path: Path) -> None:
    log = tmp_path / "kmsg"
    log.write_bytes(RESTORED)
    with closing(KernelLog(log)) as kernel:
        assert not kernel.says(RESTORED)
        with log.open("ab") as more:
            more.write(b"6,1,7425412844,-;random: crng reseeded due to virtual machine fork\n")
        assert [kernel.says(RESTORED), kernel.says(RESTORED)] == [True, False]


def test_a_kernel_that_may_not_be_heard_says_nothing(tmp_path: Path) -> None:
    with closing(KernelLog(tmp_path / "none")) as kernel:
        assert not kernel.says(RESTORED)
