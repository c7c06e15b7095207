"""Run periodic tasks beside a process's main loop, each in a thread of its own."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable

import psycopg2

from ha.base.poll_interval import CALM_PERIOD_S, Pace
from ha.base.process import CommandFailed

__all__ = ["PeriodicTask"]


class PeriodicTask:
    """Calls `task` in its own thread every `period_s` seconds, and logs any exception instead of ending.

    If `task` returns a number, that is the next pause in seconds. The options are:

    - after: an event that must be set before the first run.
    - sooner: an event that ends the current pause.
    - again_s: the pause after a failure, if it differs from `period_s`.
    - pace: tracks whether the cluster is healthy and quiet. While it is, the pause is at least `calm_s`.
    - cleanup: called in the task's thread after its last run, to close what the task keeps open between runs.
    """

    def __init__(
        self,
        name: str,
        period_s: float,
        task: Callable[[], float | None],
        *,
        after: threading.Event | None = None,
        sooner: threading.Event | None = None,
        again_s: float | None = None,
        pace: Pace | None = None,
        calm_s: float = CALM_PERIOD_S,
        cleanup: Callable[[], None] | None = None,
    ) -> None:
        self._name, self._period_s, self._task = name, period_s, task
        self._after, self._sooner = after, sooner or threading.Event()
        self._again_s = period_s if again_s is None else again_s
        self._stopped, self._cleanup = False, cleanup
        self._pace, self._calm_s = pace, calm_s
        if pace is not None:
            pace.wakes(self._sooner)
        self.log = logging.getLogger(f"ha.{name}")

    def start(self) -> None:
        """Start the thread."""
        threading.Thread(target=self._loop, name=self._name, daemon=True).start()

    def stop(self) -> None:
        """Let the current run finish, and start no further one."""
        self._stopped = True
        self._sooner.set()

    def once(self) -> float:
        """Run the task once, and return the seconds until its next run."""
        try:
            pause = self._task()
        except (CommandFailed, psycopg2.Error, OSError) as error:
            self.log.warning("retrying in %g s: %s", self._again_s, str(error).strip())
        except Exception:
            self.log.exception("retrying in %g s", self._again_s)
        else:
            if pause is not None:
                return pause
            return self._pace.pause_s(self._period_s, self._calm_s) if self._pace else self._period_s
        return self._again_s

    def _loop(self) -> None:
        if self._after is not None:
            self._after.wait()
        while not self._stopped:
            self._sooner.clear()
            self._sooner.wait(self.once())
        if self._cleanup is not None:
            self._cleanup()
