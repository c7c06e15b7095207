"""Switch to a new WAL segment where backups are on, so that the present one can be archived.

PostgreSQL does that by itself (archive_timeout), and the records by which agents know their standbys are reason enough
for it. Where nobody else writes it would fill 16 MB a minute, on each member and for each consumer that is away. This
agent asks for it as often only while others write, and then ever more rarely.
"""

from __future__ import annotations

import logging
import re
import time
from dataclasses import dataclass

import psycopg2

from ha.base.settings import Settings
from ha.postgres.health import Sampler
from ha.postgres.server import Server
from ha.postgres.sql import Silence, Talk
from ha.quorum.vote_record import Voter

__all__ = ["RAREST_S", "WalSwitch", "Writes", "is_own"]

log = logging.getLogger("ha.wal_switch")
LOOK_S = 2.0
RAREST_S = 600.0
"""The longest interval. It equals archive_timeout in kube-flask.conf, which steps in when the agent does not."""
LOOK = """
SELECT pg_current_snapshot()::text, (SELECT xmin::text::bigint FROM kube_flask.heartbeat),
       pg_walfile_name(pg_current_wal_lsn())
"""
SWITCH = "SELECT pg_switch_wal()"
NOBODY_WRITES = re.compile(r"(\d+):\1:")
"""Matches a snapshot without running transactions: the next transaction id, twice."""


def is_own(before: str, after: str, beat: int) -> bool:
    """Return whether the only transaction between two snapshots, if any, was the heartbeat with the id `beat`."""
    old, new = NOBODY_WRITES.fullmatch(before), NOBODY_WRITES.fullmatch(after)
    if before == after or old is None or new is None:
        return before == after
    # In a row PostgreSQL keeps the lower half of it.
    return int(new[1]) == int(old[1]) + 1 and int(old[1]) % (1 << 32) == beat


@dataclass
class Writes:
    """Tracks when a primary last wrote, and when its segment began; times are monotonic seconds."""

    at: float
    begun: float
    snapshot: str = ""
    file: str = ""

    def seen(self, snapshot: str, beat: int, file: str, now: float) -> None:
        """Take in one poll. file: the segment that is being written."""
        if not is_own(self.snapshot, snapshot, beat):
            self.at = now
        if file != self.file:
            self.begun = now
        self.snapshot, self.file = snapshot, file

    def is_due(self, at_most_s: float, now: float) -> bool:
        """Return whether to begin a new segment.

        Each one that nobody writes to is twice as long, so that a moment after a write can soon be restored.
        """
        return now - self.begun >= max(at_most_s, min(self.begun - self.at, RAREST_S))


class WalSwitch:
    """Switches a primary's WAL segment when that is due; it does nothing on a standby."""

    def __init__(self, settings: Settings, voter: Voter, server: Server, sampler: Sampler) -> None:
        self._settings = settings
        self._voter = voter
        self._server = server
        self._sampler = sampler
        self._talk = Talk()
        self._writes: Writes | None = None

    def visit(self) -> None:
        """Do what is due; what fails is done the next time."""
        try:
            self._visit()
        except (psycopg2.Error, Silence) as error:
            log.debug("looked after again in a moment: %s", str(error).strip())

    def _visit(self) -> None:
        now = time.monotonic()
        if self._voter.leads is None or self._sampler.status.role != "primary":
            self._writes = None
            return
        self._writes = self._writes or Writes(now, now)
        address = self._server.address | {"dbname": "repmgr"}
        snapshot, beat, file = self._talk.ask(LOOK, within_s=LOOK_S, **address)
        self._writes.seen(snapshot, beat, file, now)
        if self._writes.is_due(self._settings.backup.lose_at_most_s, now):
            self._server.query(SWITCH)
