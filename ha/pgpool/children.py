"""pgpool's children for clients, as /proc shows them: how many serve, which sleep, which hang on a server that is gone.

A session can hang for good when a standby's backends end with 57P02 (one was killed, or an immediate stop), though it
never reads from that standby: its child waits in read() on the primary's socket, which has nothing to say, while the
client's next question lies unread. A detach of the standby ends only the children that read from it.

A child that connects to a silent server for a new session goes on for as long as the kernel tries (127 s), detached or
not: connect_with_timeout in pool_connection_pool.c begins again after each connect_timeout, also when its client has
left. A pool without a free child serves nobody.

A pool whose children all have a client is as silent to the next one as a pool that hangs. The difference is what the
children wait for: the network, where a client or a server will speak sooner or later, or something within pgpool.
"""

from __future__ import annotations

import contextlib
import logging
import os
import signal
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from ha.base.process import process, send, socket_owners

__all__ = [
    "Child",
    "Socket",
    "StuckSessions",
    "Usage",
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
"""Titles of children that serve no client (ps_status.c). The health check's exist even while it is off."""
TITLE = "pgpool: "
FREE = ("wait for connection request", "wait for accept lock")
"""What a child without a client calls itself (child.c)."""
GREETING = "accept connection"
"""The same of one whose client has not logged in yet."""
MONITOR = ("monitor ", "monitor.twin ")
"""Titles of sessions begin with their user. These have children of their own."""
WITHIN = ("semtimedop", "nanosleep", "futex")
"""Parts of the kernel's names for waiting on a lock, a timer or another process. A client and a server are waited for
in select(2), poll(2) or read(2). The name reads "0" where it may not be known."""

ESTABLISHED, SYN_SENT, CLOSE_WAIT = 0x01, 0x02, 0x08
"""States of include/net/tcp_states.h: open, not answered yet, and closed by the other side."""
STUCK_S = 1.0
"""As pgpool's connect_timeout, which its children ignore. A connect takes a millisecond; so does reading a client's
question unless the answer to the last one is awaited."""

SLEEP = "hrtimer_nanosleep"
"""The kernel's function that sleep(3) waits in (wchan of proc(5)); it reads "0" where that may not be known."""
LOOKS = 10
"""A third of those after which a child takes its client whether the failover is done or not (MAX_FAILOVER_WAIT)."""
LOOK_EVERY_S = 0.05


def client_children(pids: Iterable[int], proc: Path = PROC) -> list[int]:
    """Those of pgpool's children that are there for clients."""
    found = []
    for pid in pids:
        with contextlib.suppress(OSError):
            if not (proc / str(pid) / "cmdline").read_bytes().startswith(OTHERS):
                found.append(pid)
    return found


# --- how full the pool is


@dataclass(frozen=True)
class Child:
    """One child for clients: what it calls itself, its state (proc(5)) and the kernel's function that it waits in."""

    title: str
    state: str = "S"
    waits: str = "0"

    @property
    def is_taken(self) -> bool:
        """Whether it has a client. One that has only just been forked has no title of its own."""
        return self.title.startswith(TITLE) and not self.title.removeprefix(TITLE).startswith(FREE)

    @property
    def serves(self) -> bool:
        """Whether it has an ordinary client that has logged in."""
        return self.is_taken and not self.title.removeprefix(TITLE).startswith((GREETING, *MONITOR))

    @property
    def hangs(self) -> bool:
        """Whether it waits for something that no client and no server can give."""
        return self.state in "TtZ" or any(part in self.waits for part in WITHIN)


@dataclass(frozen=True)
class Usage:
    """Clients and server sessions now. places: for ordinary clients; queued: connected, and no child has taken them."""

    clients: int
    places: int
    queued: int
    server_sessions: int
    refused: int


def is_full(children: Sequence[Child], places: int) -> bool:
    """Whether the next client must wait only because every child has one.

    With a free child, a missing one or one that hangs the silence has another cause.
    """
    return len(children) >= places and all(child.is_taken and not child.hangs for child in children)


def read_children(pids: Iterable[int], proc: Path = PROC) -> list[Child]:
    """Look at those of pgpool's children that are there for clients."""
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
    """One TCP socket of this network namespace.

    unread: bytes that came and nobody has read. unsent: those that the other side has not taken.
    """

    inode: int
    local_port: int
    remote_port: int
    state: int
    unread: int
    unsent: int = 0


def parse_sockets(table: str) -> Iterator[Socket]:
    """The sockets that are open or being opened, in the text of /proc/net/tcp or tcp6 (proc(5))."""
    for row in (line.split() for line in table.splitlines()[1:]):
        # Most sockets of a busy pool are in TIME_WAIT, and parsing those costs more than everything else here.
        if int(row[3], 16) not in (ESTABLISHED, SYN_SENT, CLOSE_WAIT):
            continue
        local, remote = (int(field.rpartition(":")[2], 16) for field in row[1:3])
        unsent, unread = (int(field, 16) for field in row[4].split(":"))
        yield Socket(int(row[9]), local, remote, int(row[3], 16), unread, unsent)


def open_sockets(proc: Path = PROC, tables: Iterable[str] = ("tcp", "tcp6")) -> list[Socket]:
    """All of them. For each table the kernel walks through the sockets of the whole machine, for milliseconds."""
    files = [proc / "net" / name for name in tables]
    return [found for file in files if file.exists() for found in parse_sockets(file.read_text())]


def own_sockets() -> set[int]:
    """Inodes of this process's own sockets."""
    return set(socket_owners([os.getpid()]))


def count(
    children: Iterable[Child],
    sockets: Iterable[Socket],
    own: Iterable[int],
    port: int,
    places: int,
    refused: int,
) -> Usage:
    """The figures. own: inodes of the agent's sockets, which pgpool does not have. port: pgpool's and the servers'."""
    own, open_ = set(own), [s for s in sockets if s.state == ESTABLISHED]
    return Usage(
        clients=sum(child.serves for child in children),
        places=places,
        # The kernel has answered for pgpool; until a child accepts there is no file, and so no inode.
        queued=sum(s.local_port == port and not s.inode for s in open_),
        server_sessions=sum(s.remote_port == port and s.inode not in own for s in open_),
        refused=refused,
    )


# --- sessions that hang on a server that is gone


def find_stuck(sockets: Sequence[Socket], owner: Mapping[int, int], port: int) -> set[tuple[int, int]]:
    """(child, inode of a socket) of each that waits for a server that is gone.

    The socket is the one it connects with, whether its client is still there or not, or that of the client it keeps
    waiting. A child that passes words on to another server, which takes them slowly, reads no further and is not stuck.
    owner: which child holds the socket with this inode. port: pgpool's and the servers'.
    """
    passing = {owner[s.inode] for s in sockets if s.remote_port == port and s.unsent and s.inode in owner}
    lost = [s for s in sockets if is_lost(s, port) and s.inode in owner]
    left = {owner[s.inode] for s in lost if s.state == CLOSE_WAIT}
    clients = [s for s in sockets if s.local_port == port and s.state == ESTABLISHED and s.inode in owner]
    connecting = {(owner[s.inode], s.inode) for s in lost if s.state == SYN_SENT}
    waiting = {(owner[s.inode], s.inode) for s in clients if s.unread and owner[s.inode] in left - passing}
    return connecting | waiting


def is_lost(found: Socket, port: int) -> bool:
    """Whether this is our end of a connection to a server that has closed it, or has not answered yet."""
    return found.remote_port == port and found.state in (SYN_SENT, CLOSE_WAIT)


class StuckSessions:
    """Which child hangs for how long."""

    def __init__(self, port: int, proc: Path = PROC) -> None:
        self._port = port
        self._proc = proc
        self._since: dict[tuple[int, int], float] = {}

    @property
    def has_suspects(self) -> bool:
        """Whether the last check found a child that waits for a lost server."""
        return bool(self._since)

    def look(self, children: Iterable[int], now: float, *, ipv4: bool = False) -> tuple[int, ...]:
        """The children that have been found stuck, on the same socket, for STUCK_S seconds.

        ipv4: the servers are known to have such addresses.
        """
        sockets = open_sockets(self._proc, ["tcp"] if ipv4 else ["tcp", "tcp6"])
        found: set[tuple[int, int]] = set()
        # Nearly always none: the files of all children are read only when a server is gone.
        if any(is_lost(s, self._port) for s in sockets):
            owner = socket_owners(client_children(children, self._proc), self._proc)
            found = find_stuck(open_sockets(self._proc), owner, self._port)
        self._since = {key: self._since.get(key, now) for key in found}
        return tuple(sorted({pid for (pid, _), since in self._since.items() if now - since >= STUCK_S}))


# --- children that go on waiting for a failover that is over


def find_sleeping(children: Iterable[int], proc: Path = PROC) -> list[int]:
    """Those for clients that sleep; in anything else that they wait for a signal could do harm."""
    found = []
    for pid in client_children(children, proc):
        with contextlib.suppress(OSError):
            if (proc / str(pid) / "wchan").read_text() == SLEEP:
                found.append(pid)
    return found


def wake_sleeping(
    children: Callable[[], Iterable[int]],
    tell: Callable[[int, int], None] = send,
    proc: Path = PROC,
) -> None:
    """After a failover: end the sleep of all children that began it before they could see that it is over.

    A child that takes a client during a failover sleeps for whole seconds until it is done
    (wait_for_failover_to_finish in pool_query_context.c, 4.6.1). The new children are forked when it is all but done
    (exec_child_restart), and with clients waiting each of them meets its last milliseconds: the pool would serve
    nobody for a second. A signal with a handler ends the sleep, and SIGUSR2's does nothing (wakeup_handler, child.c).
    """
    roused = set()
    for _ in range(LOOKS):
        for pid in find_sleeping(children(), proc):
            tell(pid, signal.SIGUSR2)
            roused.add(pid)
        time.sleep(LOOK_EVERY_S)
    if roused:
        log.info("roused %d children that slept after a failover", len(roused))
