"""Retain WAL for a standby that is down, without letting its slot block VACUUM.

With hot_standby_feedback, a standby's slot has an xmin that makes the primary keep dead rows. The xmin remains while
the standby is down, possibly for days, and no SQL statement clears it. So the agent recreates the slot without an xmin,
and restores its restart_lsn by sending replication feedback, as the standby would.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Sequence
from contextlib import closing

import psycopg2
from psycopg2.extras import PhysicalReplicationConnection

from ha.base.settings import Settings
from ha.postgres.conninfo import conninfo
from ha.postgres.data_directory import OWN_SLOT
from ha.postgres.server import Server
from ha.postgres.wal.wal_names import parse_lsn

__all__ = ["clear_stale_xmins", "recreate_slot"]

log = logging.getLogger("ha.away")
FEEDBACK_TIMEOUT_S = 5.0
POLL_S = 0.05
ABSENT = """
SELECT slot.slot_name::text, coalesce(slot.restart_lsn, aside.restart_lsn)::text
FROM pg_replication_slots AS slot
LEFT JOIN pg_replication_slots AS aside ON aside.slot_name = slot.slot_name || '_aside'
WHERE NOT pg_is_in_recovery() AND slot.slot_name ~ %s AND slot.slot_name !~ '_aside$'
AND slot.wal_status IS DISTINCT FROM 'lost' AND NOT slot.active AND slot.inactive_since < now() - interval '10 min'
AND (slot.xmin IS NOT NULL OR aside.slot_name IS NOT NULL)
"""
"""Finds the agents' slots that have been inactive for 10 minutes and have an xmin or an unfinished recreation."""
COPY = """
SELECT pg_copy_physical_replication_slot(%s, %s)
WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = %s)
"""
RECREATE = """
SELECT pg_drop_replication_slot(%s); SELECT pg_create_physical_replication_slot(%s);
SELECT pg_current_wal_flush_lsn()::text
"""
RESTART_LSN = "SELECT restart_lsn::text FROM pg_replication_slots WHERE slot_name = %s"
DROP = """
SELECT pg_drop_replication_slot(aside.slot_name) FROM pg_replication_slots AS aside
JOIN pg_replication_slots AS slot ON aside.slot_name = slot.slot_name || '_aside'
WHERE slot.restart_lsn IS NOT NULL AND NOT aside.active AND slot.slot_name ~ %s
"""
"""Drops a slot's temporary copy (`<slot>_aside`) at the next check, once the recreated slot retains WAL again."""
Query = Callable[[str, tuple[object, ...]], Sequence[tuple[str, ...]]]


def clear_stale_xmins(settings: Settings, server: Server) -> None:
    """On a primary, clear the xmin of the slots of long-absent standbys. Raises psycopg2.Error and TimeoutError."""

    def receive() -> PhysicalReplicationConnection:
        dsn = conninfo(settings, settings.self_member)
        return psycopg2.connect(dsn, connection_factory=PhysicalReplicationConnection)

    own = f"^{OWN_SLOT}$"
    for slot, begins in server.poll(f"{DROP};{ABSENT}", (own, own)):
        recreate_slot(slot, begins, server.query, receive)
        log.info("cleared the xmin of slot %s, whose standby is down; it still retains WAL", slot)


def recreate_slot(
    slot: str, begins: str, query: Query, receive: Callable[[], PhysicalReplicationConnection]
) -> None:
    """Recreate a physical slot with `begins` as its restart_lsn. A copy of the slot retains the WAL meanwhile.

    Raises psycopg2.Error and TimeoutError.
    """
    aside = f"{slot}_aside"
    query(COPY, (slot, aside, aside))
    [(now,)] = query(RECREATE, (slot, slot))
    with closing(receive()) as session, session.cursor() as cursor:
        cursor.start_replication(slot_name=slot, start_lsn=parse_lsn(now))
        cursor.send_feedback(flush_lsn=parse_lsn(begins), force=True)  # type: ignore[no-untyped-call]
        deadline = time.monotonic() + FEEDBACK_TIMEOUT_S
        while query(RESTART_LSN, (slot,)) != [(begins,)]:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{slot} does not hold its WAL yet")
            time.sleep(POLL_S)
