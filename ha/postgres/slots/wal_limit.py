"""Scale max_slot_wal_keep_size with free space, so that a consumer or standby can be down while space lasts.

With backups on, even an idle primary keeps switching WAL segments (archive_timeout), so a fixed size limit would act as
a time limit. Slots may use half of the available space. The rest is for data and for a clone.
"""

from __future__ import annotations

import os
from contextlib import suppress

from ha.base.atomic_file import put
from ha.base.settings import Settings
from ha.postgres.limits.disk_space import MB, disk_space_of
from ha.postgres.server import Server
from ha.postgres.wal.wal_names import SEGMENT_BYTES, segment_named

__all__ = ["SlotWalLimit", "allowed"]

FILE = "slot-room.conf"
"""The file that sets max_slot_wal_keep_size. kube-flask.conf includes it."""
GB = 1 << 30
MIN_LIMIT = GB
"""The minimum limit. With less, a standby whose pod is replaced under heavy load would need a new clone."""


def allowed(available: int, now: int) -> int:
    """Return how many bytes of WAL the slots may retain.

    available: the free bytes plus the size of pg_wal. now: the current limit. Each change needs a reload, so the limit
    is a power of two and is kept while it is roughly right.
    """
    half = available // 2
    if now <= half < 3 * now or now == MIN_LIMIT > half:
        return now
    return max(1 << max(half.bit_length() - 1, 0), MIN_LIMIT)


class SlotWalLimit:
    """Adjusts one instance's max_slot_wal_keep_size to its free space."""

    def __init__(self, settings: Settings, server: Server) -> None:
        self._settings = settings
        self._server = server
        self._allowed = 0

    def begin(self) -> None:
        """Write the limit before PostgreSQL starts, so that no reload is needed to apply it."""
        self._allowed = 0
        with suppress(OSError):
            self._write_limit()

    def run_once(self) -> None:
        """Update the limit. PostgreSQL must be running. Raises OSError."""
        if self._write_limit():
            self._server.reload()

    def _write_limit(self) -> bool:
        """Write the limit if it has changed, and return whether it was written."""
        volume = self._settings.volume
        # pg_wal also has a small history file for every failover that there ever was.
        held = (
            sum(1 for name in os.listdir(volume / "pgdata" / "pg_wal") if segment_named(name)) * SEGMENT_BYTES
        )
        limit = allowed(disk_space_of(volume).free + held, self._allowed)
        if limit == self._allowed:
            return False
        put(self._settings.run / FILE, f"max_slot_wal_keep_size = '{limit // MB}MB'\n")
        self._allowed = limit
        return True
