"""The folder in which upgraded data is built, and the two renames that make it PGDATA.

Until the second rename an instance has its old data, whenever it crashes: `recover` undoes all earlier steps.
Afterwards the old data must never start again, because it shares its table files with the new data.
"""

from __future__ import annotations

import logging
import shutil
import signal
from collections.abc import Callable

from ha.base.atomic_file import sync_folder
from ha.base.process import KILLED_S, await_exit, run, send
from ha.postgres.cloning.clone import STALLED_S
from ha.postgres.config import alter_system, derived_parameters
from ha.postgres.data_directory import Volume
from ha.postgres.data_removal import move_data
from ha.postgres.running_server import postmaster_in

__all__ = ["WorkFolder"]

log = logging.getLogger("ha.upgrade")
CONFIGURATION = ("postgresql.conf", "postgresql.auto.conf", alter_system.STATE_FILE, derived_parameters.FILE)
"""The files in PGDATA that the agent and ALTER SYSTEM write. pg_upgrade does not carry them over."""


class WorkFolder:
    """`pgdata.upgrade` on one volume. Methods raise OSError. `beat` keeps the liveness probe passing."""

    def __init__(self, volume: Volume, beat: Callable[[], None]) -> None:
        self._volume = volume
        self.pgdata = volume.pgdata
        self.root = volume.upgrade
        self.new, self.old = self.root / "new", self.root / "old"
        self.beat = beat

    def create(self) -> None:
        """Replace the folder with an empty one."""
        self.remove()
        self.root.mkdir(mode=0o700)

    def remove(self) -> None:
        """Remove the folder. Table files that PGDATA shares with it stay, because they are hard links."""
        # The server that `pg_upgrade --check` starts on the empty new data outlives a killed pg_upgrade.
        if (pid := postmaster_in(self.new)) is not None:
            send(pid, signal.SIGQUIT)
            await_exit([pid], KILLED_S)
        self._volume.drop_upgrade(self.beat)

    def copy_configuration(self) -> None:
        """Give the new data the configuration of the old data."""
        for name in CONFIGURATION:
            if (self.pgdata / name).exists():
                shutil.copy(self.pgdata / name, self.new / name)

    def sync(self) -> None:
        """Make the volume durable with one syncfs(2), which is much faster than an fsync of each new file."""
        run(["sync", "--file-system", str(self.root)], timeout_s=STALLED_S, beat=self.beat)

    def swap(self, between: Callable[[], None] = lambda: None) -> None:
        """Make the new data PGDATA. It must be durable already. `between` is called between the two renames."""
        move_data(self.pgdata, self.old)
        self._sync_names()
        between()
        move_data(self.new, self.pgdata)
        self._sync_names()

    def _sync_names(self) -> None:
        sync_folder(self.root)
        sync_folder(self.root.parent)

    def recover(self) -> None:
        """Make the old data usable again unless `swap` has finished, and remove the folder.

        No PostgreSQL process may be running.
        """
        if self.new.exists() and self.old.exists() and not self.pgdata.exists():
            move_data(self.old, self.pgdata)
            self._sync_names()
        # pg_upgrade renames this file before it links, but the new version changes no linked file until it serves.
        disabled = self.pgdata / "global" / "pg_control.old"
        if disabled.exists():
            log.warning("decision keep the old major version: its upgrade did not finish")
            disabled.rename(disabled.with_suffix(""))
            sync_folder(disabled.parent)
        self.remove()
