"""Create PostgreSQL's regression database: `python3 -m e2e.regression.database`.

This and the modules that copy that database run in containers of the postgres image, which share the volume HOME.
"""

from __future__ import annotations

import difflib
import json
import os
import shutil
import subprocess
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

from ha.base.settings import Secrets, Settings
from ha.tests.local_postgres import BINARIES, local_postgres

__all__ = ["DATA", "HOME", "NAME", "agent_settings", "copy_data", "differences", "verdict"]

NAME = "regression"
HOME, SUITE = Path("/var/lib/postgresql"), Path("/suites/regress")
DATA = HOME / NAME
"""The data directory of a stopped server on which the regression tests have run."""
INITDB = "--no-sync", "--data-checksums", "--locale=C.UTF-8", "--auth-local=trust", "--auth-host=md5"


def agent_settings(**changes: Any) -> Settings:
    """Return an agent's settings, from the ha.json in the variable HA_JSON."""
    raw = json.loads(os.environ["HA_JSON"])
    return replace(Settings.parse(raw, Secrets(repmgr_password="unused"), me="postgres-1"), **changes)


def copy_data(target: Path) -> None:
    """Copy the data directory for a server."""
    shutil.copytree(DATA, target)


def differences(expected: list[str], found: list[str]) -> list[str]:
    """Return the lines that only one of two dumps has."""
    if expected == found:
        return []
    return [line for line in difflib.unified_diff(expected, found, n=0, lineterm="") if line[0] in "+-"][2:]


def verdict(wrong: Iterable[str]) -> int:
    """Print what is wrong, and return the exit code."""
    is_equal = True
    for line in wrong:
        is_equal = False
        print(f"WRONG: {line}", flush=True)
    return 0 if is_equal else 1


def build() -> None:
    """Run the regression tests on a new server, and keep its data."""
    programs = BINARIES[-1].parent

    def initdb(folder: Path) -> None:
        subprocess.run([programs / "initdb", *INITDB, folder], check=True, stdout=subprocess.DEVNULL)

    with local_postgres(initdb) as server:
        regress: list[str | Path] = [
            *(programs.parent / "lib/pgxs/src/test/regress/pg_regress", f"--bindir={programs}"),
            *(f"--host={server.folder}", f"--port={server.port}", "--max-connections=2"),
            *(f"--inputdir={SUITE}", f"--dlpath={SUITE}", f"--schedule={SUITE}/parallel_schedule"),
        ]
        # Only the objects matter here, not whether each test prints what it should, which is exit code 1.
        assert subprocess.run(regress, cwd=server.folder, check=False).returncode < 2
        subprocess.run(
            [programs / "pg_ctl", "stop", "--timeout=600", "-D", server.folder / "data"], check=True
        )
        shutil.copytree(server.folder / "data", DATA)


if __name__ == "__main__":
    build()
