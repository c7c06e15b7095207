"""Run periodic tasks beside a process's main loop, alone in a thread or taking turns in one."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable

import psycopg2

from ha.base.logs import FailureLog
from ha.base.poll_interval import CALM_PERIOD_S, Pace
from ha.base.process import CommandFailed
from ha.base.settings import SettingsError

__all__ = ["PeriodicTask", "TaskThread"]

HELD_S = 0.5


class PeriodicTask:
    """Calls `task` every `period_s` seconds, and logs any exception instead of ending.

    If `task` returns a number, that is the next pause in seconds. The options are:

    - after: an event that must be set before the first run.
    - sooner: an event that ends the current pause.
    - again_s: the pause after a failure, if it differs from `period_s`.
    - pace: tracks whether the cluster is healthy and quiet. While it is, the pause is at least `calm_s`.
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
    ) -> None:
        self.name, self._period_s, self._task = name, period_s, task
        self.after, self.sooner, self.pace = after, sooner, pace
        self._again_s, self._calm_s = period_s if again_s is None else again_s, calm_s
        self.log = logging.getLogger(f"ha.{name}")
        self._failures = FailureLog(self.log)
        self._is_stopped = False

    def start(self) -> None:
        """Run the task in a thread of its own."""
        TaskThread(self, needed=lambda: not self._is_stopped).start()

    def stop(self) -> None:
        """After `start`, let the current run finish, and begin no further one."""
        self._is_stopped = True

    def once(self) -> float:
        """Run the task once, and return the seconds until its next run."""
        try:
            pause = self._task()
        except (CommandFailed, SettingsError, psycopg2.Error, OSError) as error:
            self._failures.report(f"retrying in {self._again_s:g} s", error)
        except Exception:
            self.log.exception("retrying in %g s", self._again_s)
        else:
            self._failures.reset()
            if pause is not None:
                return pause
            return self.pace.pause_s(self._period_s, self._calm_s) if self.pace else self._period_s
        return self._again_s


class TaskThread:
    """Runs tasks in turn, so one that blocks delays the others. The thread has the first task's name and `after`.

    - needed: the thread exists only while this is true. `start` may be called again at any time.
    - unless: while this is true, no task begins.
    - cleanup: called in the thread before it exits, to close what the tasks keep open between runs.

    Only one task may have `sooner`. That event and an alert of `pace` both wake all tasks that have either option.
    """

    def __init__(
        self,
        *tasks: PeriodicTask,
        needed: Callable[[], bool] = lambda: True,
        unless: Callable[[], bool] = lambda: False,
        cleanup: Callable[[], None] = lambda: None,
    ) -> None:
        self.tasks, self._needed, self._unless, self._cleanup = tasks, needed, unless, cleanup
        (self._woken,) = {task.sooner for task in tasks if task.sooner} or {threading.Event()}
        for pace in {task.pace for task in tasks if task.pace}:
            pace.wakes(self._woken)
        self._is_running = threading.Lock()

    def start(self) -> None:
        """Start the thread if it is needed and does not run."""
        if self._needed() and self._is_running.acquire(blocking=False):
            try:
                threading.Thread(target=self._run, name=self.tasks[0].name, daemon=True).start()
            except RuntimeError:
                self._is_running.release()
                raise

    def _run(self) -> None:
        try:
            if after := self.tasks[0].after:
                after.wait()
            self._take_turns()
            self._cleanup()
        finally:
            self._is_running.release()

    def _take_turns(self) -> None:
        due = dict.fromkeys(self.tasks, 0.0)
        while self._needed():
            if is_woken := self._woken.is_set():
                self._woken.clear()
            for task in self.tasks:
                while self._unless():
                    time.sleep(HELD_S)
                if time.monotonic() >= due[task] or (is_woken and (task.sooner or task.pace)):
                    pause_s = task.once() if task.after is None or task.after.is_set() else CALM_PERIOD_S
                    due[task] = time.monotonic() + pause_s
            self._woken.wait(min(due.values()) - time.monotonic())
