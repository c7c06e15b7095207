"""Downloads a real Prometheus."""

import shutil
import subprocess
from pathlib import Path

import pytest

from e2e.conftest import BUILD

NAME = "prometheus"
DOWNLOAD_S = 300
NEEDS_APT = pytest.mark.skipif(not shutil.which("apt-get"), reason="downloads Prometheus with apt-get")


def prometheus_binary() -> Path:
    """Return Debian's prometheus binary. It is only unpacked, because installing it would start a service."""
    found = BUILD / NAME / "usr" / "bin" / NAME
    if not found.exists():
        found.parents[2].mkdir(parents=True, exist_ok=True)
        subprocess.run(["apt-get", "download", NAME], cwd=found.parents[2], check=True, timeout=DOWNLOAD_S)
        [package] = found.parents[2].glob("*.deb")
        subprocess.run(["dpkg-deb", "--extract", package, found.parents[2]], check=True)
        package.unlink()
    return found
