"""Write the file `pgpass`, with which this instance's programs log in to the members as repmgr."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

from ha.settings import Settings

__all__ = ["keep_passfile", "log_in_with", "passfile_line"]

PASSFILE = "pgpass"


def passfile_line(password: str) -> str:
    """Return the file's only line; the password ends at the first ':' that has no backslash (libpq-pgpass)."""
    escaped = password.replace("\\", "\\\\").replace(":", "\\:")
    return f"*:*:*:repmgr:{escaped}\n"


def log_in_with(run: Path, password: str) -> None:
    """Log in with this password from now on."""
    if _passfile(run) == passfile_line(password):
        return
    # For this user only, and in one step: it may be read meanwhile.
    handle, draft = tempfile.mkstemp(prefix=f"{PASSFILE}.", dir=run)
    with os.fdopen(handle, "w", encoding="utf-8") as file:
        file.write(passfile_line(password))
    Path(draft).rename(run / PASSFILE)


def keep_passfile(settings: Settings) -> None:
    """Log in with the present password, unless a former one was chosen: the members may not know the new one yet."""
    if _passfile(settings.run) not in [
        passfile_line(each) for each in settings.secrets.known("repmgr_password")
    ]:
        log_in_with(settings.run, settings.secrets.repmgr_password)


def _passfile(run: Path) -> str | None:
    file = run / PASSFILE
    return file.read_text(encoding="utf-8") if file.exists() else None
