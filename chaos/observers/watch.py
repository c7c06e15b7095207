"""Observers at work, each on a thread of its own, so that one that hangs or breaks stops no other.

Two of them are of any target: its health, and the machine the runner is on.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from chaos.deadlines import DEADLINES
from chaos.events import Decision, Health, Machine
from chaos.history import History
from chaos.targets.target import Observer, Target, TargetError

SOURCE = "chaos"
"""Of the decisions that the instrument itself writes down."""
HEALTH_S = 1.0
"""Between two looks: recovery takes seconds to minutes."""


@dataclass(frozen=True, eq=False)
class Running:
    """One observer under way."""

    observer: Observer
    stop: threading.Event
    thread: threading.Thread


class Watch:
    """Starts and ends observers of one history. `troubles` tells which of them broke."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._running: list[Running] = []
        self.troubles: list[str] = []

    def start(self, observer: Observer) -> Running:
        """Let an observer look until `end`, or the end of the watch."""
        stop = threading.Event()
        name = f"observer {observer.name}"
        thread = threading.Thread(target=self._guard, args=(observer, stop), name=name, daemon=True)
        running = Running(observer, stop, thread)
        self._running.append(running)
        thread.start()
        return running

    def end(self, *runnings: Running, within: float = DEADLINES.api_call) -> None:
        """Tell observers to stop and wait for what they still have to collect."""
        for running in runnings:
            running.stop.set()
        by = time.monotonic() + within
        for running in runnings:
            running.thread.join(max(0.0, by - time.monotonic()))
            if running.thread.is_alive():
                self._broke(running.observer, f"did not stop within {within:g} s")
            if running in self._running:
                self._running.remove(running)

    def _guard(self, observer: Observer, stop: threading.Event) -> None:
        try:
            observer.observe(self._history, stop)
        except Exception as error:  # noqa: BLE001  the run goes on, and is called invalid when it ends
            self._broke(observer, f"{type(error).__name__}: {error}")

    def _broke(self, observer: Observer, why: str) -> None:
        trouble = f"observer {observer.name} broke: {' '.join(why.split())}"
        self.troubles.append(trouble)
        with suppress(OSError, ValueError):  # one that did not stop in time may outlive the history
            self._history.append(Decision(SOURCE, time.monotonic(), trouble))

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *_: object) -> None:
        self.end(*self._running)


class HealthLooks:
    """An observer that also tells the newest look: when it was begun, and what was wrong."""

    name = "health"

    def __init__(self, target: Target) -> None:
        self._target = target
        self.newest: tuple[float, tuple[str, ...]] | None = None
        self.last_from: float | None = None
        """The first healthy look that begins from then on is the last: what comes later is not this run's."""

    def observe(self, history: History, stop: threading.Event) -> None:
        """Look until `stop` is set, or until it has been healthy when it had to be."""
        while not stop.is_set():
            began = time.monotonic()
            troubles = tuple(troubles_of(self._target))
            # Stamped with its end: only then was everything seen.
            history.append(Health(time.monotonic(), troubles))
            self.newest = began, troubles
            if not troubles and self.last_from is not None and began >= self.last_from:
                return
            stop.wait(max(0.0, began + HEALTH_S - time.monotonic()))


def troubles_of(target: Target) -> list[str]:
    """Return why a target is not healthy; one that cannot even tell is not."""
    try:
        return target.troubles()
    except TargetError as error:
        return [str(error)]


# -- the machine the runner is on: a busy or stolen core stretches every figure --------------------

MACHINE_S = 1.0
"""Between two looks."""
STAT = Path("/proc/stat")
KMSG = Path("/dev/kmsg")
RESTORED = b"virtual machine fork"
"""Linux says so since 5.18 (drivers/char/random.c), where the hypervisor tells it (vmgenid)."""
LONGEST = 8192
"""Of a record of /dev/kmsg."""


def ticks(text: str) -> list[int]:
    """Return the clock ticks of all cores since boot, by what they did, from the first line of /proc/stat (proc(5)).

    user nice system idle iowait irq softirq steal; what guests used follows and is contained in user and nice.
    """
    return [int(number) for number in text.split("\n", 1)[0].split()[1:9]]


def share(before: Sequence[int], after: Sequence[int], at: float) -> Machine:
    """Return how busy all cores were between two looks, and how much the host took away."""
    spent = [new - old for old, new in zip(before, after, strict=True)]
    total, idle, steal = sum(spent), spent[3] + spent[4], spent[7]
    whole = max(1, total)
    return Machine(at, busy=round((total - idle - steal) / whole, 4), steal=round(steal / whole, 4))


class KernelLog:
    """What the kernel says from now on; nothing where we may not read it."""

    def __init__(self, path: Path = KMSG) -> None:
        self._file: int | None = None
        with suppress(OSError):
            self._file = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
            os.lseek(self._file, 0, os.SEEK_END)

    def says(self, what: bytes) -> bool:
        """Whether it was in a record since the last question."""
        found = False
        while self._file is not None:
            try:
                record = os.read(self._file, LONGEST)
            except BrokenPipeError:
                continue  # some were overwritten before we came
            except OSError:
                break  # there are no more
            if not record:
                break
            found |= what in record
        return found

    def close(self) -> None:
        """Ask no more."""
        if self._file is not None:
            os.close(self._file)


class MachineLoad:
    """Looks at the machine again and again."""

    name = "machine"

    def observe(self, history: History, stop: threading.Event) -> None:
        """Look until `stop` is set."""
        before = ticks(STAT.read_text())
        with closing(KernelLog()) as kernel:
            while not stop.wait(MACHINE_S):
                after = ticks(STAT.read_text())
                look = share(before, after, time.monotonic())
                history.append(replace(look, restored=kernel.says(RESTORED)))
                before = after
