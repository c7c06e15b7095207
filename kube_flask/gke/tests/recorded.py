"""A fake gcloud and kubectl that replay a recording, and require the same commands in the same order.

A recording consists of `$ COMMAND` lines, each followed by its output. Output that starts with `! ` is the stderr of a
failed command. Recordings serve the short tests of errors and dry runs; test_real_gcloud.py checks the commands.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Sequence
from contextlib import redirect_stderr
from pathlib import Path
from typing import Any

import pytest

from kube_flask.__main__ import main
from kube_flask.base.settings import cache_dir
from kube_flask.gke import cli, tool
from kube_flask.installation import rollout, up_readiness

FOLDER = Path(__file__).with_name("recorded")
ON = ("--on", "gke", "--project", "my-shop-1234")
PREFIX = ("setpriv", "--pdeathsig", "KILL")
START = subprocess.Popen


def parts(name: str) -> list[tuple[str, str]]:
    """Return the commands of a recording, each with its output."""
    found = re.split(r"^\$ ", (FOLDER / f"{name}.txt").read_text(), flags=re.MULTILINE)[1:]
    return [(command, answer) for command, _, answer in (part.partition("\n") for part in found)]


class Tools:
    """Replaces `subprocess.Popen`, so that every command becomes a shell that prints the recorded output."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, home: Path) -> None:
        self.left: list[tuple[str, str]] = []
        monkeypatch.setenv("XDG_CACHE_HOME", str(home))
        self.cache = cache_dir(os.environ) / "gke" / "my-shop-1234_us-central1_kube-flask"
        monkeypatch.setattr(subprocess, "Popen", self.started)
        monkeypatch.setattr(tool, "found", lambda: "all installed")
        monkeypatch.setattr(cli.docker, "ensure_for_builds", lambda shell, settings: "running")
        monkeypatch.setattr(rollout, "POLL_S", 0.0)
        monkeypatch.setattr(up_readiness, "round_trip", lambda url: None)
        monkeypatch.setattr(cli.publish, "by_content", self.wanted)

    @staticmethod
    def wanted(settings: object, source: object, registry: str) -> dict[str, str]:
        """Return the image references with fixed tags."""
        return {name: f"{registry}/{name}:1" for name in ("pgpool", "postgres", "todo")}

    def plain(self, words: Sequence[str]) -> str:
        """Normalize a command as in the recordings, without machine-specific paths."""
        line = shlex.join(words[len(PREFIX) :] if tuple(words[: len(PREFIX)]) == PREFIX else words)
        line = line.replace(str(self.cache), "CACHE").replace(sys.executable, "python")
        return re.sub(r"^\S+/kubectl ", "kubectl ", line)

    def started(self, args: Sequence[object], **options: Any) -> subprocess.Popen[Any]:
        """Check that the command is the next recorded one, and start a process that prints its output."""
        expected, answer = self.left.pop(0) if self.left else ("nothing more", "")
        assert self.plain([str(word) for word in args]) == expected
        script = 'printf %s "$0" >&2; exit 1' if answer.startswith("! ") else 'printf %s "$0"'
        return START(["sh", "-c", script, answer.removeprefix("! ")], **options)

    def run(self, answers: Sequence[tuple[str, str]], *words: str) -> int:
        """Run `kube-flask ... --on gke`. Recorded commands that did not run remain in `left`."""
        self.left = list(answers)
        try:
            with redirect_stderr(sys.stdout):
                return main([*words, *ON, *(("--images", "build") if words[0] == "up" else ())])
        except SystemExit as refusal:
            print(refusal)
            return 1
