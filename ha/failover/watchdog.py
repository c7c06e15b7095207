"""Stop a primary whose agent hangs, from a process beside the agent.

A paused agent cannot fence. Its PostgreSQL acknowledges nothing once the others have elected a primary, but it goes on
answering readers and clients that look for a server that takes writes, and nothing else could end it before the
kubelet's liveness probe does (some 30 s).
"""

from __future__ import annotations

import logging
import os
import select
import signal
import struct
import sys
import time
from collections.abc import Callable

from ha.base.process import IMMEDIATE_STOP_S, Child, log_to_stdout, process, send

__all__ = ["BEAT_S", "NO_PID", "MissedBeats", "Watchdog", "main"]

log = logging.getLogger("ha.watchdog")
BEAT_S = 0.25
NO_PID = 0
MESSAGE = struct.Struct("=q")


class MissedBeats:
    """Counts the missed beats in a row, and names the postmaster to end, once.

    It counts polls and not time: if the whole machine stood still, the agent had no chance to beat.
    """

    def __init__(self, timeout_s: float) -> None:
        self._most = round(timeout_s / BEAT_S)
        self._missed, self._postmaster = 0, NO_PID

    def beat(self, postmaster: int) -> None:
        """Note a beat. postmaster: the pid of the agent's postmaster while that is primary, else NO_PID."""
        self._missed, self._postmaster = 0, postmaster

    def miss(self) -> int:
        """Count a missed beat, and return the pid to end, or NO_PID."""
        self._missed += 1
        if self._missed < self._most:
            return NO_PID
        postmaster, self._postmaster = self._postmaster, NO_PID
        return postmaster


class Watchdog(Child):
    """Starts the watchdog process from the agent, and sends it beats for as long as the agent is not paused."""

    def __init__(self, timeout_s: float, postmaster: Callable[[], int]) -> None:
        super().__init__(lambda: None)
        self._timeout_s = timeout_s
        self._postmaster = postmaster
        self._pipe: int | None = None

    def beat(self) -> None:
        """Say that this agent lives; a watchdog that has ended is started anew. Raises OSError."""
        if self._pipe is None or not self.running:
            self._renew()
        assert self._pipe is not None
        os.write(self._pipe, MESSAGE.pack(self._postmaster()))

    def _renew(self) -> None:
        if (code := self.forget()) is not None:
            log.warning("the watchdog ended with code %s", code)
        if self._pipe is not None:
            os.close(self._pipe)
        pipe, self._pipe = os.pipe()
        # One that hangs itself must not stop this agent's beats.
        os.set_blocking(self._pipe, False)
        command = [sys.executable, "-m", "ha.failover.watchdog", str(pipe), str(self._timeout_s)]
        try:
            self._spawn(command, pass_fds=[pipe])
        finally:
            os.close(pipe)


def end(pid: int) -> None:
    """Shut a postmaster down immediately, by SIGKILL if need be; do nothing if it has ended."""
    for sig, within_s in ((signal.SIGQUIT, IMMEDIATE_STOP_S), (signal.SIGKILL, 0.0)):
        if not _lives(pid):
            return
        log.warning("decision end primary: its agent hangs; %s to postmaster %d", sig.name, pid)
        send(pid, sig)
        until = time.monotonic() + within_s
        while _lives(pid) and time.monotonic() < until:
            time.sleep(BEAT_S / 10)


def _lives(pid: int) -> bool:
    found = process(pid)
    return found is not None and found[1] != "Z" and found[3] == "postgres"


def main(pipe: int, timeout_s: float) -> None:
    """Watch until the agent's end of the pipe is closed."""
    missed = MissedBeats(timeout_s)
    while True:
        heard, _, _ = select.select([pipe], [], [], BEAT_S)
        if not heard:
            if postmaster := missed.miss():
                end(postmaster)
            continue
        data = os.read(pipe, 512 * MESSAGE.size)
        if not data:
            return
        missed.beat(*MESSAGE.unpack(data[-MESSAGE.size :]))


if __name__ == "__main__":
    log_to_stdout()
    main(int(sys.argv[1]), float(sys.argv[2]))
