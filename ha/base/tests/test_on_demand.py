"""A check that runs on demand: one at a time, and without making a caller wait for a hung server."""

import threading
import time

import pytest

from ha.base.on_demand import OnDemand


def result(check, within_s):
    return check.start()(time.monotonic() + within_s)


def test_each_request_gets_a_new_result():
    check = OnDemand(iter("ab").__next__, "overdue", 60)
    assert [result(check, 60), result(check, 60)] == ["a", "b"]


@pytest.mark.parametrize(("limit_s", "meanwhile"), [(60, 1), (0, "overdue")])
def test_requests_share_a_check_that_hangs(limit_s, meanwhile):
    calls, released = [], threading.Event()

    def slow_the_second_time():
        calls.append(None)
        if len(calls) == 2:
            released.wait()
        return len(calls)

    check = OnDemand(slow_the_second_time, "overdue", limit_s)
    assert result(check, 60) == 1
    assert [result(check, 0.01) for _ in range(3)] == [meanwhile] * 3
    pending = check.start()
    released.set()
    assert pending(time.monotonic() + 60) == 2


def test_a_check_that_raises_runs_again():
    check = OnDemand(map(lambda one: 1 / one, [0, 1]).__next__, None, 60)  # noqa: C417
    with pytest.raises(ZeroDivisionError):
        result(check, 60)
    assert result(check, 60) == 1
