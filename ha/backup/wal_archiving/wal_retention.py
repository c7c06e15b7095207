"""Retain unarchived WAL with a slot, and with wal_keep_size where the slot cannot, until the volume is nearly full."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

import psycopg2

from ha.backup.wal_archiving.archive_position import (
    KEPT,
    Retention,
    kept,
    must_drop,
    next_retention,
    wal_keep_size,
)
from ha.base.atomic_file import put
from ha.base.settings import Settings
from ha.postgres.config.alter_system import AlterSystem
from ha.postgres.config.wal_keep_size import for_backlog
from ha.postgres.limits.disk_space import disk_space_of
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.server import Server
from ha.postgres.slots.archive_slot import ArchiveSlot
from ha.postgres.wal.wal_end import segments
from ha.postgres.wal.wal_names import SEGMENT_BYTES, segment_of
from ha.quorum.vote_record import Busy, Voter

__all__ = ["BacklogKeeper", "WalRetention"]

FILE = "wal-kept.conf"
"""The file in the run folder that sets wal_keep_size. kube-flask.conf includes it."""
FREEING_S = 300.0
"""How long the checkpoint that removes archived WAL may take. Its query is cancelled much sooner, and it goes on."""


class WalRetention:
    """Configures how many segments PostgreSQL keeps. `declared` returns the current `postgres.parameters`."""

    def __init__(
        self, run: Path, altered: AlterSystem, declared: Callable[[], Mapping[str, str]] = dict
    ) -> None:
        self._path, self._altered, self._declared = run / FILE, altered, declared
        self._written: str | None = None

    def keep(self, count: int) -> bool:
        """Configure at least `count` segments, and return whether PostgreSQL must reload. Raises OSError.

        A value of ALTER SYSTEM still wins until `override_alter_system` has run.
        """
        backlog = count * SEGMENT_BYTES
        self._altered.wal_backlog_bytes = backlog
        text = "".join(
            f"{name} = '{value}'\n" for name, value in for_backlog(backlog, self._declared()).items()
        )
        if text == self._written:
            return False
        put(self._path, text)
        self._written = text
        return True

    def is_kept_anyway(self, count: int) -> bool:
        """Return whether the user's wal_keep_size, or the default, keeps `count` segments."""
        return not for_backlog(count * SEGMENT_BYTES, {**self._altered.values, **self._declared()})

    @property
    def lacks_override(self) -> bool:
        """Whether wal_keep_size is set with ALTER SYSTEM, and its override in postgresql.auto.conf may be outdated."""
        return "wal_keep_size" in self._altered.values and not self._altered.has_overrides

    def override_alter_system(self) -> bool:
        """Update the override of ALTER SYSTEM now, and return whether PostgreSQL must reload. Needs the vote lock."""
        return self._altered.apply_overrides()


