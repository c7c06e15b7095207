"""Tell PostgreSQL's processes apart by their titles (ps_status.c), and terminate a backend.

Titles need no connection slot and no memory in the server, so they also work while it is overloaded.
"""

from __future__ import annotations

import re
import signal

from ha.base.process import send
from ha.base.terminations import Reason, record
from ha.postgres.limits.cpu_priority import title_of

__all__ = [
    "is_foreign_walsender",
    "is_own_process",
    "is_parallel_worker",
    "is_walsender",
    "sends_base_backup",
    "terminate",
    "waits_for_standby",
]

ADDRESS = r"(\S+\(\d+\)|\[local\])"
BACKGROUND = re.compile(
    r"postgres: (\S+: )?(startup|checkpointer|background writer|walwriter|walreceiver|walsummarizer|archiver|logger"
    r"|autovacuum (launcher|worker)|logical replication|slotsync worker|io worker)\b"
)
WALSENDER = re.compile(rf"postgres: (\S+: )?walsender \S.* {ADDRESS}( |$)")
OWN_WALSENDER = re.compile(rf"postgres: (\S+: )?walsender repmgr(\.twin)? {ADDRESS}( |$)")
"""Matches the walsender of an instance. A logical one would name a database between the user and the address."""
CLIENT = re.compile(rf" {ADDRESS}( |$)")
"""Distinguishes a client's title, which begins with its role's name, from those of BACKGROUND."""
SYNC_WAIT = re.compile(r" waiting for [0-9A-F]+/[0-9A-F]+\s*$")


def is_own_process(title: str) -> bool:
    """Return whether this is one of PostgreSQL's own processes. Parallel workers and extensions' workers are not."""
    return bool(WALSENDER.match(title) or (BACKGROUND.match(title) and not CLIENT.search(title)))


def is_parallel_worker(title: str) -> bool:
    """Return whether a process works for another backend's parallel query."""
    return " parallel worker " in title and not CLIENT.search(title)


def is_walsender(title: str) -> bool:
    """Return whether a process sends WAL to a replica or to a logical consumer."""
    return bool(WALSENDER.match(title))


def is_foreign_walsender(title: str) -> bool:
    """Return whether a process sends WAL to a logical consumer, or to a replica that is none of the instances."""
    return is_walsender(title) and not OWN_WALSENDER.match(title)


def sends_base_backup(title: str) -> bool:
    """Return whether a process copies the data directory to pg_basebackup (basebackup.c)."""
    return is_walsender(title) and ' sending backup "' in title


def waits_for_standby(title: str) -> bool:
    """Return whether a backend has committed locally and waits for a standby's acknowledgement (syncrep.c).

    Such a backend does not exit until then, so terminating it frees no memory and no files.
    """
    return SYNC_WAIT.search(title) is not None


def terminate(pid: int, reason: Reason, why: str) -> bool:
    """Terminate a backend as pg_terminate_backend() does, and return whether it was signalled."""
    title = title_of(pid)
    if not title:
        return False
    send(pid, signal.SIGTERM)
    record(reason, f"pid {pid} {title.strip()!r}", why)
    return True
