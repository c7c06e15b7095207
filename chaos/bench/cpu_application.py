"""Measures the demo application's CPU time per request, beside that of a minimal Flask application."""

from __future__ import annotations

import copy
import json
import time
import uuid
from collections.abc import Mapping
from contextlib import closing
from functools import partial
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from kube_flask.base.kubectl import Kubectl
from kube_flask.base.settings import Settings
from kube_flask.chaos.bench import overhead
from kube_flask.chaos.bench.plan import CPU, OURS, REQUEST
from kube_flask.chaos.bench.platforms import KubeFlask
from kube_flask.chaos.bench.session import Outcome, Session, wait_healthy
from kube_flask.chaos.clients.scheduling import at_once
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.kube import COMPONENT
from kube_flask.chaos.target import MARK, TargetError, retry_call
from kube_flask.chaos.targets.kubernetes import LABELS

REAL, PLAIN = "todo", "plain"
"""The components of the demo application's pods and of the minimal application's."""
PORT, NODE_PORT = 8000, 30435
RUN_S, CLIENTS, READS = 6, 4, 4
PROGRAM = Path(__file__).with_name("plain_todo.py")
COMMAND = (
    'printf %s "$PROGRAM" > /dev/shm/plain_todo.py; PYTHONPATH=/dev/shm:$PYTHONPATH exec python3 -m gunicorn'
    f" --bind [::]:{PORT} --workers 2 --worker-class gthread --threads 128 --worker-tmp-dir /dev/shm"
    " --access-logfile - plain_todo:app"
)


def objects(deployment: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return copies of the demo application's pods that run the minimal application, and their Service.

    They are bare pods with the chaos suite's labels, so that `kube-flask chaos heal` removes them after a `kill -9`.
    """
    labels, pod = {COMPONENT: PLAIN, **LABELS}, copy.deepcopy(deployment["spec"]["template"]["spec"])
    [container] = pod["containers"]
    container |= {"command": ["sh", "-c", COMMAND], "readinessProbe": container["startupProbe"]}
    container["env"].append({"name": "PROGRAM", "value": PROGRAM.read_text()})
    pod.pop("affinity", None)
    pod.pop("topologySpreadConstraints", None)
    service = {"type": "NodePort", "selector": labels, "ports": [{"port": PORT, "nodePort": NODE_PORT}]}
    pods = [("Pod", f"{PLAIN}-{number}", pod) for number in range(deployment["spec"]["replicas"])]
    return [
        {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "labels": labels}, "spec": spec}
        for kind, name, spec in (*pods, ("Service", PLAIN, service))
    ]


def measure(session: Session, runs: int, ours: KubeFlask, settings: Settings) -> None:
    """Run the missing measurements. Raises RunError, TargetError and KubectlError."""
    wait_healthy([ours], session.progress)
    kubectl, todo = Kubectl(settings.namespaced_kubectl, new_session=True), ours.clients.addresses.todo
    assert todo, "the caller has checked that the demo application is deployed"
    ports = {REAL: todo.port, PLAIN: NODE_PORT}
    items = json.dumps(
        {"apiVersion": "v1", "kind": "List", "items": objects(kubectl.get("deployment", REAL))}
    )

    def run_once(*_: str) -> Outcome:
        figures = {}
        for name, port in ports.items():
            before = overhead.usage(ours, {name: name})
            requests = served(todo.host, port)
            cpu_s = overhead.spent(before, overhead.usage(ours, {name: name})).cpu_s
            figures[f"cpu_ms.{name}"] = round(1000 * cpu_s / requests, 3)
            figures[f"per_s.{name}"] = round(requests / RUN_S, 1)
        return Outcome(figures, ", ".join(f"{name} {value:g}" for name, value in figures.items()))

    session.progress.step(f"{CPU}: starting a minimal application")
    try:
        kubectl.run("apply", "--filename=-", stdin=items)
        ready = (
            "--for=condition=Ready",
            f"--selector={COMPONENT}={PLAIN}",
            f"--timeout={DEADLINES.healthy:.0f}s",
        )
        kubectl.run("wait", "pods", *ready, timeout_s=DEADLINES.healthy + 10)
        for port in ports.values():
            # The first requests open the database connections, and a new NodePort takes a moment to work.
            retry_call(partial(served, todo.host, port), TargetError, DEADLINES.service)
        session.repeat(CPU, runs, [REQUEST], [OURS], run_once)
    finally:
        kubectl.run("delete", "--ignore-not-found", "--filename=-", stdin=items, timeout_s=DEADLINES.healthy)


def served(host: str, port: int) -> int:
    """Send requests for RUN_S seconds, and return how many. Raises TargetError if one fails."""
    try:
        return sum(at_once([partial(_client, host, port, time.monotonic() + RUN_S)] * CLIENTS))
    except (OSError, HTTPException) as error:
        raise TargetError(f"A request to {host}:{port} failed: {error}.") from error


def _client(host: str, port: int, until: float) -> int:
    """Create a todo and read it READS times, until the given time. Return the number of requests."""
    headers, requests = {"Content-Type": "application/json"}, 0
    with closing(HTTPConnection(host, port, timeout=30)) as connection:

        def request(method: str, path: str, body: object = None) -> Any:
            connection.request(method, path, json.dumps(body) if body else None, headers)
            response = connection.getresponse()
            text = response.read()
            if response.status >= 300:
                raise HTTPException(f"{method} {path} returned {response.status}")
            if seen := response.headers.get("Todo-Seen"):
                headers["Todo-Seen"] = seen
            return json.loads(text)

        while time.monotonic() < until:
            todo = request("POST", "/api/todos", {"title": f"{MARK}-{uuid.uuid4()}"})
            for _ in range(READS):
                request("GET", f"/api/todos/{todo['todo_id']}")
            requests += 1 + READS
    return requests
