"""Find out which ALTER SYSTEM changes keep PostgreSQL from starting, without starting it on its data.

A trial start runs the postmaster with no address to listen on. The postmaster reads its configuration, checks the
combinations of parameters, loads the libraries and the certificate, and allocates shared memory. Then it exits for lack
of a socket, before it starts recovery (PostmasterMain, postmaster.c).
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable, Mapping
from pathlib import Path

from ha.base.process import CommandFailed, run
from ha.base.settings import Settings
from ha.postgres.config.alter_system import Values, command_line, set_altered, standby_floor

__all__ = ["TrialStart"]

TIMEOUT_S = 10.0
OPTIONS = {
    **dict.fromkeys(("listen_addresses", "unix_socket_directories"), ""),
    # The result is read from the messages.
    **{"lc_messages": "C", "log_destination": "stderr", "log_min_messages": "warning"},
}
PASSED = re.compile(r"no socket created for listening|redirecting log output to logging collector")
REASON = re.compile(r"FATAL:  (.*)|^postgres: (.*)", re.MULTILINE)
NOT_SHARED = ("postgresql.auto.conf", "postmaster.pid", "current_logfiles", "pg_dynshmem")
"""The entries of the data directory that a trial start writes or removes."""


class TrialStart:
    """Tries parameters while PostgreSQL is stopped. `configure` writes kube-flask.conf for them."""

    def __init__(
        self,
        settings: Settings,
        pgdata: Path,
        configure: Callable[[Mapping[str, int], Values], None],
        beat: Callable[[], None],
    ) -> None:
        self._settings, self._pgdata, self._configure, self._beat = settings, pgdata, configure, beat

    def __call__(self, values: Values) -> str:
        """Return PostgreSQL's error for these parameters. It is empty if they pass, or if the trial gives no result."""
        folder = self._settings.run / "trial"
        try:
            self._configure(standby_floor(self._pgdata), values)
            self._prepare(folder, values)
            options = [word for name, value in OPTIONS.items() for word in ("-c", f"{name}={value}")]
            command = ["postgres", "-D", str(folder), *command_line(self._settings), *options]
            run(command, timeout_s=TIMEOUT_S, beat=self._beat, env={"LC_ALL": "C"})
        except CommandFailed as error:
            if not PASSED.search(error.output) and (found := REASON.search(error.output)):
                return found[1] or found[2]
        except OSError:
            # A full disk, for example, says nothing about the parameters.
            return ""
        finally:
            shutil.rmtree(folder, ignore_errors=True)
        return ""

    def _prepare(self, folder: Path, values: Values) -> None:
        """Create a data directory of links, in which relative paths in parameters mean the same as in the real one."""
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(mode=0o700)
        (folder / "pg_dynshmem").mkdir()
        set_altered(folder, values)
        for entry in self._pgdata.iterdir():
            if entry.name not in NOT_SHARED and not (folder / entry.name).exists():
                (folder / entry.name).symlink_to(entry)
