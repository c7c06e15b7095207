"""Reaches the demo application on GKE by `kubectl port-forward`. It has no login, so it gets no load balancer."""

import re
import select
import shlex
import subprocess

from kube_flask.base.shell import Shell
from kube_flask.gke.settings import GkeSettings
from kube_flask.installation import up_readiness

__all__ = ["ROUTE", "URL", "port_forward", "round_trip", "wait"]

LOCAL_PORT = 8081
"""The kind cluster's application has 8080."""
URL = f"http://127.0.0.1:{LOCAL_PORT}"
ROUTE = "through kubectl port-forward"
FORWARDING = re.compile(r"Forwarding from (127\.0\.0\.1:\d+)")
START_S = 60.0


def port_forward(s: GkeSettings, port: int = LOCAL_PORT) -> list[str]:
    """Return the command that serves the application on a local port. With 0, kubectl chooses the port."""
    return [*s.namespaced_kubectl, "port-forward", "--address=127.0.0.1", "service/todo", f"{port or ''}:80"]


def round_trip(shell: Shell, s: GkeSettings) -> str | None:
    """Write a todo, read it back and delete it. Return an error message, or None on success."""
    command = port_forward(s, 0)
    shell.note(f"$ {shlex.join(command)}")
    with (
        shell.log.open("a") as log,
        subprocess.Popen([*shell.prefix, *command], stdout=subprocess.PIPE, stderr=log, text=True) as kubectl,
    ):
        assert kubectl.stdout is not None
        try:
            has_output = select.select([kubectl.stdout], [], [], START_S)[0]
            if has_output and (found := FORWARDING.match(kubectl.stdout.readline())):
                return up_readiness.round_trip(f"http://{found[1]}")
            return f"kubectl port-forward failed; see {shell.log}"
        finally:
            kubectl.kill()


def wait(shell: Shell, s: GkeSettings) -> str:
    """Wait until the pods are rolled out, and a todo can be written and read back. Raises StepFailed."""
    return up_readiness.wait(shell, s, lambda: round_trip(shell, s), ROUTE)
