"""Inspect pgpool's child processes through /proc: which serve a client, which sleep, and which hang.

A session can hang forever when a standby's backends terminate with SQLSTATE 57P02 (a crash or an immediate shutdown),
even if it never reads from that standby. Its child blocks in read() on the idle socket to the primary, while the
client's next query stays unread. Detaching the standby terminates only the children that read from it.

A child that connects to a silent instance keeps trying for as long as the kernel does (127 s), even after a detach and
after its client has left: connect_with_timeout in pool_connection_pool.c retries after each connect_timeout. Once no
child is free, pgpool serves no new client.

To a new client, a pgpool whose children are all in use looks the same as one that hangs. They differ in what the
children wait for: the network, or something inside pgpool.
"""

from __future__ import annotations

import contextlib
import logging
import os
import signal
import struct
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path

from ha.base.process import process, send, socket_owners

__all__ = [
    "Child",
    "Socket",
    "StuckSessions",
    "Usage",
    "connected_to",
    "count",
    "is_full",
    "open_sockets",
    "own_sockets",
    "read_children",
    "wake_sleeping",
]

log = logging.getLogger("ha.pool")
PROC = Path("/proc")

OTHERS = (b"pgpool: health check", b"pgpool: PCP", b"pgpool: worker")
"""Process titles of children that serve no client (ps_status.c). Health check processes exist even if it is off."""
TITLE = "pgpool: "
FREE = ("wait for connection request", "wait for accept lock")
"""Process titles of a child without a client (child.c)."""
LOGGING_IN = "accept connection"
"""The process title of a child whose client has not logged in yet."""
MONITOR = ("monitor ", "monitor.twin ")
"""How the process title of a monitoring session starts: with its user. pgpool reserves children for these users."""
INTERNAL_WAITS = ("semtimedop", "nanosleep", "futex")
"""Parts of the kernel's wait channel names (wchan) for a lock, a timer or another process.

A child waits for the network in select(2), poll(2) or read(2) instead. wchan reads "0" if the kernel hides it.
"""

ESTABLISHED, SYN_SENT, CLOSE_WAIT = 0x01, 0x02, 0x08
"""TCP states from include/net/tcp_states.h: open, connecting, and closed by the peer."""
STUCK_S = 1.0
"""A child counts as stuck after this long. The value equals pgpool's connect_timeout, which its children ignore.

A connect normally takes a millisecond. So does reading a client's query, unless the previous one is still running.
"""

SLEEP = "hrtimer_nanosleep"
"""The wait channel of a process in sleep(3) (wchan in proc(5)). It reads "0" if the kernel hides it."""
CHECKS = 10
"""How many times to check for sleeping children after a failover.

This is a third of the 30 tries (MAX_FAILOVER_WAIT) after which a child stops waiting for the failover by itself.
"""
CHECK_EVERY_S = 0.05


def client_children(pids: Iterable[int], proc: Path = PROC) -> list[int]:
    """Return those of pgpool's child processes that serve clients."""
    found = []
    for pid in pids:
        with contextlib.suppress(OSError):
            if not (proc / str(pid) / "cmdline").read_bytes().startswith(OTHERS):
                found.append(pid)
    return found


# --- connection slots in use


@dataclass(frozen=True)
class Child:
    """A child process for clients: its process title, its state and its wait channel (proc(5))."""

    title: str
    state: str = "S"
    waits: str = "0"

    @property
    def is_taken(self) -> bool:
        """Whether it has a client. A child that was just forked still has its parent's title."""
        return self.title.startswith(TITLE) and not self.title.removeprefix(TITLE).startswith(FREE)

    @property
    def serves(self) -> bool:
        """Whether it has an ordinary client that has logged in."""
        return self.is_taken and not self.title.removeprefix(TITLE).startswith((LOGGING_IN, *MONITOR))

    @property
    def hangs(self) -> bool:
        """Whether it is stopped, a zombie, or waiting for something other than the network."""
        return self.state in "TtZ" or any(part in self.waits for part in INTERNAL_WAITS)


