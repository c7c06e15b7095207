"""Make the primary archive all its WAL now, so that a recovery target within the last minute can be reached."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from contextlib import closing
from typing import Any

import psycopg2

from ha.backup.failure import failed
from ha.backup.wal_archiving.archiving import BEAT
from ha.base.settings import Settings
from ha.net.http import RequestError, call
from ha.postgres.cloning.clone import StallTimer
from ha.postgres.replication import connect_to
from ha.postgres.wal.wal_names import parse_lsn, segment_named, segment_of

__all__ = ["STALLED_S", "catch_up", "unarchived_segments"]

STALLED_S = 75.0
"""How long to wait without a newly archived segment. The archiver retries a failed repository within a minute."""
STALLED_WITH_ERROR_S = 15.0
"""The shorter limit that applies while the primary reports an archiving error. It allows for one more attempt."""
POLL_EVERY_S, REPORT_EVERY_S = 0.5, 10.0
TIMEOUT_S = 2.0
SWITCH = "SELECT pg_switch_wal()::text"


def unarchived_segments(primary: Mapping[str, Any], last: int) -> int | str:
    """Return how many segments up to `last` the primary has yet to archive, or why it will not archive them."""
    backup = primary.get("backup")
    if backup is None or primary.get("leads") is None:
        return f"{primary['name']} is no longer primary"
    if backup["broken"]:
        return "WAL was lost before it was archived, and no backup has been taken since"
    archived = segment_named(primary.get("archived") or "")
    return max(last - archived.number, 0) if archived else last


def catch_up(
    settings: Settings,
    primary: str | None,
    stalled_s: float = STALLED_S,
    say: Callable[[str], None] = lambda text: None,
) -> str:
    """Wait until all current WAL is archived, for as long as there is progress. Return an error message, or ""."""
    if primary is None:
        return "no instance is primary"
    try:
        with closing(connect_to(settings, settings.member(primary))) as session, session.cursor() as cursor:
            # Commit a heartbeat first: recovery stops at a target time only when it sees a later transaction.
            cursor.execute(BEAT)
            cursor.execute(SWITCH)
            [(end,)] = cursor.fetchall()
    except psycopg2.Error as error:
        return failed(error)
    return _await(settings, primary, segment_of(parse_lsn(end) - 1), stalled_s, say)


def _await(settings: Settings, primary: str, last: int, stalled_s: float, say: Callable[[str], None]) -> str:
    reported_at, why = time.monotonic(), ""
    progress, left = StallTimer(reported_at), last
    while True:
        try:
            status = call("GET", settings, settings.member(primary).host, "status", TIMEOUT_S).json()
            found = unarchived_segments(status, last)
            if isinstance(found, str) or not found:
                return str(found or "")
            left, why = found, status["backup"]["error"]
        except (RequestError, ValueError) as error:
            why = f"{primary} does not respond ({type(error).__name__})"
        now = time.monotonic()
        if progress.stalled_s(left, now) > (min(stalled_s, STALLED_WITH_ERROR_S) if why else stalled_s):
            return why or f"{left} WAL segments are still waiting to be archived"
        if now - reported_at > REPORT_EVERY_S:
            reported_at = now
            say(f"waiting for {left} WAL segments to be archived")
        time.sleep(POLL_EVERY_S)
