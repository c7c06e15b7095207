import threading
from contextlib import closing
from pathlib import Path
from typing import cast

import pytest

from chaos.clients.tests.driving import eventually
from kube_flask.chaos.events import Decision, Health, Machine
from kube_flask.chaos.history import History, read
from kube_flask.chaos.observers.watch import (
    RESTORED,
    HealthObserver,
    KernelLog,
    MachineLoad,
    Watch,
    cpu_load,
    ticks,
)
from kube_flask.chaos.target import Target


class Observing:
    """An observer that waits until it is stopped, then raises `error` if one is given."""

    name = "eye"

    def __init__(
        self, error: Exception | None = None, ignores_stop_until: threading.Event | None = None
    ) -> None:
        self.error, self.ignores_stop_until = error, ignores_stop_until

    def observe(self, history: History, stop: threading.Event) -> None:
        (self.ignores_stop_until or stop).wait()
        if self.error:
            raise self.error


def test_a_failed_observer_is_recorded_and_stops_no_other(tmp_path: Path) -> None:
    with History(tmp_path / "h.jsonl") as history, Watch(history) as watch:
        watch.start(Observing(ValueError("no\nlight")))
        watch.start(Observing())
    assert watch.troubles == ["observer eye broke: ValueError: no light"]
    [decision] = read(tmp_path / "h.jsonl")
    assert isinstance(decision, Decision)
    assert decision.text == watch.troubles[0]


def test_an_observer_that_does_not_stop_is_reported(tmp_path: Path) -> None:
    ignores_stop_until = threading.Event()
    with History(tmp_path / "h.jsonl") as history, Watch(history) as watch:
        watch.end(watch.start(Observing(ignores_stop_until=ignores_stop_until)), within=0.05)
        ignores_stop_until.set()
    assert watch.troubles == ["observer eye broke: did not stop within 0.05 s"]


def test_one_observer_can_be_stopped_alone(tmp_path: Path) -> None:
    with History(tmp_path / "h.jsonl") as history, Watch(history) as watch:
        first, second = watch.start(Observing()), watch.start(Observing())
        watch.end(first)
        assert first.stop.is_set()
        assert not second.stop.is_set()
    assert watch.troubles == []


class FlappingTarget:
    """A target that is unhealthy, healthy, then unhealthy again, as when a controller lags briefly."""

    def __init__(self) -> None:
        self.results = iter([["ill"], [], ["ill again"]])

    def troubles(self) -> list[str]:
        return next(self.results)


def test_health_checks_stop_after_the_awaited_healthy_result(tmp_path: Path) -> None:
    observer = HealthObserver(cast(Target, FlappingTarget()))
    observer.last_from = 0.0
    with History(tmp_path / "h.jsonl") as history:
        observer.observe(history, threading.Event())
    assert [e.troubles for e in read(tmp_path / "h.jsonl") if isinstance(e, Health)] == [("ill",), ()]


STAT = "cpu  100 10 50 700 40 5 5 90 0 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n"


def test_iowait_counts_as_idle_and_steal_is_reported_separately() -> None:
    assert cpu_load([0] * 8, ticks(STAT), at=1.0) == Machine(1.0, busy=0.17, steal=0.09)


@pytest.mark.parametrize(
    ("after", "busy", "steal"),
    [
        ([10, 0, 0, 100, 0, 0, 0, 0], 0.0, 0.0),
        ([110, 0, 0, 0, 0, 0, 0, 0], 1.0, 0.0),
        ([35, 0, 0, 50, 0, 0, 0, 25], 0.25, 0.25),
        ([10, 0, 0, 0, 0, 0, 0, 0], 0.0, 0.0),  # no tick between two samples
    ],
)
def test_load_fractions_cover_all_cores(after: list[int], busy: float, steal: float) -> None:
    assert cpu_load([10, 0, 0, 0, 0, 0, 0, 0], after, at=1.0) == Machine(1.0, busy, steal)


def test_the_load_of_this_machine_is_sampled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kube_flask.chaos.observers.watch.MACHINE_S", 0.05)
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


def test_a_vm_restore_is_reported_once_and_older_records_are_ignored(tmp_path: Path) -> None:
    log = tmp_path / "kmsg"
    log.write_bytes(RESTORED)
    with closing(KernelLog(log)) as kernel:
        assert not kernel.contains(RESTORED)
        with log.open("ab") as more:
            more.write(b"6,1,7425412844,-;random: crng reseeded due to virtual machine fork\n")
        assert [kernel.contains(RESTORED), kernel.contains(RESTORED)] == [True, False]


def test_an_unreadable_kernel_log_finds_nothing(tmp_path: Path) -> None:
    with closing(KernelLog(tmp_path / "none")) as kernel:
        assert not kernel.contains(RESTORED)