@dataclass(frozen=True)
class Usage:
    """Current connection counts. places: the limit of ordinary clients. queued: connections not yet accepted."""

    clients: int
    places: int
    queued: int
    server_sessions: int
    refused: int


def is_full(children: Sequence[Child], places: int) -> bool:
    """Return whether a new client must wait only because every child process is in use.

    If a child is free, missing or hung, then pgpool's silence has another cause.
    """
    return len(children) >= places and all(child.is_taken and not child.hangs for child in children)


def read_children(pids: Iterable[int], proc: Path = PROC) -> list[Child]:
    """Read the title, state and wait channel of each child process that serves clients."""
    children = []
    for pid in client_children(pids, proc):
        stat = process(pid, proc)
        try:
            title = (proc / str(pid) / "cmdline").read_bytes().rstrip(b"\0").decode(errors="replace")
            waits = (proc / str(pid) / "wchan").read_text()
        except OSError:
            continue
        if stat:
            children.append(Child(title, stat[1], waits))
    return children


# --- sockets


@dataclass(frozen=True)
class Socket:
    """A TCP socket of this network namespace.

    unread: bytes in the receive queue. unsent: bytes that the peer has not acknowledged.
    """

    inode: int
    local_port: int
    remote_port: int
    state: int
    unread: int
    unsent: int = 0


def parse_sockets(table: str) -> Iterator[Socket]:
    """Yield the open, half-closed and connecting sockets from the text of /proc/net/tcp or tcp6 (proc(5))."""
    for row in (line.split() for line in table.splitlines()[1:]):
        # Most sockets of a busy pooler are in TIME_WAIT, and parsing those costs more than everything else here.
        if int(row[3], 16) not in (ESTABLISHED, SYN_SENT, CLOSE_WAIT):
            continue
        local, remote = (int(field.rpartition(":")[2], 16) for field in row[1:3])
        unsent, unread = (int(field, 16) for field in row[4].split(":"))
        yield Socket(int(row[9]), local, remote, int(row[3], 16), unread, unsent)


def open_sockets(proc: Path = PROC, tables: Iterable[str] = ("tcp", "tcp6")) -> list[Socket]:
    """Return the pod's TCP sockets. Each table costs milliseconds: the kernel scans the whole node's sockets."""
    files = [proc / "net" / name for name in tables]
    return [found for file in files if file.exists() for found in parse_sockets(file.read_text())]


def connected_to(address: str, port: int, children: Iterable[int], proc: Path = PROC) -> set[int]:
    """Return the client children that have a socket to this address and port, in any state."""
    packed = ip_address(address).packed
    # /proc/net/tcp prints each 32-bit word of an address as a number in the machine's byte order.
    words = "".join(f"{word:08X}" for (word,) in struct.iter_unpack("=I", packed))
    table = (proc / "net" / ("tcp" if len(packed) == 4 else "tcp6")).read_text()
    rows = (line.split() for line in table.splitlines()[1:])
    inodes = {int(row[9]) for row in rows if row[2] == f"{words}:{port:04X}"}
    owner = socket_owners(client_children(children, proc), proc) if inodes else {}
    return {owner[inode] for inode in inodes if inode in owner}


def own_sockets() -> set[int]:
    """Return the inodes of this process's own sockets."""
    return set(socket_owners([os.getpid()]))


def count(
    children: Iterable[Child],
    sockets: Iterable[Socket],
    own: Iterable[int],
    port: int,
    places: int,
    refused: int,
) -> Usage:
    """Count clients and backend connections.

    own: inodes of the agent's sockets, which do not count. port: the port of both pgpool and PostgreSQL.
    """
    own, open_ = set(own), [s for s in sockets if s.state == ESTABLISHED]
    return Usage(
        clients=sum(child.serves for child in children),
        places=places,
        # The kernel has completed the handshake, but the socket has no inode until a child accepts it.
        queued=sum(s.local_port == port and not s.inode for s in open_),
        server_sessions=sum(s.remote_port == port and s.inode not in own for s in open_),
        refused=refused,
    )


