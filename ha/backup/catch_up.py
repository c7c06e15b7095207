"""Have a living primary archive all it has written, so that a moment of the last minute can be restored, too."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from contextlib import closing
from typing import Any

import psycopg2

from ha.backup.archiving import BEAT
from ha.backup.failure import failed
from ha.base.settings import Settings
from ha.net.http import RequestError, call
from ha.postgres.clone import Progress
from ha.postgres.replication import connect_to
from ha.postgres.wal.wal_names import parse_lsn, segment_named, segment_of

__all__ = ["STALLED_S", "catch_up", "waiting"]

STALLED_S = 75.0
"""How long to wait without a segment being archived: a store that was away is asked again within a minute."""
EXPLAINED_S = 15.0
"""The same where the primary reports an error: only its next attempt is worth waiting for."""
LOOK_EVERY_S, SAY_EVERY_S = 0.5, 10.0
LIMIT_S = 2.0
SWITCH = "SELECT pg_switch_wal()::text"


def waiting(primary: Mapping[str, Any], last: int) -> int | str:
    """Return by the primary's status how many segments up to `last` are not archived yet, or why they will not be."""
    backup = primary.get("backup")
    if backup is None or primary.get("leads") is None:
        return f"{primary['name']} is not primary any more"
    if backup["broken"]:
        return "WAL was lost before it was archived, and the next backup is not made yet"
    archived = segment_named(primary.get("archived") or "")
    return max(last - archived.number, 0) if archived else last


def catch_up(
    settings: Settings,
    primary: str | None,
    stalled_s: float = STALLED_S,
    say: Callable[[str], None] = lambda text: None,
) -> str:
    """Wait, while there is progress, until all WAL up to now is archived. Return why it is not, or an empty text."""
    if primary is None:
        return "no node says that it is primary"
    try:
        with closing(connect_to(settings, settings.member(primary))) as session, session.cursor() as cursor:
            # A replay can stop at a moment only where a later transaction shows that it has come to it.
            cursor.execute(BEAT)
            cursor.execute(SWITCH)
            [(end,)] = cursor.fetchall()
    except psycopg2.Error as error:
        return failed(error)
    return _await(settings, primary, segment_of(parse_lsn(end) - 1), stalled_s, say)


def _await(settings: Settings, primary: str, last: int, stalled_s: float, say: Callable[[str], None]) -> str:
    reported_at, why = time.monotonic(), ""
    progress, left = Progress(reported_at), last
    while True:
        try:
            status = call("GET", settings, settings.member(primary).host, "status", LIMIT_S).json()
            found = waiting(status, last)
            if isinstance(found, str) or not found:
                return str(found or "")
            left, why = found, status["backup"]["error"]
        except (RequestError, ValueError) as error:
            why = f"{primary} does not answer ({type(error).__name__})"
        now = time.monotonic()
        if progress.stalled_s(left, now) > (min(stalled_s, EXPLAINED_S) if why else stalled_s):
            return why or f"{left} segments of WAL wait for the archive"
        if now - reported_at > SAY_EVERY_S:
            reported_at = now
            say(f"{left} segments of WAL are archived first")
        time.sleep(LOOK_EVERY_S)
