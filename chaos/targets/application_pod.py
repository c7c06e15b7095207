"""Runs the workload `application` (chaos/clients/application.py) in a pod on kind's control plane node.

No fault hits that node, and it has no pooler pod that its clients could prefer.
"""

# ruff: noqa: D102  Load documents these methods.

from __future__ import annotations

import json
import subprocess
import threading
import uuid
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Self

from lightkube.resources.core_v1 import Pod
from psycopg2.extensions import make_dsn

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.chaos.clients import application
from kube_flask.chaos.clients.postgres import Login
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import Operation, Read
from kube_flask.chaos.history import History
from kube_flask.chaos.kube import Kube
from kube_flask.chaos.observers import recorder
from kube_flask.chaos.observers.on_node import END_S, LOADER, collect, in_container
from kube_flask.chaos.target import Load, TargetError, wait_until
from kube_flask.chaos.targets.kubernetes import LABELS
from kube_flask.kind import load_images
from kube_flask.synth.client_options import LIBPQ_OPTIONS

APPLICATION = {
    application.CONNECT: "an ordinary application in a pod, with only what a role's Secret provides"
}
LIFETIME_S = 7200
"""The pod exits by itself after this time, in case the runner has crashed."""


@dataclass(frozen=True)
class Services:
    """The Services that the application uses, by their names in its namespace. Empty if there is no such Service."""

    write: str
    ports: Sequence[int]
    read: str = ""
    http: str = ""


def load_image(settings: Settings, image: str) -> str:
    """Load an image into the control plane node, and return that node's name. Raises TargetError."""
    node, shell = settings.nodes[0], Shell(settings.logs / "application-image.log")
    try:
        load_images.load(shell, settings, [image], [node])
    except StepFailed as error:
        raise TargetError(f"{image} cannot be loaded into {node}: {error}; see {shell.log}.") from error
    return node


@dataclass(frozen=True)
class ApplicationPod:
    """Where the application runs, and what it connects to. `image` must have Python and psycopg2."""

    kube: Kube
    node: str
    image: str
    services: Services
    login: Login

    def plan(self, run: str, rate: float) -> dict[str, object]:
        """Return the input of the script."""
        services, login, domain = self.services, self.login, f"{self.kube.namespace}.svc.cluster.local"

        def dsn(service: str, port: int) -> str:
            role = {"user": login.user, "password": login.password, "dbname": login.database}
            return make_dsn(None, host=f"{service}.{domain}", port=port, **role, **LIBPQ_OPTIONS)

        return {
            "run": run,
            "rate": rate,
            "write": [dsn(services.write, port) for port in services.ports],
            "read": services.read and dsn(services.read, services.ports[0]),
            "http": services.http and f"http://{services.http}.{domain}/api/todos",
        }

    def start(self, stack: ExitStack) -> str:
        """Create the pod, which `stack` deletes, and return its container's ID. Raises TargetError."""
        name = f"chaos-application-{uuid.uuid4().hex[:6]}"
        spec = {
            "nodeName": self.node,
            "restartPolicy": "Never",
            "automountServiceAccountToken": False,
            "containers": [{"name": "client", "image": self.image, "command": ["sleep", str(LIFETIME_S)]}],
        }
        labels = LABELS | {"kube-flask/client": "true"}
        self.kube.apply(Pod.from_dict({"metadata": {"name": name, "labels": labels}, "spec": spec}))
        stack.callback(self.kube.delete_pod, name, 0)
        if not wait_until(lambda: self.kube.pod(name).ready, DEADLINES.api_call):
            raise TargetError(f"The pod {name} did not start on {self.node}; see `kubectl get events`.")
        return self.kube.pod(name).container_id


class ApplicationLoad:
    """Runs the application, beside the run's `other` clients if there are any."""

    def __init__(
        self, pod: ApplicationPod, rate: float, run: str, history: History, other: Load | None
    ) -> None:
        self._pod, self._plan, self._history, self._other = pod, pod.plan(run, rate), history, other
        self._counts = Counter[str]()
        self._stack, self._ended = ExitStack(), threading.Event()
        self._rates = {application.CONNECT: rate, application.SESSION: float(application.SESSIONS)}
        self._rates |= {application.READ: rate / 2} if pod.services.read else {}
        self._rates |= {application.HTTP: rate} if pod.services.http else {}

    @property
    def rates(self) -> Mapping[str, float]:
        return {**(self._other.rates if self._other else {}), **self._rates}

    def counts(self) -> Mapping[str, int]:
        if self._ended.is_set():
            raise TargetError("The application's script exited unexpectedly; its error is printed above.")
        return {**(self._other.counts() if self._other else {}), **self._counts.copy()}

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            command = in_container(self._pod.node, self._pod.start(stack), ["python3", "-c", LOADER])
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            stack.enter_context(process)
            assert process.stdin is not None
            reader = threading.Thread(target=self._read, args=(process.stdout,), daemon=True)
            reader.start()
            for step in (reader.join, process.kill, lambda: reader.join(END_S), process.stdin.close):
                stack.callback(step)
            script = Path(application.__file__).read_text()
            print(f"{len(script)}\n{script}{json.dumps(self._plan)}", file=process.stdin, flush=True)
            if self._other:
                stack.enter_context(self._other)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def _read(self, lines: IO[str]) -> None:
        try:
            for event in collect(lines, recorder.BOOT.read_text() if recorder.BOOT.exists() else ""):
                self._history.append(event)
                if isinstance(event, Operation | Read):
                    self._counts[event.workload] += event.outcome == "ok"
        finally:
            self._ended.set()
