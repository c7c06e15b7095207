"""Polling with a timeout."""

import threading

import pytest

from kube_flask.base.waiting import WaitTimeout, attempts, wait_for


def probe(*outcomes):
    """Return a function that returns or raises each outcome in turn."""
    remaining = iter(outcomes)

    def call():
        outcome = next(remaining)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    return call


def test_returns_the_first_true_result():
    assert wait_for(probe(None, 0, "ready"), timeout_s=60, interval_s=0) == "ready"


def test_until_can_accept_a_false_result():
    assert wait_for(probe(2, 1, 0), until=lambda left: left == 0, timeout_s=60, interval_s=0) == 0


def test_only_listed_exceptions_are_retried():
    assert wait_for(probe(OSError(), 1), retry_on=OSError, timeout_s=60, interval_s=0) == 1
    with pytest.raises(KeyError):
        wait_for(probe(KeyError(), 1), retry_on=OSError, timeout_s=60, interval_s=0)


def test_timeout_reports_the_last_value():
    with pytest.raises(WaitTimeout, match=r"timed out after 0 s; last result: \[\]") as raised:
        wait_for(list, timeout_s=0, interval_s=0)
    assert (raised.value.value, raised.value.error) == ([], None)


def test_timeout_reports_the_last_exception():
    refused = OSError("refused")
    with pytest.raises(WaitTimeout, match="refused") as raised:
        wait_for(probe(refused), retry_on=OSError, timeout_s=-1, interval_s=0)
    assert raised.value.error is refused


def test_stop_ends_the_wait_after_one_attempt():
    stop = threading.Event()
    stop.set()
    assert len(list(attempts(600, 600, stop))) == 1


def test_attempts_are_one_interval_apart():
    elapsed = attempts(60, 0.02)
    first, second = next(elapsed), next(elapsed)
    assert second - first >= 0.02
