"""Raise wal_keep_size for unarchived WAL that the slot cannot retain, above `postgres.parameters` and ALTER SYSTEM."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path

from ha.base.atomic_file import put
from ha.postgres.config.alter_system import AlterSystem
from ha.postgres.config.wal_keep_size import for_backlog
from ha.postgres.wal.wal_names import SEGMENT_BYTES

__all__ = ["WalRetention"]

FILE = "wal-kept.conf"
"""The file in the run folder that sets wal_keep_size. kube-flask.conf includes it."""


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
