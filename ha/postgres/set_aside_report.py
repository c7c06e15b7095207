"""Report the data that is set aside on a volume, so that it does not fill the volume unnoticed."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

from ha.postgres.data_removal import set_aside_data
from ha.postgres.limits.disk_space import MB
from ha.postgres.running_server import postmaster_in
from ha.postgres.tablespaces import bytes_in

__all__ = ["SetAsideReport"]


class SetAsideReport:
    """Keeps warnings for `ha status`, so that a status request never reads the volume."""

    def __init__(self, name: str, root: Path) -> None:
        self._name, self._root = name, root
        self._sizes: dict[tuple[Path, float], int] = {}
        self.warnings: tuple[str, ...] = ()

    def refresh(self) -> None:
        """Update the warnings. Raises OSError."""
        self.warnings = self._warnings(self.directories())

    def directories(self) -> list[dict[str, Any]]:
        """Return the directories as JSON, each with the pid of a server that runs in it. Raises OSError."""
        # The rename that sets a directory aside updates its ctime.
        found = [(data, data.stat().st_ctime) for data in set_aside_data(self._root)]
        known = self._sizes
        self._sizes = sizes = {one: known[one] if one in known else bytes_in(one[0]) for one in found}
        return [
            {"name": data.name, "bytes": size, "age_s": time.time() - since, "pid": postmaster_in(data)}
            for (data, since), size in sizes.items()
        ]

    def _warnings(self, listed: list[dict[str, Any]]) -> tuple[str, ...]:
        if not listed:
            return ()
        sizes = ", ".join(f"{one['name']} ({one['bytes'] // MB} MB)" for one in listed)
        servers = [
            f"a PostgreSQL server (pid {one['pid']}) runs in {one['name']}" for one in listed if one["pid"]
        ]
        advice = (
            ", ".join(servers) or "when the cluster is healthy, `kube-flask restore --done` deletes that data"
        )
        return (
            f"{self._name} has set aside {sizes}, which may have writes that the database lacks: {advice}",
        )
