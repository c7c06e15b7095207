"""What the runner asks of the kernel and of Python, so that its own waiting is not measured as the database's.

On one machine with its cluster, a client that waits for a core while the servers work measures its own absence. The
clients need a few per cent of a core, so the servers lose nothing when these go first. A real-time class does it (a
sleeper wakes up to 5 ms late at a load of 50 on 2 cores); niceness hardly counts between process groups
(sched_autogroup: 55 ms with nice -10).
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TypeVar

SWITCH_S = 0.0005
T = TypeVar("T")


def prefer_this_process() -> None:
    """Let no thread keep Python's lock for long while another one has something to do; Python's own is 5 ms.

    What the kernel can do is asked for by the generator, as long as it runs: who judges should not go first.
    """
    sys.setswitchinterval(SWITCH_S)


def prefer_thread(native_id: int = 0, inherited: bool = False) -> bool:
    """Run a thread, by default this one, as soon as it has something to do; False where the kernel refuses (no root).

    Threads and processes that it starts do not inherit this, for one of them may be the system under test, unless
    it is `inherited`: starting a thread waits until that runs, on a busy machine for seconds.
    """
    with suppress(OSError, AttributeError):
        lowest = os.sched_param(os.sched_get_priority_min(os.SCHED_RR))
        os.sched_setscheduler(native_id, os.SCHED_RR | (0 if inherited else os.SCHED_RESET_ON_FORK), lowest)
        return True
    return False


def likewise() -> Callable[[], object] | None:
    """Return what a thread calls first to be preferred when the one that asks here is; None when it is not."""
    with suppress(OSError, AttributeError):
        if os.sched_getscheduler(0) & ~os.SCHED_RESET_ON_FORK == os.SCHED_RR:
            return prefer_thread
    return None


def at_once(calls: Sequence[Callable[[], T]]) -> list[T]:
    """Call all at the same time, preferred as the caller is; return their answers, or raise the first one's error."""
    with ThreadPoolExecutor(max(1, len(calls)), "at once", likewise()) as threads:
        return [future.result() for future in [threads.submit(call) for call in calls]]


def prefer_threads() -> None:
    """Prefer all threads of this process that there are by now.

    One alone is not enough: another that is put off while it holds Python's lock puts off all. New threads need
    it again.
    """
    for thread in threading.enumerate():
        if thread.native_id is not None:
            prefer_thread(thread.native_id)


def release_threads() -> None:
    """Let all threads of this process wait for their turn as others do."""
    for thread in threading.enumerate():
        if thread.native_id is not None:
            with suppress(OSError, AttributeError):
                os.sched_setscheduler(thread.native_id, os.SCHED_OTHER, os.sched_param(0))
