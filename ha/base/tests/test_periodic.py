from __future__ import annotations

import logging
import queue
import threading

import pytest

from ha.base.periodic import PeriodicTask, TaskThread
from ha.base.process import CommandFailed, back_off_s


@pytest.mark.parametrize(
    ("error", "said"),
    [
        (CommandFailed(["x"], 1, "no"), "retrying in 5 s: x : exit code 1: no"),
        (KeyError("x"), "KeyError: 'x'"),
    ],
)
def test_a_failed_run_is_logged_and_retried(
    error: Exception, said: str, caplog: pytest.LogCaptureFixture
) -> None:
    outcomes: list[Exception | float | None] = [error, None, 30.0]

    def visit() -> float | None:
        outcome = outcomes.pop(0)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    each = PeriodicTask("looks", 1.0, visit, again_s=5.0)
    with caplog.at_level(logging.WARNING):
        assert [each.once() for _ in range(3)] == [5.0, 1.0, 30.0]
    assert said in caplog.text


def test_a_task_waits_for_its_start_event_can_be_woken_and_stops() -> None:
    visits = threading.Semaphore(0)
    after, sooner = threading.Event(), threading.Event()
    each = PeriodicTask("looks", 600.0, visits.release, after=after, sooner=sooner)
    each.start()
    assert not visits.acquire(timeout=0.05)
    after.set()
    assert visits.acquire(timeout=10)
    sooner.set()
    assert visits.acquire(timeout=10)
    each.stop()
    assert not visits.acquire(timeout=0.05)


def test_the_back_off_doubles_up_to_its_maximum() -> None:
    waits = [back_off_s(failures, 5.0, 60.0) for failures in (0, 1, 2, 3, 4, 5, 100_000)]
    assert waits == [0, 5, 10, 20, 40, 60, 60]


def test_an_event_wakes_only_the_tasks_of_a_thread_that_wait_for_one() -> None:
    runs: queue.Queue[str] = queue.Queue()
    sooner, never, stop = threading.Event(), threading.Event(), threading.Event()
    TaskThread(
        PeriodicTask("plain", 600.0, lambda: runs.put("plain")),
        PeriodicTask("failing", 600.0, lambda: 1 / 0),
        PeriodicTask("waiting", 0.0, lambda: runs.put("waiting"), after=never),
        PeriodicTask("woken", 600.0, lambda: runs.put("woken"), sooner=sooner),
        needed=lambda: not stop.is_set(),
    ).start()
    assert [runs.get(timeout=10), runs.get(timeout=10)] == ["plain", "woken"]
    sooner.set()
    assert runs.get(timeout=10) == "woken"
    stop.set()


def test_a_task_that_is_always_due_does_not_starve_the_others_in_its_thread() -> None:
    runs, stop = threading.Semaphore(0), threading.Event()
    busy, other = PeriodicTask("busy", 0.0, lambda: None), PeriodicTask("other", 0.01, runs.release)
    TaskThread(busy, other, needed=lambda: not stop.is_set()).start()
    assert all(runs.acquire(timeout=10) for _ in range(3))
    stop.set()


def test_a_thread_exists_once_and_only_while_it_is_needed() -> None:
    def running() -> list[threading.Thread]:
        return [one for one in threading.enumerate() if one.name == "on-demand"]

    needed, cleaned = threading.Event(), []
    task = PeriodicTask("on-demand", 0.01, lambda: None)
    thread = TaskThread(task, needed=needed.is_set, cleanup=lambda: cleaned.append(True))
    for _ in range(2):
        thread.start()
        assert running() == []
        needed.set()
        thread.start()
        thread.start()
        [one] = running()
        needed.clear()
        one.join(10)
    assert (running(), cleaned) == ([], [True, True])


def test_no_task_begins_while_the_thread_is_held(monkeypatch) -> None:
    monkeypatch.setattr("ha.base.periodic.HELD_S", 0.001)
    events, ran = [], threading.Event()

    def is_held() -> bool:
        events.append("asked")
        return len(events) < 3

    task = PeriodicTask("held", 0.01, lambda: (events.append("ran"), ran.set())[1])
    TaskThread(task, needed=lambda: not ran.is_set(), unless=is_held).start()
    assert ran.wait(10)
    assert events == ["asked", "asked", "asked", "ran"]
