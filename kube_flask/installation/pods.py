"""Lists an installation's PostgreSQL and pooler pods, and runs programs in their main container."""

import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kube_flask.base.kubectl import EXEC_EXIT_NOTICE, Kubectl
from kube_flask.base.shell import StepFailed, as_step_failure
from kube_flask.installation.command_line import Invocation
from kube_flask.installation.containers import WITHOUT_LIBPQ_VARIABLES, own_container
from kube_flask.installation.installation import Installation

__all__ = ["ALL", "INSTANCES", "POOLERS", "Pod", "exec_arguments", "list_pods", "pod_objects", "pod_of"]

INSTANCES, POOLERS = ("postgres", "postgres-reader"), ("pgpool",)
"""Components, by their label `app.kubernetes.io/name`."""
ALL = (*INSTANCES, *POOLERS)
POLL_S = 0.1


@dataclass(frozen=True)
class Pod:
    """A PostgreSQL or pooler pod."""

    name: str
    kubectl: tuple[str, ...]
    """The kubectl command with the options that select the cluster and the namespace."""
    container: str = "postgres"
    addresses: tuple[str, ...] = ()
    phase: str = "Running"
    port: int = 5432
    socket_folder: Path = Path("/run/postgresql")

    @property
    def is_pooler(self) -> bool:
        """Whether the pod runs pgpool and PgBouncer."""
        return self.container == "pgpool"

    def command(self, *program: str, terminal: bool = False) -> list[str]:
        """Return the command that runs a program in the pod, connected to this process's stdin."""
        arguments = exec_arguments(self.name, self.container, terminal=terminal)
        return [*self.kubectl, *arguments, *WITHOUT_LIBPQ_VARIABLES, *program]

    def run(
        self, *program: str, stdin: str = "", timeout_s: float, abandon: threading.Event | None = None
    ) -> str:
        """Run a program and return its stdout. Setting `abandon` ends the wait early. Raises StepFailed."""
        if self.phase != "Running":
            raise StepFailed(f"its pod is {self.phase}")
        # Killing kubectl does not stop the program in the pod, so that program gets its own time limit.
        command = self.command("timeout", f"{timeout_s:g}", *program)
        pipe, began, pending = subprocess.PIPE, time.monotonic(), stdin.encode() or None
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe) as child:
            try:
                while time.monotonic() - began < timeout_s and not (abandon and abandon.is_set()):
                    sent, pending = pending, None
                    with suppress(subprocess.TimeoutExpired):
                        output, errors = child.communicate(sent, timeout=POLL_S)
                        if child.returncode:
                            raise StepFailed(_error_message(errors) or f"exit code {child.returncode}")
                        return output.decode(errors="replace")
            finally:
                child.kill()
        raise StepFailed(f"no answer within {time.monotonic() - began:.0f} s")


def exec_arguments(pod: str, container: str, *, terminal: bool = False) -> tuple[str, ...]:
    """Return kubectl's arguments that precede a program to run in the container."""
    streams = ("--stdin", "--tty") if terminal else ("--stdin",)
    return "exec", *streams, pod, f"--container={container}", "--"


def _error_message(stderr: bytes) -> str:
    """Return PostgreSQL's error message, or else the last line that is no continuation of another."""
    lines = stderr.decode(errors="replace").splitlines()
    lines = [line for line in lines if line.strip() and not line.startswith((EXEC_EXIT_NOTICE, "\t", " "))]
    for line in lines:
        for severity in ("FATAL: ", "ERROR: "):
            if severity in line:
                return line.partition(severity)[2].strip()
    return lines[-1] if lines else ""


def list_pods(invocation: Invocation) -> list[Pod]:
    """Return the PostgreSQL and pooler pods, sorted by name. Raises StepFailed."""
    kubectl = invocation.kubectl
    items = pod_objects(kubectl, invocation.installation, ALL)
    return sorted((pod_of(item, tuple(kubectl.command())) for item in items), key=lambda pod: pod.name)


def pod_objects(kubectl: Kubectl, installation: Installation, components: Sequence[str]) -> list[Any]:
    """Return the Pod objects of these components. Raises StepFailed."""
    with as_step_failure(installation.cluster):
        return list(kubectl.get("pods", installation.selector(*components))["items"])


def pod_of(item: Mapping[str, Any], kubectl: tuple[str, ...]) -> Pod:
    """Convert a Pod object. The container is found by its name, because a service mesh may put its own first."""
    name = own_container(item)
    ports = [
        port for one in item["spec"]["containers"] if one["name"] == name for port in one.get("ports", ())
    ]
    return Pod(
        item["metadata"]["name"],
        kubectl,
        name,
        tuple(one["ip"] for one in item["status"].get("podIPs", ())),
        item["status"].get("phase", "Pending"),
        next((port["containerPort"] for port in ports if port.get("name") == "postgres"), Pod.port),
    )
