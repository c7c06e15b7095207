"""End the sessions of clients whose machine vanished during an answer: their locks would stay for 15 minutes.

A kernel asks after a client that is silent (keepalive), but not while it has something to send to it: that it repeats,
ever more rarely. TCP_USER_TIMEOUT would end it sooner, and with it everybody who reads a long answer slowly.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

from ha.base.process import processes, socket_owners

__all__ = ["Vanished", "unheard"]

log = logging.getLogger("ha.clients")
PROC = Path("/proc")
REPEATED = 9
"""The retransmissions after which a client has vanished. They come after 0.2, 0.6, 1.4 s and so on: some 100 s without
any sign, if a round trip takes less than that."""
RETRANSMITS = "01"
"""The code of the retransmission timer (proc(5)). A client that is there and reads slowly has another one."""


def unheard(table: str, ports: Collection[int]) -> Iterator[int]:
    """Yield the inodes of connections to these ports whose peer acknowledges nothing. table: /proc/net/tcp."""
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


class Vanished:
    """Ends the sessions of vanished clients. end: called with the pid that serves one."""

    def __init__(self, ports: Collection[int], end: Callable[[int], None], proc: Path = PROC) -> None:
        self._ports, self._end, self._proc = ports, end, proc
        self._retransmitted: str | None = None

    def look(self) -> None:
        """End the sessions whose clients have vanished by now. Raises OSError."""
        # Reading the table of connections walks the kernel's whole hash table, which takes milliseconds.
        before, self._retransmitted = self._retransmitted, _retransmitted(self._proc)
        if before is not None and before == self._retransmitted:
            return
        tables = [self._proc / "net" / name for name in ("tcp", "tcp6")]
        gone = {inode for one in tables if one.exists() for inode in unheard(one.read_text(), self._ports)}
        if not gone:
            return
        owners = socket_owners([pid for pid, *_ in processes(self._proc)], self._proc)
        for pid in sorted({owners[inode] for inode in gone if inode in owners}):
            log.warning("the client of process %d has vanished: its session ends", pid)
            self._end(pid)
