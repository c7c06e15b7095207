"""Run a check only when its result is requested, so that it costs nothing in an idle agent."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, wait

__all__ = ["OnDemand"]


class OnDemand[T]:
    """Runs at most one check at a time, so a hung server gets one pending login however many requests arrive.

    overdue: the result for a check that takes longer than `limit_s`. Any thread may call the methods.
    """

    def __init__(self, check: Callable[[], T], overdue: T, limit_s: float) -> None:
        self._check, self._overdue, self._limit_s = check, overdue, limit_s
        self._lock = threading.Lock()
        self._running: tuple[Future[T], float] | None = None
        self._last: T | None = None

    def start(self) -> Callable[[float], T | None]:
        """Start the check unless it is running. Return a function that awaits its result until a monotonic time.

        If the check is neither finished nor overdue by then, that function returns the previous result, or None.
        """
        with self._lock:
            if self._running is None or self._running[0].done():
                self._running = Future(), time.monotonic()
                threading.Thread(target=self._run, args=self._running, name="check", daemon=True).start()
            future, began = self._running

        def result(deadline: float) -> T | None:
            if wait([future], deadline - time.monotonic()).done:
                return future.result()
            return self._overdue if time.monotonic() - began >= self._limit_s else self._last

        return result

    def _run(self, future: Future[T], began: float) -> None:
        try:
            found = self._check()
        except Exception as error:  # noqa: BLE001
            future.set_exception(error)
        else:
            self._last = found if time.monotonic() - began < self._limit_s else self._overdue
            future.set_result(found)
