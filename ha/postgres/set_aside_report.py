"""Report the data that is set aside on a volume, so that it does not fill the volume unnoticed."""

from __future__ import annotations

from pathlib import Path

from ha.postgres.data_removal import set_aside_data
from ha.postgres.limits.disk_space import MB
from ha.postgres.tablespaces import bytes_in

__all__ = ["SetAsideReport"]


class SetAsideReport:
    """Keeps a warning for `ha status`, so that a status request never reads the volume."""

    def __init__(self, name: str, root: Path) -> None:
        self._name, self._root = name, root
        self._measured: list[tuple[Path, int]] = []
        self.warnings: tuple[str, ...] = ()

    def refresh(self) -> None:
        """List the data, and measure it if the list has changed. Raises OSError."""
        found = [(data, data.stat().st_ctime_ns) for data in set_aside_data(self._root)]
        if found == self._measured:
            return
        sizes = ", ".join(f"{data.name} ({bytes_in(data) // MB} MB)" for data, _ in found)
        warning = (
            f"{self._name} has set aside {sizes}, which may have writes that the database lacks: "
            "`ha restore --done` deletes that data"
        )
        self._measured, self.warnings = found, (warning,) if found else ()
