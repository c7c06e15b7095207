from __future__ import annotations

import logging
import threading

import pytest

from ha.base.periodic import PeriodicTask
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
