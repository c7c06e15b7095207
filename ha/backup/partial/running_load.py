"""Terminate the process that loads a copy. It outlives its `kubectl exec`, and may have received the whole dump."""

from __future__ import annotations

import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from ha.base.process import all_pids, await_exit, send

__all__ = ["end_load"]

EXIT_S = 60.0


def end_load(run: str, discard: Callable[[], None]) -> None:
    """End the load with this ID, and call `discard` when it can create nothing more. Raises TimeoutError."""
    for pid in (pid for pid in all_pids() if _is_load(pid, run)):
        send(pid, signal.SIGTERM)
        # The process handles the signal only after its current statement, which dropping the copy ends.
        discard()
        if not await_exit([pid], EXIT_S):
            raise TimeoutError(f"the load (pid {pid}) has not exited")
    discard()


def _is_load(pid: int, run: str) -> bool:
    """Return whether a process's last arguments are the step `load` and a request with this ID."""
    with suppress(OSError, ValueError):
        *_, step, request, _ = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
        return step == b"load" and f'"run": "{run}"'.encode() in request
    return False