# --- sessions that hang on an instance that is gone


def find_stuck(sockets: Sequence[Socket], owner: Mapping[int, int], port: int) -> set[tuple[int, int]]:
    """Return (pid, socket inode) for each child process that waits for an instance that is gone.

    The socket is either the one that the child is connecting, or that of the client whose query it leaves unread. A
    child that is sending to another, slow instance also stops reading, but is not stuck.

    owner: the pid that holds each socket inode. port: the port of both pgpool and PostgreSQL.
    """
    sending = {owner[s.inode] for s in sockets if s.remote_port == port and s.unsent and s.inode in owner}
    lost = [s for s in sockets if is_lost(s, port) and s.inode in owner]
    left = {owner[s.inode] for s in lost if s.state == CLOSE_WAIT}
    clients = [s for s in sockets if s.local_port == port and s.state == ESTABLISHED and s.inode in owner]
    connecting = {(owner[s.inode], s.inode) for s in lost if s.state == SYN_SENT}
    waiting = {(owner[s.inode], s.inode) for s in clients if s.unread and owner[s.inode] in left - sending}
    return connecting | waiting


def is_lost(found: Socket, port: int) -> bool:
    """Return whether this is a connection to an instance that has closed it or has not accepted it yet."""
    return found.remote_port == port and found.state in (SYN_SENT, CLOSE_WAIT)


class StuckSessions:
    """Tracks for how long each child process has been stuck."""

    def __init__(self, port: int, proc: Path = PROC) -> None:
        self._port = port
        self._proc = proc
        self._since: dict[tuple[int, int], float] = {}

    @property
    def has_suspects(self) -> bool:
        """Whether the last check found a child that waits for a failed instance."""
        return bool(self._since)

    def check(self, children: Iterable[int], now: float, *, ipv4: bool = False) -> tuple[int, ...]:
        """Return the pids that have been stuck on the same socket for STUCK_S seconds.

        ipv4: the instances are known to have IPv4 addresses, so the IPv6 table can be skipped.
        """
        sockets = open_sockets(self._proc, ["tcp"] if ipv4 else ["tcp", "tcp6"])
        found: set[tuple[int, int]] = set()
        # Read the children's file descriptors only in the rare case that an instance is gone.
        if any(is_lost(s, self._port) for s in sockets):
            owner = socket_owners(client_children(children, self._proc), self._proc)
            found = find_stuck(open_sockets(self._proc), owner, self._port)
        self._since = {key: self._since.get(key, now) for key in found}
        return tuple(sorted({pid for (pid, _), since in self._since.items() if now - since >= STUCK_S}))


# --- children that keep waiting for a failover that has finished


def find_sleeping(children: Iterable[int], proc: Path = PROC) -> list[int]:
    """Return the client children that are in sleep(3). Only those are safe to wake with a signal."""
    found = []
    for pid in client_children(children, proc):
        with contextlib.suppress(OSError):
            if (proc / str(pid) / "wchan").read_text() == SLEEP:
                found.append(pid)
    return found


def wake_sleeping(
    children: Callable[[], Iterable[int]],
    send_signal: Callable[[int, int], None] = send,
    proc: Path = PROC,
) -> None:
    """After a failover, wake the child processes that went to sleep just before it finished.

    A child that accepts a client during a failover sleeps in steps of one second until it is done
    (wait_for_failover_to_finish in pool_query_context.c). pgpool forks the new children in the failover's last
    milliseconds (exec_child_restart). With clients waiting, all of them would sleep, and pgpool would serve no client
    for a second. Any handled signal ends the sleep, and the handler of SIGUSR2 does nothing else (wakeup_handler in
    child.c).
    """
    woken = set()
    for _ in range(CHECKS):
        for pid in find_sleeping(children(), proc):
            send_signal(pid, signal.SIGUSR2)
            woken.add(pid)
        time.sleep(CHECK_EVERY_S)
    if woken:
        log.info("woke %d child processes that were sleeping after a failover", len(woken))
