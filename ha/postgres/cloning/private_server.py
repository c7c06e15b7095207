"""Run a PostgreSQL that no client can reach on a copy of the data, to replay WAL before the copy replaces PGDATA."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from ha.base.process import IMMEDIATE_STOP_S, stop
from ha.base.settings import Settings
from ha.postgres.config.alter_system import command_line
from ha.postgres.config.files import point_at_config
from ha.postgres.data_directory import Volume
from ha.postgres.limits.cpu_priority import BELOW_AGENT
from ha.postgres.tablespace_locations import vacate_tablespace_locations
from ha.postgres.version import major_of, program

__all__ = ["PrivateServer", "is_ready", "prepare_recovery", "private_server"]

LOG = "log"
STATUS_LINE = 7
PRIVATE = {
    **{"listen_addresses": "", "ssl": "off", "archive_mode": "off"},
    # Without hot standby, the replay does not require the max_connections of the server that wrote the WAL.
    "hot_standby": "off",
}


@dataclass(frozen=True)
class PrivateServer:
    """A started PostgreSQL. `folder` has its socket and its log."""

    child: subprocess.Popen[bytes]
    command: list[str]
    folder: Path

    def log(self) -> str:
        """Return what the server has logged so far."""
        return (self.folder / LOG).read_text(errors="replace")


def is_ready(data: Path) -> bool:
    """Return whether postmaster.pid says `ready` (miscadmin.h, LOCK_FILE_LINE_PM_STATUS)."""
    try:
        return (data / "postmaster.pid").read_text().splitlines()[STATUS_LINE].strip() == "ready"
    except (FileNotFoundError, IndexError):
        return False


def prepare_recovery(settings: Settings, data: Path, signal_file: str) -> None:
    """Make a copy start with `standby.signal` or `recovery.signal`, and with this pod's settings. Raises OSError."""
    for name in ("standby.signal", "recovery.signal", "postmaster.pid"):
        (data / name).unlink(missing_ok=True)
    (data / signal_file).touch()
    point_at_config(data, settings.run)


@contextmanager
def private_server(
    settings: Settings, data: Path, parameters: Mapping[str, str], beat: Callable[[], None], *flags: str
) -> Iterator[PrivateServer]:
    """Start PostgreSQL on `data`. If it still runs when the block ends, stop it with an immediate shutdown."""
    vacate_tablespace_locations(Volume(data.parent), data)
    with TemporaryDirectory(prefix="replay-") as folder:
        command = [program("postgres", major_of(data)), *flags, "-D", str(data), *command_line(settings)]
        for name, value in {**PRIVATE, "unix_socket_directories": folder, **parameters}.items():
            command += ["-c", f"{name}={value}"]
        with Path(folder, LOG).open("w") as output:
            child = subprocess.Popen(
                ["nice", "-n", str(BELOW_AGENT), *command],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        try:
            yield PrivateServer(child, command, Path(folder))
        finally:
            stop(child, signal.SIGQUIT, within_s=IMMEDIATE_STOP_S, beat=beat)
