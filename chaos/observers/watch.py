"""Runs each observer in its own thread, so that one that hangs or fails does not stop the others.

Also defines the two observers that work with every target: the target's health, and the load of the runner's machine.

An observer polls something during a run and records what it sees. The runner is the process that runs the experiment.
The target is the system under test.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import Decision, Health, Machine
from kube_flask.chaos.history import History
from kube_flask.chaos.target import Observer, Target, TargetError

SOURCE = "chaos"
"""The `source` of Decision events that the chaos suite itself records."""
HEALTH_S = 1.0
"""Interval between health checks. Recovery takes seconds to minutes, so this is precise enough."""


@dataclass(frozen=True, eq=False)
class Running:
    """A running observer, with its stop event and its thread."""

    observer: Observer
    stop: threading.Event
    thread: threading.Thread


class Watch:
    """Starts and stops the observers of one history. `troubles` has a message for each observer that failed."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._running: list[Running] = []
        self.troubles: list[str] = []

    def start(self, observer: Observer) -> Running:
        """Run an observer until `end` is called or the `with` block exits."""
        stop = threading.Event()
        name = f"observer {observer.name}"
        thread = threading.Thread(target=self._guard, args=(observer, stop), name=name, daemon=True)
        running = Running(observer, stop, thread)
        self._running.append(running)
        thread.start()
        return running

    def end(self, *runnings: Running, within: float = DEADLINES.api_call) -> None:
        """Stop the observers, and wait for them to record their last events."""
        for running in runnings:
            running.stop.set()
        by = time.monotonic() + within
        for running in runnings:
            running.thread.join(max(0.0, by - time.monotonic()))
            if running.thread.is_alive():
                self._record_failure(running.observer, f"did not stop within {within:g} s")
            if running in self._running:
                self._running.remove(running)

    def _guard(self, observer: Observer, stop: threading.Event) -> None:
        try:
            observer.observe(self._history, stop)
        except Exception as error:  # noqa: BLE001  the run continues, and is reported as invalid at its end
            self._record_failure(observer, f"{type(error).__name__}: {error}")

    def _record_failure(self, observer: Observer, why: str) -> None:
        trouble = f"observer {observer.name} broke: {' '.join(why.split())}"
        self.troubles.append(trouble)
        with suppress(OSError, ValueError):  # an observer that did not stop in time may outlive the history
            self._history.append(Decision(SOURCE, time.monotonic(), trouble))

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *_: object) -> None:
        self.end(*self._running)


class HealthObserver:
    """Polls the target's health. `newest` holds the latest check's start time and the problems that it found."""

    name = "health"

    def __init__(self, target: Target) -> None:
        self._target = target
        self.newest: tuple[float, tuple[str, ...]] | None = None
        self.last_from: float | None = None
        """Stop after the first healthy check that starts at or after this time. The run ignores later problems."""

    def observe(self, history: History, stop: threading.Event) -> None:
        """Poll until `stop` is set, or until a check at or after `last_from` finds the target healthy."""
        while not stop.is_set():
            began = time.monotonic()
            troubles = tuple(health_problems(self._target))
            # Record the time at which the check finished, because only then is its result complete.
            history.append(Health(time.monotonic(), troubles))
            self.newest = began, troubles
            if not troubles and self.last_from is not None and began >= self.last_from:
                return
            stop.wait(max(0.0, began + HEALTH_S - time.monotonic()))


def health_problems(target: Target) -> list[str]:
    """Return the reasons why a target is unhealthy. A failed health check counts as one."""
    try:
        return target.troubles()
    except TargetError as error:
        return [str(error)]


# -- the runner's machine: busy or stolen CPU time inflates every measurement ----------------------

MACHINE_S = 1.0
"""Interval between samples of the machine's load."""
STAT = Path("/proc/stat")
KMSG = Path("/dev/kmsg")
RESTORED = b"virtual machine fork"
"""Linux 5.18 and later log this when the hypervisor reports a restored VM (vmgenid; drivers/char/random.c)."""
MAX_RECORD_BYTES = 8192
"""The maximum size of a /dev/kmsg record."""


def ticks(text: str) -> list[int]:
    """Return the CPU ticks of all cores since boot, by category, from the first line of /proc/stat (proc(5)).

    The categories are user, nice, system, idle, iowait, irq, softirq and steal. The guest columns that follow are
    already included in user and nice.
    """
    return [int(number) for number in text.split("\n", 1)[0].split()[1:9]]


def cpu_load(before: Sequence[int], after: Sequence[int], at: float) -> Machine:
    """Return the busy and stolen fractions of CPU time between two samples."""
    spent = [new - old for old, new in zip(before, after, strict=True)]
    total, idle, steal = sum(spent), spent[3] + spent[4], spent[7]
    whole = max(1, total)
    return Machine(at, busy=round((total - idle - steal) / whole, 4), steal=round(steal / whole, 4))


class KernelLog:
    """Reads new kernel log records. Without permission to read the log, it finds nothing."""

    def __init__(self, path: Path = KMSG) -> None:
        self._file: int | None = None
        with suppress(OSError):
            self._file = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
            os.lseek(self._file, 0, os.SEEK_END)

    def contains(self, what: bytes) -> bool:
        """Return whether a record since the previous call contains `what`."""
        found = False
        while self._file is not None:
            try:
                record = os.read(self._file, MAX_RECORD_BYTES)
            except BrokenPipeError:
                continue  # some records were overwritten before they were read
            except OSError:
                break  # no more records
            if not record:
                break
            found |= what in record
        return found

    def close(self) -> None:
        """Close the kernel log."""
        if self._file is not None:
            os.close(self._file)


@dataclass(frozen=True)
class MachineLoad:
    """Samples the machine's CPU load, and detects when the VM was restored from a snapshot."""

    remote_stat: Callable[[], str] | None = None
    """Returns /proc/stat of the machine that runs the database. It is used if this machine has none, as on macOS."""
    name: str = "machine"

    def observe(self, history: History, stop: threading.Event) -> None:
        """Sample until `stop` is set. Without any /proc/stat, record nothing."""
        read = STAT.read_text if STAT.exists() else self.remote_stat
        if read is None:
            return
        before = ticks(read())
        with closing(KernelLog()) as kernel:
            while not stop.wait(MACHINE_S):
                after = ticks(read())
                load = cpu_load(before, after, time.monotonic())
                history.append(replace(load, restored=kernel.contains(RESTORED)))
                before = after
