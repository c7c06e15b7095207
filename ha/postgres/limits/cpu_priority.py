"""Set CPU priorities: the agent first, then PostgreSQL's own processes, then the clients' backends.

All of them share one container and its CPU share. At the same priority as 64 busy backends, the agent can take seconds
to answer, and the other agents would consider it dead. An unprivileged process can lower a priority but never raise it.
So PostgreSQL starts below the agent, and the agent then lowers busy client backends further, so that walsenders and the
agent's own queries still get CPU time.

An idle backend keeps its priority: a fast shutdown waits for every backend, which takes seconds at low priority.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection
from pathlib import Path

from ha.base.process import all_pids, process
from ha.base.twin_logins import twin
from ha.postgres.sessions.platform_sessions import AGENT

__all__ = [
    "BELOW_AGENT",
    "BELOW_SERVER",
    "TITLE",
    "ClientPriorities",
    "is_for_clients",
    "is_idle",
    "title_of",
]

BELOW_AGENT = 5
"""PostgreSQL's nice value relative to the agent's. At +5 a process gets a third of the CPU time of one at 0."""
BELOW_SERVER = 10
"""The nice value of client backends relative to PostgreSQL's own processes. At +10 they get a tenth of the CPU time."""
TITLE = "postgres: "
SERVER_PROCESSES = {
    "startup",
    "walreceiver",
    "walsender",
    "checkpointer",
    "background",
    "walwriter",
    "archiver",
    "slotsync",
    "io",
}
"""The first word in the titles of the PostgreSQL processes that other processes wait for (ps_status.c)."""
AGENT_ROLES = {"postgres", "repmgr", "monitor", twin("repmgr"), twin("monitor"), AGENT}
AGENT_ROLES |= {"kube_flask.lookup", twin("kube_flask.lookup")}
"""The roles that health checks log in as. Their backends keep the priority of PostgreSQL's own processes.

`postgres` is included because it can log in only over the Unix socket, which only the agent and operators use.
"""


def is_for_clients(title: str, cluster: str) -> bool | None:
    """Return whether a process title belongs to work done for clients; None if the process has no title yet."""
    if not title.startswith(TITLE):
        return None
    kind = title.removeprefix(TITLE).removeprefix(f"{cluster}: ")
    return kind.split(" ", 1)[0] not in SERVER_PROCESSES | AGENT_ROLES


def title_of(pid: int) -> str:
    """Return a process's title, or an empty string if it has exited."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0", 1)[0].decode(errors="replace")
    except (FileNotFoundError, ProcessLookupError):
        return ""


class ClientPriorities:
    """Lowers the priority of client backends. `postmaster` returns its pid, or nothing while it is down."""

    def __init__(self, postmaster: Callable[[], Collection[int]], cluster: str) -> None:
        self._postmaster, self._cluster = postmaster, cluster
        self._known: set[int] = set()

    def run_once(self) -> None:
        """Check the processes that are new or have been idle so far."""
        nice = os.getpriority(os.PRIO_PROCESS, 0) + BELOW_AGENT + BELOW_SERVER
        present, postmaster = set(all_pids()), self._postmaster()
        self._known &= present
        for pid, state, parent, _ in filter(None, map(process, present - self._known if postmaster else ())):
            if parent not in postmaster or _prioritised(pid, state, self._cluster, nice):
                self._known.add(pid)


def is_idle(title: str, state: str) -> bool:
    """Return whether a backend is sleeping between transactions. One that waits for a CPU has state R, not S."""
    return state == "S" and title.rstrip().endswith(" idle")


def _prioritised(pid: int, state: str, cluster: str, nice: int) -> bool:
    """Lower a process's priority if it works for clients. Return False if it must be checked again later."""
    title = title_of(pid)
    is_client = is_for_clients(title, cluster)
    if is_client and is_idle(title, state):
        return False
    try:
        if is_client:
            os.setpriority(os.PRIO_PROCESS, pid, nice)
    except ProcessLookupError:
        return True
    return is_client is not None
