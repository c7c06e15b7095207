"""Find the end of the WAL that a standby has flushed and not replayed yet (docs/design/failover.md, rule 4).

That WAL is the backlog.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from pathlib import Path

from ha.base.process import CommandFailed
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.wal.wal_end import end_of_wal, has_record_after, partial_record

__all__ = ["ReplayBacklog"]

log = logging.getLogger("ha.sampler")
LASTING_S = 0.25
"""Unreplayed WAL counts as a backlog only after this long.

A healthy standby replays its last records in less time than pg_waldump would need to read them.
"""


class ReplayBacklog:
    """Tracks whether this standby's replay is behind its pg_wal. Callers hold the vote lock."""

    def __init__(self, pgdata: Path, look: Callable[[], NodeStatus | None]) -> None:
        self._pgdata = pgdata
        self._look = look
        self._since: float | None = None
        self._end: int | None = None

    def forget(self) -> None:
        """Discard the cached backlog. Call this when the upstream changes or PostgreSQL restarts, as WAL may change."""
        self._since = self._end = None

    @property
    def is_lasting(self) -> bool:
        """Whether every status of the last LASTING_S had WAL left to replay."""
        return self._since is not None and time.monotonic() - self._since >= LASTING_S

    def flushed(self, status: NodeStatus | None, *, receiving: bool) -> int | None:
        """Record a new status, and return the end of the last complete record in pg_wal.

        Returns None if there is no lasting backlog, if WAL may still arrive, or if the end cannot be determined.
        """
        if status is None or not self._is_behind(status):
            self._since = None
            return None
        if self._since is None:
            self._since = time.monotonic()
        if receiving or not self.is_lasting:
            return None
        if self._end is None or self._end < status.lsn:
            found = self.read_end(status)
            self._end = found[1] if found else None
        return self._end

    def _is_behind(self, status: NodeStatus) -> bool:
        return (
            status.in_recovery
            and not status.has_replayed_all_wal
            and has_record_after(self._pgdata, status.lsn)
        )

    def read_end(self, status: NodeStatus) -> tuple[int, int] | None:
        """Return the timeline and the end of the last whole record, by pg_waldump. No WAL may arrive meanwhile.

        An end that is too low could lose an acknowledged write, so any doubt returns None.
        """
        try:
            timeline, end = end_of_wal(self._pgdata, status.lsn)
            if end < status.received and not partial_record(self._pgdata, end):
                log.warning("pg_wal is readable only up to %d, and %d was received", end, status.received)
                return None
        except (CommandFailed, OSError) as error:
            log.debug("the end of the WAL was not found: %s", error)
            return None
        # A restartpoint may have removed replayed segments during the search, which would make the end too low. So
        # check that replay has not passed the end that was found.
        after = self._look()
        return (timeline, end) if after is not None and after.in_recovery and after.lsn <= end else None
