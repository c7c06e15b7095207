"""kubectl, for what an administrator does with it; KindCluster of pytest-kind holds the paths."""

from __future__ import annotations

import json
import re
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from pytest_kind import KindCluster

from chaos.deadlines import DEADLINES
from cluster.settings import Settings

__all__ = ["NOT_JOB_PODS", "Kubectl", "Refused", "changed"]

NOT_JOB_PODS = "--selector=!batch.kubernetes.io/job-name"
"""Leaves out the pods of Jobs: those of a CronJob come and go during any test."""
CHANGED = re.compile(r"^diff .*\.([A-Z]\w+)\.[\w-]*\.(\S+?)(?:-[0-9a-f]{10})?$", re.MULTILINE)
"""`kubectl diff` compares files named version.Kind.namespace.name. Jobs carry a hash of what they do."""


def changed(diff: str) -> set[str]:
    """Return the objects that `kubectl diff` shows, such as `Job/create-secret`."""
    return {f"{kind}/{name}" for kind, name in CHANGED.findall(diff)}


class Refused(subprocess.CalledProcessError):
    """kubectl failed; says why, which CalledProcessError does not."""

    def __str__(self) -> str:
        return f"kubectl {' '.join(self.cmd)}: {(self.stderr or '').strip()}"


class Kubectl:
    """kubectl for the namespace of the platform."""

    def __init__(self, settings: Settings) -> None:
        self._aim = (f"--context={settings.context}", f"--namespace={settings.namespace}")
        # All paths are given, and nothing but kubectl() is called: it neither downloads nor creates anything.
        self._cluster = KindCluster(
            settings.name,
            kubeconfig=settings.kubeconfig,
            kind_path=settings.cache / "bin" / "kind",
            kubectl_path=settings.root / ".venv" / "bin" / "kubectl",
        )

    def __call__(self, *args: str) -> str:
        """Run kubectl and return its output. Raises Refused and subprocess.TimeoutExpired."""
        try:
            # A log can hold any bytes that the other end of a connection has sent.
            output: str = self._cluster.kubectl(
                *self._aim,
                *args,
                stderr=subprocess.PIPE,
                timeout=DEADLINES.api_call,
                errors="backslashreplace",
            )
        except subprocess.CalledProcessError as error:
            raise Refused(error.returncode, args, error.output, error.stderr) from error
        return output

    @property
    def program(self) -> list[str]:
        """The command before kubectl's own arguments, for what takes long or reads bytes."""
        return [str(self._cluster.kubectl_path), f"--kubeconfig={self._cluster.kubeconfig_path}", *self._aim]

    @contextmanager
    def logged(self, pattern: str) -> Iterator[Callable[[], str]]:
        """Follow the members' logs from now on; give what waits for such a line and returns whose it is."""
        follow = (
            "logs",
            "--selector=app.kubernetes.io/name=postgres",
            "--follow",
            "--prefix",
            "--since=1s",
            "--tail=-1",
        )
        with subprocess.Popen([*self.program, *follow], stdout=subprocess.PIPE, text=True) as logs:

            def who() -> str:
                line = next((line for line in logs.stdout or () if re.search(pattern, line)), "")
                assert line, f"no member has logged {pattern!r}"
                return line.split("/")[1]

            limit = threading.Timer(DEADLINES.healthy, logs.kill)
            limit.start()
            try:
                yield who
            finally:
                limit.cancel()
                logs.kill()

    def get(self, *args: str) -> Any:
        """Return objects as JSON; of a list its items."""
        answer = json.loads(self("get", *args, "--output=json"))
        return answer["items"] if answer["kind"] == "List" else answer
