"""Make subscriptions commit synchronously, so that a failover loses no row that they have received.

An apply worker overrides the server's synchronous_commit with its subscription's, whose default is `off`. It confirms
to the publisher what is flushed locally (worker.c, get_flush_position), and the publisher never sends that again. With
`on`, the worker sends no confirmation while its commit waits for a standby. Workers apply the change without a restart.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

import psycopg2.errors

__all__ = ["POLL_S", "make_synchronous"]

log = logging.getLogger("ha.subscriptions")
POLL_S = 1.0
"""How long a new subscription may stay asynchronous."""
NO_WAIT = "SET LOCAL lock_timeout = '50ms'"
"""DROP SUBSCRIPTION may lock the whole catalog while it waits for the publisher."""
ASYNCHRONOUS = """
SELECT oid FROM pg_subscription WHERE subsynccommit = 'off' AND current_setting('synchronous_standby_names') <> ''
"""
"""PostgreSQL stores the value as it was spelled. Any other than the default, such as `false`, is the owner's choice."""
BEING_ALTERED = (
    "SELECT objid FROM pg_locks WHERE classid = 'pg_subscription'::regclass AND mode = 'AccessExclusiveLock'"
)
"""An ALTER SUBSCRIPTION that waits for the publisher has read its row, and fails if that changes meanwhile."""
UPDATE = f"""
UPDATE pg_subscription SET subsynccommit = 'on'
WHERE oid IN ({ASYNCHRONOUS} AND oid NOT IN ({BEING_ALTERED}) FOR UPDATE SKIP LOCKED)
RETURNING subname, (SELECT datname FROM pg_database WHERE oid = subdbid)
"""
"""Changes the same column as ALTER SUBSCRIPTION, which would need a superuser's session in each user's database."""
LOCK = "LOCK pg_subscription IN SHARE ROW EXCLUSIVE MODE"
"""Makes a user's ALTER or DROP SUBSCRIPTION wait, which could otherwise fail with "tuple concurrently updated"."""

Poll = Callable[[str], list[tuple[str, ...]]]


def make_synchronous(poll: Poll) -> None:
    """On a primary with standbys, turn synchronous_commit on where it has its default. Raises psycopg2.Error.

    poll: runs statements in one transaction of a superuser, in any database, and returns the rows of the last.
    """
    try:
        changed = _update(poll) if poll(f"{NO_WAIT}; {ASYNCHRONOUS}") else []
    except psycopg2.errors.LockNotAvailable:
        return
    for name, database in changed:
        log.info(
            "decision set synchronous_commit = on for the subscription %r in database %r", name, database
        )


def _update(poll: Poll) -> list[tuple[str, ...]]:
    try:
        return poll(f"{NO_WAIT}; {LOCK}; {UPDATE}")
    except psycopg2.errors.LockNotAvailable:
        # Another CREATE SUBSCRIPTION blocks the lock while it waits for its publisher. Durability comes first.
        return poll(f"{NO_WAIT}; {UPDATE}")
