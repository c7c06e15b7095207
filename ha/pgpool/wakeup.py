"""Let the agent's loop sleep until another thread, a socket or the exit of a process wakes it."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress

from ha.base.process import await_exit

__all__ = ["Wakeup"]


class Wakeup:
    """Like threading.Event, but `wait` also watches file descriptors and processes."""

    def __init__(self) -> None:
        self._event = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)

    def set(self) -> None:
        """Wake the waiting thread, or end its next wait at once."""
        os.eventfd_write(self._event, 1)

    def clear(self) -> None:
        """Discard earlier calls of `set`."""
        with suppress(BlockingIOError):
            os.eventfd_read(self._event)

    def wait(self, timeout_s: float, readable: Iterable[int] = (), pids: Iterable[int] = ()) -> bool:
        """Return True once it is set, a descriptor is readable or a process has exited; False at the timeout."""
        return await_exit(pids, timeout_s, (self._event, *readable))
