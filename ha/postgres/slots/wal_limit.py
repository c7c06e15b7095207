"""Scale max_slot_wal_keep_size with free space, so that a consumer or standby can be down while space lasts.

With backups on, even an idle primary keeps switching WAL segments (archive_timeout), so a fixed size limit would act as
a time limit. Slots may use half of the available space. The rest is for data and for a clone.

PostgreSQL has one limit for all slots, but the archive's slot may use the volume until that is nearly full. So with
backups, the limit is lifted unless another slot nears it. A checkpoint that misses the change then only keeps more WAL.
"""

from __future__ import annotations

import os
from contextlib import suppress

from ha.base.atomic_file import put
from ha.base.settings import Settings
from ha.postgres.config.wal_keep_size import KEPT
from ha.postgres.data_directory import ARCHIVE_SLOT
from ha.postgres.limits.disk_space import MB, DiskSpace, disk_space_of
from ha.postgres.server import Server
from ha.postgres.wal.wal_names import SEGMENT_BYTES, segment_named

__all__ = ["LIFTED", "SlotWalLimit", "allowed", "is_lifted"]

FILE = "slot-room.conf"
"""The file that sets max_slot_wal_keep_size. kube-flask.conf includes it."""
GB = 1 << 30
MIN_LIMIT = GB
"""The minimum limit. With less, a standby whose pod is replaced under heavy load would need a new clone."""
LIFTED = 1 << 50
"""A limit that no volume reaches. A move refuses a source with -1, which would mean that nothing limits its slots."""
RETAINED = """
SELECT coalesce(max(bytes) FILTER (WHERE NOT is_archive), 0), coalesce(max(bytes) FILTER (WHERE is_archive), 0)
FROM (SELECT slot_name = %s AS is_archive,
             (CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
                   ELSE pg_current_wal_lsn() END - restart_lsn)::bigint AS bytes
      FROM pg_replication_slots WHERE wal_status IS DISTINCT FROM 'lost') AS slots
"""


def allowed(available: int, now: int) -> int:
    """Return how many bytes of WAL the slots may retain.

    available: the free bytes plus the size of pg_wal. now: the current limit. Each change needs a reload, so the limit
    is a power of two and is kept while it is roughly right.
    """
    half = available // 2
    if now <= half < 3 * now or now == MIN_LIMIT > half:
        return now
    return max(1 << max(half.bit_length() - 1, 0), MIN_LIMIT)


def is_lifted(limit: int, space: DiskSpace, others: int, backlog: int) -> bool:
    """Return whether the limit is out of force. others, backlog: the bytes that other slots and the archive's retain.

    During a backlog, another slot keeps its WAL too while space lasts, because most of that is the same WAL.
    """
    if 4 * others <= 3 * limit:
        return True
    return backlog > KEPT * SEGMENT_BYTES and not space.needs_warning


class SlotWalLimit:
    """Adjusts one instance's max_slot_wal_keep_size to its free space."""

    def __init__(self, settings: Settings, server: Server) -> None:
        self._settings = settings
        self._server = server
        self._allowed = self._written = 0

    def begin(self) -> None:
        """Write the limit before PostgreSQL starts, so that no reload is needed to apply it."""
        self._allowed = self._written = 0
        with suppress(OSError):
            self._write_limit(None)

    def run_once(self) -> None:
        """Update the limit. PostgreSQL must be running. Raises OSError and psycopg2.Error."""
        retained = self._server.poll(RETAINED, (ARCHIVE_SLOT,))[0] if self._settings.backup.on else None
        if self._write_limit(retained):
            self._server.reload()

    def _write_limit(self, retained: tuple[int, int] | None) -> bool:
        """Write the limit if it has changed, and return whether it was written. retained: RETAINED's row, if known."""
        volume = self._settings.volume
        # pg_wal also has a small history file for every failover that there ever was.
        held = (
            sum(1 for name in os.listdir(volume / "pgdata" / "pg_wal") if segment_named(name)) * SEGMENT_BYTES
        )
        space = disk_space_of(volume)
        limit = self._allowed = allowed(space.free + held, self._allowed)
        if self._settings.backup.on and is_lifted(limit, space, *(retained or (held, held))):
            limit = LIFTED
        if limit == self._written:
            return False
        put(self._settings.run / FILE, f"max_slot_wal_keep_size = '{limit // MB}MB'\n")
        self._written = limit
        return True
