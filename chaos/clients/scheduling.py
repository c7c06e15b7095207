"""Real-time thread priority for the chaos process, so that its scheduling delays are not measured as database latency.

When the clients share a machine with the cluster, they compete with the servers for CPU. The clients need only a few
percent of a core, so running them first costs the servers nothing. With SCHED_RR, a sleeping thread wakes at most 5 ms
late at a load average of 50 on 2 cores. With nice -10 it wakes 55 ms late, because sched_autogroup gives niceness
little effect between process groups.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

SWITCH_S = 0.0005


def prefer_this_process() -> None:
    """Shorten Python's GIL switch interval (5 ms by default), so that no thread blocks the others for long.

    This does not set real-time priority. The generator sets that only while it runs, so the checkers do not get it.
    """
    sys.setswitchinterval(SWITCH_S)


def prefer_thread(native_id: int = 0, inherited: bool = False) -> bool:
    """Give a thread (by default this one) real-time priority. Return False if the kernel refuses (not root).

    By default, new threads and child processes do not inherit the priority, because a child may be the system under
    test. With `inherited` they do: Thread.start() waits until the new thread runs, which can take seconds on a busy
    machine.
    """
    with suppress(OSError, AttributeError):
        lowest = os.sched_param(os.sched_get_priority_min(os.SCHED_RR))
        os.sched_setscheduler(native_id, os.SCHED_RR | (0 if inherited else os.SCHED_RESET_ON_FORK), lowest)
        return True
    return False


def priority_initializer() -> Callable[[], object] | None:
    """Return a thread initializer that sets real-time priority if the calling thread has it, otherwise None."""
    with suppress(OSError, AttributeError):
        if os.sched_getscheduler(0) & ~os.SCHED_RESET_ON_FORK == os.SCHED_RR:
            return prefer_thread
    return None


def at_once[T](calls: Sequence[Callable[[], T]]) -> list[T]:
    """Run the calls concurrently at the caller's priority. Return their results, or raise the first error in order."""
    with ThreadPoolExecutor(max(1, len(calls)), "at once", priority_initializer()) as threads:
        return [future.result() for future in [threads.submit(call) for call in calls]]


def prefer_threads() -> None:
    """Give all existing threads of this process real-time priority.

    One thread is not enough: any thread that is preempted while it holds the GIL stalls all others. Call this again to
    cover new threads.
    """
    for thread in threading.enumerate():
        if thread.native_id is not None:
            prefer_thread(thread.native_id)


def release_threads() -> None:
    """Return all threads of this process to normal priority."""
    for thread in threading.enumerate():
        if thread.native_id is not None:
            with suppress(OSError, AttributeError):
                os.sched_setscheduler(thread.native_id, os.SCHED_OTHER, os.sched_param(0))
