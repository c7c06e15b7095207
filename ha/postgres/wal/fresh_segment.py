"""Begin a new WAL segment before a switchover, so that the standbys acknowledge the new primary's commits sooner.

A walreceiver always streams from the start of a segment. A standby that follows a new primary therefore receives and
flushes the used part of the current segment twice, once on each timeline. That is up to 32 MB, and all commits wait.
"""

from __future__ import annotations

import time

import psycopg2.extensions

__all__ = ["begin_fresh_segment"]

USED_SHARE = 0.25
"""A segment that is less full than this stays, because a switch sends its unused rest to the standbys."""
FLUSH_S, POLL_S = 2.0, 0.02
SWITCH = """
SELECT pg_switch_wal()
WHERE (pg_walfile_name_offset(pg_current_wal_lsn())).file_offset
      >= %s * pg_size_bytes(current_setting('wal_segment_size'))
"""
BEHIND = "SELECT 1 FROM pg_stat_get_wal_senders() WHERE state = 'streaming' AND sync_priority > 0 AND flush_lsn < %s"


def begin_fresh_segment(primary: psycopg2.extensions.cursor) -> None:
    """Switch WAL segments unless the current one is nearly empty. Raises psycopg2.Error.

    This then waits up to FLUSH_S for the voting standbys, so that the shutdown does not have to send them the rest.
    """
    primary.execute(SWITCH, (USED_SHARE,))
    if not primary.fetchall():
        return
    primary.execute("SELECT pg_current_wal_flush_lsn()")
    end, deadline = primary.fetchone(), time.monotonic() + FLUSH_S
    while time.monotonic() < deadline:
        primary.execute(BEHIND, end)
        if not primary.fetchall():
            return
        time.sleep(POLL_S)
