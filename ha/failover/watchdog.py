"""A watchdog process that stops a primary whose agent hangs.

A hung agent cannot fence its primary. That primary gets no commit acknowledged once the others have elected a
successor, but it still serves stale reads and attracts clients that look for a writable server. Without the watchdog,
only the kubelet's liveness probe would stop it, after about 30 s.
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

from ha.base.logs import log_to
from ha.base.process import IMMEDIATE_STOP_S, Child, process, send

__all__ = ["BEAT_S", "NO_PID", "MissedBeats", "Watchdog", "main"]

log = logging.getLogger("ha.watchdog")
BEAT_S = 0.25
NO_PID = 0
MESSAGE = struct.Struct("=q")


class MissedBeats:
    """Counts consecutive missed heartbeats, and returns the postmaster to stop, once.

    It counts polls, not time: if the whole machine was paused, the agent had no chance to send a heartbeat.
    """

    def __init__(self, timeout_s: float) -> None:
        self._limit = round(timeout_s / BEAT_S)
        self._missed, self._postmaster = 0, NO_PID

    @property
    def expects_beats(self) -> bool:
        """Whether there is a postmaster to stop."""
        return self._postmaster != NO_PID

    def beat(self, postmaster: int) -> None:
        """Record a heartbeat. postmaster: the pid of the agent's postmaster while that is primary, else NO_PID."""
        self._missed, self._postmaster = 0, postmaster

    def miss(self) -> int:
        """Count a missed heartbeat, and return the pid to stop, or NO_PID."""
        self._missed += 1
        if self._missed < self._limit:
            return NO_PID
        postmaster, self._postmaster = self._postmaster, NO_PID
        return postmaster


class Watchdog(Child):
    """The agent's side: starts the watchdog process, and sends it heartbeats through a pipe."""

    def __init__(self, timeout_s: float, postmaster: Callable[[], int]) -> None:
        super().__init__(lambda: None)
        self._timeout_s = timeout_s
        self._postmaster = postmaster
        self._pipe: int | None = None

    def beat(self) -> float | None:
        """Send a heartbeat, after restarting the watchdog process if it has exited. Raises OSError.

        On a primary, return the pause until the next heartbeat. On a standby the watchdog expects none.
        """
        if self._pipe is None or not self.running:
            self._renew()
        assert self._pipe is not None
        postmaster = self._postmaster()
        os.write(self._pipe, MESSAGE.pack(postmaster))
        return None if postmaster == NO_PID else BEAT_S

    def _renew(self) -> None:
        if (code := self.forget()) is not None:
            log.warning("the watchdog exited with code %s", code)
        if self._pipe is not None:
            os.close(self._pipe)
        pipe, self._pipe = os.pipe()
        # A hung watchdog must not block the agent when the pipe is full.
        os.set_blocking(self._pipe, False)
        command = [sys.executable, "-m", "ha.failover.watchdog", str(pipe), str(self._timeout_s)]
        try:
            self._spawn(command, pass_fds=[pipe])
        finally:
            os.close(pipe)


def end(pid: int) -> None:
    """Shut a postmaster down in immediate mode, with SIGKILL if necessary. Do nothing if it has exited."""
    for sig, within_s in ((signal.SIGQUIT, IMMEDIATE_STOP_S), (signal.SIGKILL, 0.0)):
        if not _is_running(pid):
            return
        log.warning("decision end primary: its agent hangs; %s to postmaster %d", sig.name, pid)
        send(pid, sig)
        until = time.monotonic() + within_s
        while _is_running(pid) and time.monotonic() < until:
            time.sleep(BEAT_S / 10)


def _is_running(pid: int) -> bool:
    found = process(pid)
    return found is not None and found[1] != "Z" and found[3] == "postgres"


def main(pipe: int, timeout_s: float) -> None:
    """Watch the heartbeats until the agent closes its end of the pipe."""
    missed = MissedBeats(timeout_s)
    while True:
        heard, _, _ = select.select([pipe], [], [], BEAT_S if missed.expects_beats else None)
        if not heard:
            if postmaster := missed.miss():
                end(postmaster)
            continue
        data = os.read(pipe, 512 * MESSAGE.size)
        if not data:
            return
        missed.beat(*MESSAGE.unpack(data[-MESSAGE.size :]))


if __name__ == "__main__":
    log_to(sys.stdout)
    main(int(sys.argv[1]), float(sys.argv[2]))
