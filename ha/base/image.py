"""What this container's image contains: the minor versions of PostgreSQL, and the age of its Debian packages."""

import re
import subprocess
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Any

__all__ = ["image_contents"]

WRITTEN_AT_DOWNLOAD = Path("/etc/dpkg/dpkg.cfg.d/kube-flask")
"""The Dockerfile writes this file in the layer that upgrades all packages. Later layers download later."""
POSTGRESQL = Path("/usr/lib/postgresql")
VERSION_S = 5


@cache
def image_contents() -> dict[str, Any]:
    """Return the key `image` of an agent's status. It is empty outside an image of kube-flask."""
    try:
        downloaded = datetime.fromtimestamp(WRITTEN_AT_DOWNLOAD.stat().st_mtime, UTC)
    except OSError:
        return {}
    versions = {}
    for server in POSTGRESQL.glob("*/bin/postgres"):
        # The agent must start even if the version stays unknown.
        with suppress(OSError, subprocess.SubprocessError):
            output = subprocess.check_output([server, "--version"], text=True, timeout=VERSION_S)
            if found := re.search(r"(\d+)\.\d+", output):
                versions[found[1]] = found[0]
    return {"packages_downloaded": downloaded.date().isoformat(), "postgresql": versions}
