"""Find a PostgreSQL server that runs in a data directory, so that the directory is neither deleted nor renamed.

A postmaster's working directory is its data directory, also after a rename. postmaster.pid is no evidence: a killed
container leaves it behind, and its pid may then belong to any other process. Only this container's processes are
visible here; the volume's lock keeps the agent of another container out.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from ha.base.process import await_exit, processes

__all__ = ["ServerRuns", "postmaster_in", "require_no_server"]

EXIT_S = 2.0
"""How long to wait for a postmaster that may just have been stopped or killed."""


class ServerRuns(OSError):
    """A PostgreSQL server runs in a directory that was to be deleted or renamed."""


def postmaster_in(folder: Path) -> int | None:
    """Return the pid of a postmaster whose data directory is `folder` or lies within it, or None."""
    for pid in (pid for pid, _, _, name in processes() if name in ("postgres", "postmaster")):
        # The process may have exited, or belong to another user.
        with suppress(OSError):
            # A child has a title. One that hangs after its postmaster's death must not block a clone for ever.
            is_child = Path(f"/proc/{pid}/cmdline").read_bytes().startswith(b"postgres: ")
            if not is_child and Path(os.readlink(f"/proc/{pid}/cwd")).is_relative_to(folder.resolve()):
                return pid
    return None


def require_no_server(folder: Path, beat: Callable[[], None] = lambda: None) -> None:
    """Raise ServerRuns if a server runs in `folder`, and does not exit within EXIT_S."""
    while (pid := postmaster_in(folder)) is not None:
        beat()
        if not await_exit([pid], EXIT_S):
            raise ServerRuns(f"a PostgreSQL server (pid {pid}) runs in {folder}, so the directory stays")
