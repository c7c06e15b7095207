"""Extracts and runs the shell commands of a manual page, so that tests run exactly what readers type."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

from e2e.clients.page import INDENTED, parse

__all__ = [
    "APPLY_STEPS",
    "COMPOSE",
    "DOWN",
    "DOWN_WITH_KUBECTL",
    "LOCAL",
    "OWN",
    "PYTHON",
    "ROOT",
    "UP",
    "CommandRunner",
    "blocks",
    "gitops_example",
]

ROOT = Path(__file__).parents[2]
LOCAL = ROOT / "docs" / "how-to" / "install.md"
OWN, PYTHON, COMPOSE = "Your own cluster", "Only Python", "docker compose"
UP = "One node on kind", "One node of your own"
DOWN, DOWN_WITH_KUBECTL = ("Remove it",), "Remove it with kubectl"
"""Headings of docs/how-to/install.md whose commands are tested.

They are run by docs/tests/test_install_page.py, e2e/test_init_and_deploy.py, e2e/test_compose.py,
e2e/test_manual.py and e2e/support/single_node.py.
"""
APPLY_STEPS = "kube-flask synth --settings my.yaml", "kubectl apply --server-side -f dist"
"""What the tests run where a page says "apply": the cdk8s method of "Change settings" in install.md."""
TIMEOUT_S = 1200
"""Timeout of one command. Creating the cluster on a fresh machine with 2 cores takes 14 minutes."""
TAIL = 2000
"""How many characters of a failed command's output are shown."""


def blocks(page: str) -> dict[str, list[str]]:
    """Return the command lines of all ```sh blocks, keyed by heading. Comments and ```yaml blocks are skipped.

    Raises ValueError for a block in another language or before the first heading, because no test would run it.
    """
    found: dict[str, list[str]] = {}
    for heading, block in parse(page):
        if block is None:
            continue
        if block.language == INDENTED:
            raise ValueError(
                f"An indented block under {heading!r} is run by no test; write ```sh: {block.text.strip()}"
            )
        if block.language not in ("sh", "yaml") or not heading:
            raise ValueError(f"A block ```{block.language} under {heading!r} is run by no test; write ```sh.")
        for line in block.text.splitlines():
            if block.language == "sh" and line and not line.startswith("#"):
                found.setdefault(heading, []).append(line)
    return found


def gitops_example(kind: str) -> Any:
    """Return the manual's example of an object of Argo CD or Flux."""
    page = (ROOT / "docs/how-to/delivery.md").read_text()
    texts = [block.text for _, block in parse(page) if block and block.language == "yaml"]
    [found] = [one for one in map(yaml.safe_load, texts) if one.get("kind") == kind]
    return found


@dataclass(frozen=True)
class CommandRunner:
    """Runs commands of the manual in bash, after replacing their machine-specific parts."""

    environment: Mapping[str, str] = field(default_factory=dict)
    """Added to this process's environment. The virtual environment comes first on PATH."""
    replaced: Mapping[str, str] = field(default_factory=dict)
    folder: Path = ROOT
    """The working directory."""

    def words(self, command: str) -> str:
        """Return the command with the replacements applied."""
        for old, new in self.replaced.items():
            command = command.replace(old, new)
        return command

    def surroundings(self) -> dict[str, str]:
        """Return the environment of every command."""
        path = f"{ROOT / '.venv' / 'bin'}{os.pathsep}{os.environ['PATH']}"
        return {**os.environ, "PATH": path, **self.environment}

    def run(self, commands: Sequence[str]) -> dict[str, str]:
        """Run the commands in order and return the output of each. Raises AssertionError at the first failure."""
        outputs = {}
        for command in commands:
            done = subprocess.run(
                ["bash", "-c", self.words(command)],
                cwd=self.folder,
                env=self.surroundings(),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                timeout=TIMEOUT_S,
                check=False,
            )
            assert done.returncode == 0, f"{command} exited with {done.returncode}: {done.stdout[-TAIL:]}"
            outputs[command] = done.stdout
        return outputs