class BacklogKeeper:
    """Makes one instance keep its unarchived WAL while space lasts.

    first_needed: returns the first segment that the archive needs, or None while the archive's end is unknown.
    lose: is called before unarchived WAL is given up.
    """

    def __init__(
        self,
        settings: Settings,
        voter: Voter,
        server: Server,
        status: Callable[[], NodeStatus],
        retention: WalRetention,
        *,
        first_needed: Callable[[], int | None],
        lose: Callable[[], None],
    ) -> None:
        self._settings, self._voter, self._server, self._status = settings, voter, server, status
        self._retention, self._first_needed, self._lose = retention, first_needed, lose
        self._wal = settings.volume / "pgdata" / "pg_wal"
        self._seen, self._kept = 0, KEPT
        self._oldest = 0
        """The oldest segment in pg_wal when the agent started. It may be unarchived."""
        self._slot = ArchiveSlot(settings, server)
        self._keeping = threading.Lock()
        self._freeing_until = 0.0

    def prepare(self) -> None:
        """Before PostgreSQL starts, have it keep all of its WAL until the agent knows how much of that is archived."""
        if not self._settings.backup.on:
            self._retention.keep(0)
            return
        numbers = segments(file.name for file in self._wal.glob("*"))
        self._oldest = min(numbers, default=0)
        waiting = max(numbers, default=0) - self._oldest
        space = disk_space_of(self._settings.volume) if numbers else None
        self._kept = kept(KEPT, waiting)
        # On a nearly full volume, PostgreSQL may need the space of its old WAL in order to start.
        if must_drop(space, self._kept):
            self._oldest, self._kept = 0, KEPT
        self._retention.keep(wal_keep_size(self._kept, 0, space, is_in_slot=False))

    def forget(self) -> None:
        """Forget the backlog of data that is gone. The replay of the next data would otherwise keep as much WAL."""
        self._oldest, self._seen = 0, 0
        with self._keeping:
            self._set_wal_keep_size(KEPT)

    @property
    def present(self) -> int:
        """The segment that is being written, or received."""
        status = self._status()
        return segment_of(max(status.lsn, status.received))

    @property
    def backlog(self) -> int:
        """The number of unarchived segments, or of those since the first poll while the archive's end is unknown."""
        return self._waiting(self._seen)

    def _waiting(self, since: int) -> int:
        """Return how many segments are unarchived. since: the first one, while the archive's end is unknown."""
        present = self.present
        return max(present - (self._first_needed() or since or present), 0)

    @property
    def _since(self) -> int:
        """The first segment that may be unarchived, as long as the archive's end is unknown."""
        return self._oldest or self._slot.first or self._seen

    def poll(self, *, pushing: bool = False) -> None:
        """Retain the unarchived WAL while space lasts. Standbys do so too, because any of them may become primary.

        While `pushing`, a segment is being read, and WAL must not be dropped.
        """
        # Each running upload calls this from its own thread, and need not wait for another's query.
        if not self._keeping.acquire(blocking=False):
            return
        try:
            status = self._status()
            if status.role in ("primary", "standby"):
                self._retain(status, pushing=pushing)
            elif self._slot.first and not self._slot.exists:
                # PostgreSQL may remove WAL during its start, before a session can create the slot again.
                self._slot.first = 0
                self._set_wal_keep_size(self._kept)
        finally:
            self._keeping.release()

    def _retain(self, status: NodeStatus, *, pushing: bool) -> None:
        self._seen = self._seen or self.present
        step, count = next_retention(
            self._kept,
            self._waiting(self._since),
            status.disk_space,
            self._retention.is_kept_anyway,
            is_pushing=pushing,
            is_freeing=time.monotonic() < self._freeing_until,
        )
        if step is Retention.GIVE_UP:
            self._give_up()
            return
        # The last archived segment stays too, because a new primary compares it with the archive's.
        self._slot.advance((self._first_needed() or 1) - 1, self.present)
        if step is Retention.LOWER:
            self._freeing_until = time.monotonic() + FREEING_S
            self._lower_to(count)
        else:
            self._set_wal_keep_size(count)

    def _set_wal_keep_size(self, wanted: int) -> None:
        """Have wal_keep_size retain `wanted` segments, unless the slot does. After a failure, the next poll retries."""
        is_in_slot = 0 < self._slot.first <= (self._first_needed() or self._since)
        least = wal_keep_size(wanted, self._slot.limit, self._status().disk_space, is_in_slot=is_in_slot)
        with suppress(OSError):
            if self._retention.keep(least):
                self._server.reload()
            self._kept = wanted
            if self._retention.lacks_override:
                # An upload must not wait for the vote lock.
                self._override_alter_system(within_s=0)

    def _override_alter_system(self, within_s: float = -1) -> None:
        with suppress(Busy, OSError), self._voter.locked(within_s):
            # The lock's last holder may have stopped PostgreSQL to replace its data.
            if self._status().role in ("primary", "standby") and self._retention.override_alter_system():
                self._server.reload()

    def _give_up(self) -> None:
        """Stop keeping unarchived WAL, so that an unreachable backup repository cannot fill the volume."""
        if self._oldest and self._first_needed() is None:
            # Most of the WAL from before the start is usually archived, so first do without that part.
            self._oldest = 0
            return
        self._lose()
        if self._kept > KEPT or self._slot.exists:
            self._slot.drop()
            self._lower_to(KEPT)

    def _lower_to(self, count: int) -> None:
        """Keep only `count` segments, and have a checkpoint remove the older WAL."""
        self._set_wal_keep_size(count)
        self._override_alter_system()
        with suppress(psycopg2.Error):
            self._server.query("CHECKPOINT")
