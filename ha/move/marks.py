"""Find out whether all of the source's commits up to now have reached the target.

A mark is a position in the source's WAL. It is not a row, because the source's other subscribers would receive that
too: a publication FOR ALL TABLES includes a new table, and its subscribers then stop on the table that they lack.
"""

from __future__ import annotations

import time

from ha.move.scope import Scope, Session

__all__ = ["applied_position", "arrived_position", "arrives", "write_mark"]

NUDGE_S = 0.3
WRITE = "SELECT pg_current_wal_insert_lsn() - '0/0' FROM setval(%s, 1)"
"""setval writes WAL, so its commit flushes the WAL beyond the returned position and wakes the WAL sender."""
POSITIONS = """
SELECT coalesce(remote_lsn - '0/0', 0), coalesce(latest_end_lsn - '0/0', 0) FROM pg_subscription s
LEFT JOIN pg_stat_get_subscription(s.oid) worker ON relid IS NULL
LEFT JOIN pg_show_replication_origin_status() ON external_id = 'pg_' || s.oid
WHERE subslotname = %s
"""
"""The end of the last applied commit, and the position in the last keepalive message. A WAL sender sends a keepalive
when it has nothing else to send, and the apply worker reads it after all earlier commits."""


def write_mark(there: Session, name: str) -> int:
    """Return a position after all commits so far, which the source's WAL sender is going to pass."""
    return int(there.column(WRITE, (f"{name}.mark",))[0])


def arrived_position(here: Session, slot: str) -> int:
    """Return the position before which all of the source's commits are visible here."""
    return int(max(max(row) for row in here.rows(POSITIONS, (slot,)) or [(0,)]))


def applied_position(here: Session, slot: str) -> int:
    """Return the end of the last commit that was applied here."""
    return int(max(here.column(POSITIONS, (slot,)), default=0))


def arrives(
    scope: Scope, there: Session, here: Session, name: str, slot: str, mark: int, within_s: float
) -> bool:
    """Return whether a mark arrives in time.

    A WAL sender omits the keepalive after a transaction that was already acknowledged. If that one was empty, as they
    can be before PostgreSQL 15, no position moves here. A further mark then causes a keepalive.
    """
    deadline = time.monotonic() + within_s
    while not scope.wait(lambda: arrived_position(here, slot) >= mark, NUDGE_S):
        if time.monotonic() > deadline:
            return False
        write_mark(there, name)
    return True
