"""Keep the agent ahead of PostgreSQL, and PostgreSQL's own processes ahead of clients' backends, on the CPU.

Agent, PostgreSQL and clients' backends share one container, and with it one share of the machine. An agent of the same
priority as 64 busy backends may answer after seconds, which is what a dead one looks like. A process may lower its
priority without any privilege and never raise it again: so PostgreSQL is started below the agent, which then puts the
backends that clients keep busy below the rest, so that walsenders and the agent's own queries get their turn.

An idle backend keeps its priority: a fast stop waits for the end of each, which at the lowest one takes seconds.
"""

from __future__ import annotations

import os
import select
import threading
from pathlib import Path

from ha.base.process import all_pids, process
from ha.base.twin_logins import twin
from ha.postgres.platform_sessions import AGENT

__all__ = ["BELOW_AGENT", "TITLE", "is_for_clients", "is_idle", "put_clients_last", "title_of"]

BELOW_AGENT = 5
"""How much nicer PostgreSQL is than the agent. Each step shifts a tenth of the time that two busy processes share: a
process of 5 gets a third of what one of 0 gets."""
BELOW_SERVER = 10
"""How much nicer clients' backends are than the server's own processes: they get one tenth of the time."""
PRIORITY_EVERY_S = 1.0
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
}
"""The first words in the titles of the server's own processes that others wait for (ps_status.c)."""
AGENT_ROLES = {"postgres", "repmgr", "monitor", twin("repmgr"), twin("monitor"), AGENT}
"""The roles of sessions that check the server's health. `postgres` comes in over the socket only: it is this agent, or
an operator."""


def is_for_clients(title: str, cluster: str) -> bool | None:
    """Return whether a server process works for clients, by its title; None while it has none of its own yet."""
    if not title.startswith(TITLE):
        return None
    kind = title.removeprefix(TITLE).removeprefix(f"{cluster}: ")
    return kind.split(" ", 1)[0] not in SERVER_PROCESSES | AGENT_ROLES


def title_of(pid: int) -> str:
    """Return a process's title, or an empty text when it has ended."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0", 1)[0].decode(errors="replace")
    except (FileNotFoundError, ProcessLookupError):
        return ""


def put_clients_last(postmaster: int, cluster: str) -> None:
    """Lower the priority of clients' backends, in a thread that ends with their postmaster."""
    try:
        # Never by waitpid(2): how it ended is for the agent's loop to learn.
        life = os.pidfd_open(postmaster)
    except ProcessLookupError:
        return
    threading.Thread(
        target=_keep_priorities, args=(postmaster, life, cluster), name="priority", daemon=True
    ).start()


def _keep_priorities(postmaster: int, life: int, cluster: str) -> None:
    rank = os.getpriority(os.PRIO_PROCESS, 0) + BELOW_AGENT + BELOW_SERVER
    known: set[int] = set()
    end = select.poll()
    end.register(life, select.POLLIN)
    while not end.poll(PRIORITY_EVERY_S * 1000):
        present = set(all_pids())
        known &= present
        for pid, state, parent, _ in filter(None, map(process, present - known)):
            if parent != postmaster or _prioritised(pid, state, cluster, rank):
                known.add(pid)
    os.close(life)


def is_idle(title: str, state: str) -> bool:
    """Return whether a backend sleeps between two transactions; one that waits for a core has the state R."""
    return state == "S" and title.rstrip().endswith(" idle")


def _prioritised(pid: int, state: str, cluster: str, rank: int) -> bool:
    """Lower a process's priority if it works for clients; return False if it is to be looked at again."""
    title = title_of(pid)
    yields = is_for_clients(title, cluster)
    if yields and is_idle(title, state):
        return False
    try:
        if yields:
            os.setpriority(os.PRIO_PROCESS, pid, rank)
    except ProcessLookupError:
        return True
    return yields is not None
