"""Write the password file `pgpass`, with which this pod's programs log in to the instances as repmgr.

The file also has a line for `repmgr.twin`, the second login that is used during a password rotation.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

from ha.base import twin_logins
from ha.base.settings import Settings

__all__ = ["has_present_passwords", "keep_passfile", "log_in_with", "passfile_line"]

PASSFILE = "pgpass"


def passfile_line(password: str, user: str = "repmgr") -> str:
    """Return a role's line for the password file, with ':' and backslashes escaped (libpq-pgpass)."""
    escaped = password.replace("\\", "\\\\").replace(":", "\\:")
    return f"*:*:*:{user}:{escaped}\n"


def log_in_with(settings: Settings, password: str) -> None:
    """Write this password for repmgr into the password file."""
    text = _text(settings, password)
    if _passfile(settings.run) == text:
        return
    # mkstemp creates the file with mode 0600. The rename is atomic, because libpq may read the file at any time.
    handle, draft = tempfile.mkstemp(prefix=f"{PASSFILE}.", dir=settings.run)
    with os.fdopen(handle, "w", encoding="utf-8") as file:
        file.write(text)
    Path(draft).rename(settings.run / PASSFILE)


def keep_passfile(settings: Settings) -> None:
    """Write the Secret's current password into the password file.

    If the file holds a known previous password, that one is kept, because the instances may still expect it.
    """
    written, secrets = _passfile(settings.run), settings.secrets
    chosen = (each for each in secrets.known("repmgr_password") if written.startswith(passfile_line(each)))
    log_in_with(settings, next(chosen, secrets.repmgr_password))


def has_present_passwords(settings: Settings) -> bool:
    """Return whether the file has the Secret's current passwords."""
    return _passfile(settings.run) == _text(settings, settings.secrets.repmgr_password)


def _text(settings: Settings, password: str) -> str:
    of_twin = twin_logins.password(settings.secrets, "repmgr")
    return passfile_line(password) + (passfile_line(of_twin, twin_logins.twin("repmgr")) if of_twin else "")


def _passfile(run: Path) -> str:
    file = run / PASSFILE
    return file.read_text(encoding="utf-8") if file.exists() else ""
