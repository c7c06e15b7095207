"""Runs `kube-flask grow --class` against a second installation, and reads its output while it runs."""

import os
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from e2e.support.other_deployment import OtherDeployment

MOVE_S = 600


@contextmanager
def running(
    deployment: OtherDeployment, *words: str, program: tuple[str, ...] = ("-m", "kube_flask")
) -> Iterator[Any]:
    """Start `kube-flask grow`. It is killed when the block ends."""
    settings = deployment.settings
    where = f"--kubeconfig={settings.kubeconfig}", f"--context={settings.context}"
    which = f"--namespace={deployment.namespace}", f"--name={deployment.name}"
    print(f"$ kube-flask grow {' '.join(words)}")
    with subprocess.Popen(
        [sys.executable, *program, "grow", "--yes", *words, *where, *which],
        cwd=settings.root,
        env=os.environ | {"PYTHONUNBUFFERED": "1"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as command:
        limit = threading.Timer(MOVE_S, command.kill)
        limit.start()
        try:
            yield command
        finally:
            limit.cancel()
            command.kill()


def read_until(command: Any, pattern: str | None = None) -> str:
    """Return the output up to the first line that matches, or all of it."""
    output = ""
    for line in command.stdout:
        print(line, end="")
        output += line
        if pattern and re.search(pattern, line):
            return output
    assert not pattern, f"the command has ended without {pattern!r}"
    return output


def grow(deployment: OtherDeployment, *words: str, exits: int = 0, **options: Any) -> str:
    with running(deployment, *words, **options) as command:
        output = read_until(command)
        assert command.wait() == exits
    return output
