"""Terminate the sessions of clients whose machine died while they were being sent a result.

Such a session would keep its locks for 15 minutes. TCP keepalive detects a dead client only on an idle connection; with
unacknowledged data, the kernel retransmits instead, at growing intervals. TCP_USER_TIMEOUT would end that sooner, but
it would also disconnect healthy clients that read a long result slowly.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from pathlib import Path

from ha.base.process import processes, socket_owners

__all__ = ["DeadClients", "unacknowledged"]

PROC = Path("/proc")
REPEATED = 9
"""A client is dead after this many retransmissions, which take about 100 s (0.2, 0.6, 1.4 s and so on)."""
RETRANSMITS = "01"
"""The code of the retransmission timer in /proc/net/tcp. A slow reader has the zero window probe timer instead."""


def unacknowledged(table: str, ports: Collection[int]) -> Iterator[int]:
    """Yield the inodes of the connections to `ports` whose peer acknowledges nothing. `table` is /proc/net/tcp."""
    for row in (line.split() for line in table.splitlines()[1:]):
        timer, repeated, inode = row[5][:2], int(row[6], 16), int(row[9])
        if timer == RETRANSMITS and repeated >= REPEATED and int(row[1].rpartition(":")[2], 16) in ports:
            yield inode


def _retransmitted(proc: Path) -> str | None:
    """Return how many TCP segments this pod has retransmitted, or None if the kernel does not say."""
    try:
        names, values = (
            row.split() for row in (proc / "net/snmp").read_text().splitlines() if row.startswith("Tcp:")
        )
        return values[names.index("RetransSegs")]
    except (OSError, ValueError):
        return None


class DeadClients:
    """Finds the processes that serve dead clients, and calls `end` with the pid of each. `end` logs."""

    def __init__(self, ports: Collection[int], end: Callable[[int], None], proc: Path = PROC) -> None:
        self._ports, self._end, self._proc = ports, end, proc
        self._retransmitted: str | None = None

    def check(self) -> None:
        """Terminate the sessions whose clients are dead. Raises OSError."""
        # Skip the table of connections unless something was retransmitted. Reading that table walks the kernel's whole
        # hash table, which takes milliseconds.
        before, self._retransmitted = self._retransmitted, _retransmitted(self._proc)
        if before is not None and before == self._retransmitted:
            return
        tables = [self._proc / "net" / name for name in ("tcp", "tcp6")]
        gone = {
            inode for one in tables if one.exists() for inode in unacknowledged(one.read_text(), self._ports)
        }
        if not gone:
            return
        owners = socket_owners([pid for pid, *_ in processes(self._proc)], self._proc)
        for pid in sorted({owners[inode] for inode in gone if inode in owners}):
            self._end(pid)
