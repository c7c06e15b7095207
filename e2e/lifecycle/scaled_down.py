"""The container's entry point: load the product once, with smaller WAL segments and shorter pauses."""

from __future__ import annotations

import importlib
import pkgutil
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import ha
from e2e.lifecycle import clock

SMALL_SEGMENTS = (
    ("postgres/wal/wal_names.py", "SEGMENT_BYTES = 16 << 20", "SEGMENT_BYTES = 1 << 20"),
    ("postgres/cloning/clone.py", '"-U", "postgres", "-k",', '"--wal-segsize=1", "-U", "postgres", "-k",'),
    ("templates/kube-flask.conf.j2", "wal_keep_size = '256MB'", "wal_keep_size = '16MB'"),
    ("templates/kube-flask.conf.j2", "min_wal_size = '80MB'", "min_wal_size = '5MB'"),
)
"""Edits of the container's copy of ha/. PostgreSQL keeps as many segments as in production, each of 1 MB."""
SHORTER: dict[str, dict[str, object]] = {
    "ha.backup.wal_archiving.archiving": {"CALM_S": 0.5, "AGAIN_S": 1.0, "MAX_PAUSE_S": 2.0},
    "ha.backup.base_backups.backups": {"AGAIN_S": 3.0, "MAX_PAUSE_S": 5.0},
    "ha.backup.wal_archiving.catch_up": {"STALLED_WITH_ERROR_S": 3.0, "POLL_EVERY_S": 0.2},
    "ha.backup.pgbackrest": {"COPIES": 1},
    "ha.base.timeouts": {
        **{"RESTORE_AGAIN_S": 2.0, "SITE_AGAIN_S": 1.0},
        **{"DRAIN_LOAD_S": 0.0, "STANDBY_WITHIN_S": 3.0, "LEAVE_WITHIN_S": 5.0},
    },
    "ha.commands.backup_wait": {"POLL_S": 0.5, "PATIENCE_S": 5.0},
    "ha.site.follow": {"LIST_S": 4.0, "STALLED_S": 3.0, "LASTING_S": 5.0, "MAX_PAUSE_S": 4.0},
    "ha.site.state": {"MARKERS_S": 4.0, "HURRY_S": 15.0, "HURRIED_S": 1.0},
    "kube_flask.commands.site.command": {"POLL_S": 1.0, "CHECK_S": 4.0, "WAIT_S": 30.0},
    # These two only save CPU time and memory: host names are static, and no volume fills up.
    "ha.net.hosts_file": {"PERIOD_S": 3600.0},
    "ha.postgres.limits.disk_space": {"RESERVE_BYTES": (0, 0)},
}
UNUSED_TASKS = {"query_memory", "temp_files", "priority", "vanished", "presence", "analyze", "checksums"}
"""The agent's periodic tasks that look after busy clients, Kubernetes and disks, none of which exist here."""
HOURLY = ("ha.backup.base_backups.backups", "ha.backup.base_backups.expiry")
"""These modules wait for up to an hour by the monotonic clock. For them, that clock moves with the wall clock."""


def _replace(owner: str, name: str, value: object) -> None:
    """Replace a module's attribute, if it has that, also in the modules that have imported it by its name."""
    if (original := getattr(sys.modules[owner], name, None)) is not None:
        for key, module in sys.modules.items():
            if key.startswith(("ha.", "cluster.")) and vars(module).get(name) is original:
                setattr(module, name, value)


def load() -> None:
    """Import the agent and the commands, and apply SHORTER. A constant that these sources lack is skipped."""
    for name, old, new in SMALL_SEGMENTS:
        file = Path(ha.__path__[0], name)
        if old not in (text := file.read_text()):
            raise SystemExit(f"ha/{name} no longer has `{old}`: update SMALL_SEGMENTS")
        file.write_text(text.replace(old, new))
    commands = [f"ha.commands.{one.name}" for one in pkgutil.iter_modules([f"{ha.__path__[0]}/commands"])]
    for name in ("ha.__main__", "ha.node.agent", *(one for one in commands if "tests" not in one), *SHORTER):
        importlib.import_module(name)
    for name, constants in SHORTER.items():
        for constant, value in constants.items():
            _replace(name, constant, value)
    for name in sys.modules.keys() & HOURLY:
        sys.modules[name].time = SimpleNamespace(
            time=time.time, monotonic=lambda: time.monotonic() + clock.offset_s()
        )
    space = importlib.import_module("e2e.lifecycle.aged.space")
    _replace("ha.postgres.limits.disk_space", "disk_space_of", space.of_folder)
    task = sys.modules["ha.base.periodic"].PeriodicTask
    once = task.once
    task.once = lambda self: 3600.0 if self.name in UNUSED_TASKS else once(self)


if __name__ == "__main__":
    load()
    # The runner imports the product too, so it must come after the edits.
    sys.exit(importlib.import_module("e2e.lifecycle.runner").main())
