"""Runs `kube-flask psql`, `sessions` and `report` against the test cluster."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
import tarfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from e2e.commands.terminal import Terminal
from kube_flask.base.settings import Settings

__all__ = ["OnCall", "unpacked"]

COMMAND_S = 180


@dataclass(frozen=True)
class OnCall:
    """The person on call, who works in `folder`."""

    settings: Settings
    folder: Path

    @property
    def options(self) -> list[str]:
        """The options that select the test cluster's installation."""
        return [f"--kubeconfig={self.settings.kubeconfig}", f"--namespace={self.settings.namespace}"]

    def words(self, command: str, *arguments: str) -> list[str]:
        """Return a command line."""
        return [str(Path(sys.executable).with_name("kube-flask")), command, *self.options, *arguments]

    def run(self, *arguments: str, stdin: str = "", code: int = 0) -> subprocess.CompletedProcess[str]:
        """Run a command without a terminal, and assert its exit code."""
        done = subprocess.run(
            self.words(*arguments),
            input=stdin,
            capture_output=True,
            text=True,
            cwd=self.folder,
            timeout=COMMAND_S,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done

    def terminal(self, *arguments: str) -> Terminal:
        """Start a command in a terminal."""
        return Terminal(shlex.join(self.words(*arguments)), os.environ, self.folder, COMMAND_S)

    def sessions(self) -> Any:
        """Return the parsed output of `sessions --json`."""
        return json.loads(self.run("sessions", "--json").stdout)


def unpacked(archive: Path) -> dict[str, str]:
    """Return the text of each file of a report, by its path below the top folder."""
    with tarfile.open(archive) as tar:
        return {one.name.partition("/")[2]: tar.extractfile(one).read().decode() for one in tar}
