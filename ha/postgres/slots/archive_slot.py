"""Retain unarchived WAL with a physical replication slot, which has no consumer and which the agent advances.

A checkpoint reads the slots from shared memory. It may miss a change of wal_keep_size, because one that is late,
immediate or syncing its files does not reload the configuration (CheckpointWriteDelay in checkpointer.c).
"""

from __future__ import annotations

import logging
import os
import shutil
import sys
import time
from contextlib import suppress
from pathlib import Path

import psycopg2

from ha.base.logs import FailureLog
from ha.base.settings import Settings
from ha.postgres.data_directory import ARCHIVE_SLOT
from ha.postgres.limits.disk_space import disk_space_of
from ha.postgres.server import Server
from ha.postgres.wal.wal_names import SEGMENT_BYTES, segment_of

__all__ = ["ArchiveSlot", "remove_unwanted_slot"]

log = logging.getLogger("ha.archive")
REFRESH_S = 5.0
"""How often the slot is checked while nothing changes."""
DROP = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = %(slot)s"
ADVANCE = f"""
{DROP} AND (wal_status = 'lost' OR restart_lsn IS NULL);
SELECT pg_create_physical_replication_slot(%(slot)s, true)
WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = %(slot)s);
SELECT pg_replication_slot_advance(slot_name, greatest(restart_lsn, '0/0'::pg_lsn + %(lsn)s))
FROM pg_replication_slots
WHERE slot_name = %(slot)s
AND restart_lsn <= CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END;
SELECT (restart_lsn - '0/0')::bigint, pg_size_bytes(current_setting('max_slot_wal_keep_size'))
FROM pg_replication_slots WHERE slot_name = %(slot)s AND restart_lsn IS NOT NULL
"""
"""Creates the slot if it is missing or invalidated, and advances it. A new slot begins at the last checkpoint.

It also advances the slot to its own position, which counts as use for idle_replication_slot_timeout.
"""


def _folder(settings: Settings) -> Path:
    return settings.volume / "pgdata" / "pg_replslot" / ARCHIVE_SLOT


def remove_unwanted_slot(settings: Settings) -> None:
    """Before PostgreSQL starts, remove the slot if backups are off, or if the start may need the space of its WAL."""
    with suppress(OSError):
        is_on = settings.backup.on and not settings.failpoints.on("archive-slot-off")
        if not is_on or disk_space_of(settings.volume).is_short:
            shutil.rmtree(_folder(settings))


class ArchiveSlot:
    """One instance's slot for the archive. Its methods are not thread-safe."""

    def __init__(self, settings: Settings, server: Server) -> None:
        self._settings, self._server = settings, server
        self.first = 0
        """The oldest segment that the slot retains, or 0 if there is no slot."""
        self.limit = 0
        """max_slot_wal_keep_size in segments, or 0 while it is unknown."""
        self._checked: tuple[object, ...] = ()
        self._refresh_at = 0.0
        self._failure_log = FailureLog(log)

    def advance(self, segment: int, present: int) -> None:
        """Release the WAL before `segment`, and create the slot if there is none. present: the newest segment."""
        state = segment, present, self._server.pids
        if state == self._checked and time.monotonic() < self._refresh_at:
            return
        self._checked, self._refresh_at = state, time.monotonic() + REFRESH_S
        if self._settings.failpoints.on("archive-slot-off"):
            self.first, self.limit = segment, sys.maxsize
            return
        for lsn, limit in self._run(ADVANCE, segment * SEGMENT_BYTES):
            self.first, self.limit = segment_of(lsn), limit // SEGMENT_BYTES if limit >= 0 else sys.maxsize

    def drop(self) -> None:
        """Drop the slot. Unlike an advance, this takes effect also on a volume that has no space to save the slot."""
        self._run(DROP)
        self.first, self._checked = 0, ()

    @property
    def exists(self) -> bool:
        """Whether the data directory has the slot. It has none after pg_rewind or a clone."""
        return os.path.exists(_folder(self._settings))

    def _run(self, sql: str, lsn: int = 0) -> list[tuple[int, int]]:
        def work(session: psycopg2.extensions.connection) -> list[tuple[int, int]]:
            with session.cursor() as cursor:
                cursor.execute(sql, {"slot": ARCHIVE_SLOT, "lsn": lsn})
                return cursor.fetchall()

        try:
            rows = self._server.with_session(work)
        except psycopg2.Error as error:
            self.first = self.first if self.exists else 0
            # An error without an SQLSTATE is one of the connection, as at each shutdown.
            if error.pgcode:
                self._failure_log.report(f"cannot update the replication slot {ARCHIVE_SLOT}", error)
            return []
        self._failure_log.reset()
        return rows
