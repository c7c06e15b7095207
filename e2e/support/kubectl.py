"""kubectl for the tests: the shared wrapper, with the paths of pytest-kind's KindCluster."""

from __future__ import annotations

import base64
import json
import re
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any

from pytest_kind import KindCluster

from kube_flask.base import kubectl
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["NOT_JOB_PODS", "Kubectl", "Refused", "changed", "since_now"]

NOT_JOB_PODS = "--selector=!batch.kubernetes.io/job-name"
"""Excludes the pods of Jobs, because a CronJob can start one during any test."""
CHANGED = re.compile(r"^diff .*\.([A-Z]\w+)\.[\w-]*\.(\S+?)(?:-[0-9a-f]{10})?$", re.MULTILINE)
"""Matches the file names of `kubectl diff` (version.Kind.namespace.name), without the hash in a Job's name."""


def changed(diff: str) -> set[str]:
    """Return the objects that `kubectl diff` shows, such as `Job/create-secret`."""
    return {f"{kind}/{name}" for kind, name in CHANGED.findall(diff)}


def since_now() -> str:
    """Return the option of `kubectl logs` that leaves out everything before the current second."""
    return f"--since-time={datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"


class Refused(subprocess.CalledProcessError):
    """kubectl exited with an error. The message includes stderr, which CalledProcessError's message omits."""

    def __str__(self) -> str:
        return f"kubectl {' '.join(self.cmd)}: {(self.stderr or '').strip()}"


class Kubectl:
    """kubectl for the namespace of the platform."""

    def __init__(self, settings: Settings) -> None:
        # KindCluster only provides the paths. All are given, so it downloads and creates nothing.
        cluster = KindCluster(
            settings.name,
            kubeconfig=settings.kubeconfig,
            kind_path=settings.cache / "bin" / "kind",
            kubectl_path=settings.root / ".venv" / "bin" / "kubectl",
        )
        self._kubectl = kubectl.Kubectl(
            program=(str(cluster.kubectl_path),),
            kubeconfig=cluster.kubeconfig_path,
            context=settings.context,
            namespace=settings.namespace,
            timeout_s=DEADLINES.api_call,
        )

    def __call__(self, *args: str) -> str:
        """Run kubectl and return its output. Raises Refused or subprocess.TimeoutExpired."""
        try:
            return self._kubectl.run(*args)
        except kubectl.KubectlError as error:
            if error.returncode is not None:
                raise Refused(error.returncode, args, error.stdout, error.stderr) from None
            if isinstance(error.__cause__, OSError):
                # kubectl could not be started. Polling loops must not retry that.
                raise
            raise subprocess.TimeoutExpired(self._kubectl.command(*args), self._kubectl.timeout_s) from None

    @property
    def program(self) -> list[str]:
        """The kubectl command with its connection options, for calls that run long or stream bytes."""
        return self._kubectl.command()

    @contextmanager
    def logged(self, pattern: str) -> Iterator[Callable[[], str]]:
        """Follow the instances' logs. Yield a function that waits for a matching line and returns its pod."""
        follow = (
            "logs",
            "--selector=app.kubernetes.io/name=postgres",
            "--follow",
            "--prefix",
            "--since=1s",
            "--tail=-1",
        )
        with subprocess.Popen([*self.program, *follow], stdout=subprocess.PIPE, text=True) as logs:

            def wait_for_match() -> str:
                line = next((line for line in logs.stdout or () if re.search(pattern, line)), "")
                assert line, f"no instance has logged {pattern!r}"
                return line.split("/")[1]

            limit = threading.Timer(DEADLINES.healthy, logs.kill)
            limit.start()
            try:
                yield wait_for_match
            finally:
                limit.cancel()
                logs.kill()

    def get(self, *args: str) -> Any:
        """Return the parsed JSON of `kubectl get`, or just the items if the result is a list."""
        answer = json.loads(self("get", *args, "--output=json"))
        return answer["items"] if answer["kind"] == "List" else answer

    def secret(self, *args: str) -> dict[str, str]:
        """Return the decoded values of a Secret. Raises Refused if it does not exist."""
        data = self.get("secret", *args).get("data", {})
        return {key: base64.b64decode(value).decode() for key, value in data.items()}
