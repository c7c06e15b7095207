"""Saves diagnostics after a failed test: logs and events of all pods, and `ha status`."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from e2e.support.kubectl import Kubectl
from kube_flask.installation.installation import PART_OF

__all__ = ["folder_of", "save_diagnostics"]


def save_diagnostics(kubectl: Kubectl, members: Sequence[str], folder: Path) -> Path:
    """Write all diagnostics into `folder`. If a command fails, its file contains the error."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    _write(folder / "pods.txt", lambda: kubectl("get", "pods", "--output=wide"))
    _write(folder / "nodes.txt", lambda: kubectl("get", "nodes", "--output=wide"))
    _write(folder / "describe.txt", lambda: kubectl("describe", "pods,pdb"))
    _write(folder / "events.txt", lambda: kubectl("get", "events", "--sort-by=.lastTimestamp"))
    for instance in members:
        status = ("exec", instance, "--container=postgres", "--", "ha", "status")
        _write(folder / f"ha-status-{instance}.txt", partial(kubectl, *status))
    for namespace, pod in _pods(kubectl):
        logs = ("logs", f"--namespace={namespace}", pod, "--all-containers", "--timestamps")
        _write(folder / f"{namespace}.{pod}.log", partial(kubectl, *logs))
        # Most containers have no previous run, and PostgreSQL's log may contain invalid UTF-8.
        with suppress(subprocess.CalledProcessError, UnicodeDecodeError):
            (folder / f"{namespace}.{pod}.previous.log").write_text(kubectl(*logs, "--previous"))
    return folder


def folder_of(test: str) -> str:
    """Convert a test ID to a folder name."""
    return re.sub(r"[^\w.-]+", "_", test.rsplit("/", 1)[-1])


def _pods(kubectl: Kubectl) -> list[tuple[str, ...]]:
    """Return the namespace and name of each pod in the platform's namespace, or beside another installation."""
    get = "get", "pods", "--no-headers", "--output=custom-columns=A:.metadata.namespace,B:.metadata.name"
    try:
        ours = kubectl(*get) + kubectl(*get, "--all-namespaces", f"--selector={PART_OF}")
        pods = (tuple(line.split()) for line in kubectl(*get, "--all-namespaces").splitlines())
        namespaces = {line.split()[0] for line in ours.splitlines()}
        return [pod for pod in pods if pod[0] in namespaces]
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired):
        return []


def _write(path: Path, read: Callable[[], str]) -> None:
    try:
        text = read()
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired, UnicodeDecodeError) as error:
        text = f"{error}\n"
    path.write_text(text)
