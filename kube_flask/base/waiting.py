"""Polling with a timeout. Uses only the standard library."""

import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

__all__ = ["WaitTimeout", "attempts", "wait_for"]


class WaitTimeout(Exception):
    """`wait_for` gave up. The last attempt either raised `error`, or returned `value` and `error` is None."""

    def __init__(self, timeout_s: float, value: Any, error: Exception | None) -> None:
        last = value if error is None else repr(error)
        super().__init__(f"timed out after {timeout_s:g} s; last result: {last}")
        self.value = value
        self.error = error


def attempts(timeout_s: float, interval_s: float, stop: threading.Event | None = None) -> Iterator[float]:
    """Yield the elapsed seconds before each attempt, and sleep `interval_s` between attempts.

    There is always at least one attempt. The iteration ends when an attempt finishes after the timeout, or as soon
    as `stop` is set. A running attempt is never interrupted, so it needs a timeout of its own.
    """
    stop = stop or threading.Event()
    started = time.monotonic()
    while True:
        yield time.monotonic() - started
        if time.monotonic() - started > timeout_s or stop.wait(interval_s):
            return


def wait_for[T](
    probe: Callable[[], T],
    *,
    timeout_s: float,
    interval_s: float,
    until: Callable[[T], object] = bool,
    retry_on: type[Exception] | tuple[type[Exception], ...] = (),
    stop: threading.Event | None = None,
) -> T:
    """Call `probe` until its result satisfies `until` (by default: is true), and return that result.

    An exception listed in `retry_on` counts as a failed attempt; any other propagates at once.

    Raises:
        WaitTimeout: the timeout passed or `stop` was set.

    """
    value: T | None = None
    error: Exception | None = None
    for _ in attempts(timeout_s, interval_s, stop):
        try:
            result = probe()
        except retry_on as raised:
            value, error = None, raised
            continue
        if until(result):
            return result
        value, error = result, None
    raise WaitTimeout(timeout_s, value, error) from error
