"""Polls until a condition holds, and fails the test after a timeout."""

from __future__ import annotations

import subprocess
from collections.abc import Callable

import psycopg2
import requests

from kube_flask.base.waiting import WaitTimeout, wait_for

POLL_S = 0.5
TRANSIENT_ERRORS = (
    psycopg2.Error,
    requests.RequestException,
    subprocess.CalledProcessError,
    subprocess.TimeoutExpired,
    TimeoutError,
)
"""Errors that are expected during a fault. They count as a failed attempt."""


def eventually[T](probe: Callable[[], T], until: Callable[[T], bool], *, within: float) -> T:
    """Call `probe` until its result satisfies `until`, and return that result.

    Raises AssertionError with the last result or transient error after `within` seconds. Any other error
    propagates at once.
    """
    try:
        return wait_for(probe, until=until, timeout_s=within, interval_s=POLL_S, retry_on=TRANSIENT_ERRORS)
    except WaitTimeout as timeout:
        last = timeout.value if timeout.error is None else repr(timeout.error)
        raise AssertionError(f"not within {within:g} s; last seen: {last}") from None
