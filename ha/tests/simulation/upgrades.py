"""The programs and folders of a major upgrade. The procedure that runs them is the real one."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from ha.tests.simulation.fakes import Inert, Session, program_error, step
from ha.tests.simulation.ledger import Wal
from ha.tests.simulation.network import here
from ha.tests.simulation.postgres import RECORD_BYTES, Version
from ha.tests.simulation.programs import run_for
from ha.tests.simulation.volume import replace_data
from ha.upgrade.catalog_archive import CannotLink
from ha.upgrade.estimates import Counts, Trial


class WorkFolder(Inert):
    """Holds the new version's data until one rename makes it PGDATA."""

    root = pgdata = Path()

    def __init__(self, _: Any, beat: Callable[[], None]) -> None:
        self._disk, self.beat = here().disk, beat

    def swap(self, between: Callable[[], None]) -> None:
        """Replace the data."""
        version = self._disk.upgraded
        self._disk.sync()
        between()
        step("swap")
        replace_data(version.upgrade[1], version)
        self._disk.upgraded = None

    def recover(self) -> None:
        """Make the old data usable again."""
        self._disk.upgraded = None


class PgUpgrade(Inert):
    """Takes as long as a clone, and begins the new WAL above the end of the old."""

    def __init__(
        self, _: Any, work: WorkFolder, old: int, new: int, unwanted: Callable[[], str | None]
    ) -> None:
        self._beat, self._new, self._unwanted = work.beat, new, unwanted

    def check(self) -> Any:
        """Return no warnings."""
        run_for(0.5, self._beat, self._unwanted)
        step("upgrade check", program_error)
        return SimpleNamespace(messages=[], relations={})

    def link(self) -> None:
        """Build the new data."""
        node, wal = here(), here().disk.wal
        upgrade = (wal, Wal(wal.branch, wal.end + RECORD_BYTES))
        node.disk.upgraded = Version(self._new, str(next(node.cluster.pids)), upgrade)
        run_for(node.cluster.copy_s, self._beat, self._unwanted)
        step("pg_upgrade", program_error)


class CatalogArchive:
    """Carries the new catalogs to a standby that has stopped at the same checkpoint."""

    def __init__(self, work: WorkFolder) -> None:
        self._beat, self._version = work.beat, Version()

    def write(self, _: Any) -> None:
        """Pack the catalogs."""
        step("catalog archive", program_error)

    def fetch(self, session: Session) -> None:
        """Copy the primary's archive."""
        self._version = session.postgres.node.disk.version

    def link(self, system_id: str | None) -> None:
        """Build a standby's new data."""
        disk, version = here().disk, self._version
        if version.system_id != system_id or not version.upgrade or version.upgrade[0] != disk.wal:
            raise CannotLink("this standby has stopped at another checkpoint")
        disk.upgraded = version
        run_for(0.5, self._beat, lambda: None)
        step("link")


def count_objects(_: Any) -> Counts:
    """Count an almost empty schema."""
    return Counts(1, 1, 0)


def trial_load(*_: Any) -> Trial:
    """Load that schema."""
    return Trial(1.0, 0.0)


def read_control(_: Path) -> dict[str, str]:
    """Run pg_controldata."""
    disk = here().disk
    is_clean = disk.checkpoint + RECORD_BYTES == disk.wal.end
    return {"Database cluster state": "shut down" if is_clean else "in production"}
