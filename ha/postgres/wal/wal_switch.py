"""Switch WAL segments when backups are on, so that recent writes are archived within the configured time.

archive_timeout alone would also switch for the agents' own probe records. An idle cluster would then produce 16 MB a
minute, on each instance and in each inactive slot. So the agent switches at the configured interval only while clients
write, and at growing intervals afterwards.

A probe record is a WAL record that the agent writes to check that replication makes progress. The heartbeat is a small
transaction that the agent commits periodically. Neither counts as a client's write.
"""

from __future__ import annotations

import logging
import re
import time
from dataclasses import dataclass

import psycopg2

from ha.base.settings import Settings
from ha.postgres.monitoring.health import Sampler
from ha.postgres.server import Server
from ha.postgres.sessions.sql import QueryFailed, SqlSession
from ha.quorum.vote_record import Voter

__all__ = ["MAX_INTERVAL_S", "WalSwitch", "Writes", "is_only_heartbeat"]

log = logging.getLogger("ha.wal_switch")
QUERY_TIMEOUT_S = 2.0
MAX_INTERVAL_S = 600.0
"""The longest interval. It equals archive_timeout in kube-flask.conf, the fallback if the agent does not switch."""
WRITE_STATE = """
SELECT pg_current_snapshot()::text, (SELECT xmin::text::bigint FROM kube_flask.heartbeat),
       pg_walfile_name(pg_current_wal_lsn())
"""
SWITCH = "SELECT pg_switch_wal()"
NO_TRANSACTIONS = re.compile(r"(\d+):\1:")
"""Matches a snapshot without running transactions: the next transaction id, twice."""


def is_only_heartbeat(before: str, after: str, beat: int) -> bool:
    """Return whether the only transaction between two snapshots, if any, was the heartbeat with the id `beat`."""
    old, new = NO_TRANSACTIONS.fullmatch(before), NO_TRANSACTIONS.fullmatch(after)
    if before == after or old is None or new is None:
        return before == after
    # A row's xmin holds only the lower 32 bits of the transaction id.
    return int(new[1]) == int(old[1]) + 1 and int(old[1]) % (1 << 32) == beat


@dataclass
class Writes:
    """Tracks when a primary last wrote, and when its segment began; times are monotonic seconds."""

    at: float
    begun: float
    snapshot: str = ""
    file: str = ""

    def seen(self, snapshot: str, beat: int, file: str, now: float) -> None:
        """Record the result of one poll. file: the current WAL segment."""
        if not is_only_heartbeat(self.snapshot, snapshot, beat):
            self.at = now
        if file != self.file:
            self.begun = now
        self.snapshot, self.file = snapshot, file

    def is_due(self, at_most_s: float, now: float) -> bool:
        """Return whether to switch to a new segment.

        Without writes, each interval is twice the previous one, so a recovery target shortly after the last write is
        soon covered by the archive.
        """
        return now - self.begun >= max(at_most_s, min(self.begun - self.at, MAX_INTERVAL_S))


class WalSwitch:
    """Switches a primary's WAL segment when that is due; it does nothing on a standby."""

    def __init__(self, settings: Settings, voter: Voter, server: Server, sampler: Sampler) -> None:
        self._settings = settings
        self._voter = voter
        self._server = server
        self._sampler = sampler
        self._talk = SqlSession()
        self._writes: Writes | None = None

    def run_once(self) -> None:
        """Switch the WAL segment if that is due. After an error, the next call retries."""
        try:
            self._switch_if_due()
        except (psycopg2.Error, QueryFailed) as error:
            log.debug("WAL switch check failed, will retry: %s", str(error).strip())

    def _switch_if_due(self) -> None:
        now = time.monotonic()
        if self._voter.primary_in_epoch is None or self._sampler.status.role != "primary":
            self._writes = None
            return
        self._writes = self._writes or Writes(now, now)
        address = self._server.address | {"dbname": "repmgr"}
        snapshot, beat, file = self._talk.ask(WRITE_STATE, within_s=QUERY_TIMEOUT_S, **address)
        self._writes.seen(snapshot, beat, file, now)
        if self._writes.is_due(self._settings.backup.lose_at_most_s, now):
            self._server.query(SWITCH)
