"""Measures what retries, idempotency keys and standby reads cost, against a minimal Flask application.

The test asserts on CPU time per request. Throughput is only recorded, because it depends on the machine's other load.
"""

import copy
import json
import statistics
import time
import uuid
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path

import pytest
import yaml

from chaos.clients.scheduling import at_once
from chaos.kube import COMPONENT
from chaos.targets.kind import KindTarget
from chaos.targets.target import MARK
from e2e.conftest import BUILD, Measured
from e2e.support.kubectl import Kubectl
from e2e.support.node_ports import PLAIN_TODO_PORT
from e2e.support.processor_time import cpu_seconds

NAME, PORT = "plain", 8000
ROUNDS, ROUND_S, CLIENTS, READS = 6, 6, 4, 4
MAX_CPU_RATIO = 1.4
COMMAND = "PYTHONPATH=/plain:$PYTHONPATH exec python3 -m gunicorn --bind [::]:8000 "
THREADS = "--workers 2 --worker-class gthread --threads 128 --worker-tmp-dir /dev/shm --access-logfile - plain_todo:app"


def manifests(kubectl: Kubectl) -> str:
    """Return manifests that run the baseline application in a copy of the real Deployment, behind a NodePort."""
    real = kubectl.get("deployment", "todo")
    labels, pod = {COMPONENT: NAME}, copy.deepcopy(real["spec"]["template"]["spec"])
    (container,) = pod["containers"]
    container |= {"name": NAME, "command": ["sh", "-c", COMMAND + THREADS]}
    container["readinessProbe"] = container["startupProbe"]
    container["volumeMounts"].append({"name": NAME, "mountPath": "/plain"})
    pod["volumes"].append({"name": NAME, "configMap": {"name": NAME}})
    del pod["affinity"], pod["topologySpreadConstraints"]
    spec = {
        "replicas": real["spec"]["replicas"],
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }
    port = {"port": PORT, "nodePort": PLAIN_TODO_PORT}
    program = (Path(__file__).parent / "support" / "plain_todo.py").read_text()
    meta = {"metadata": {"name": NAME}}
    return yaml.safe_dump_all(
        [
            {"apiVersion": "v1", "kind": "ConfigMap", "data": {"plain_todo.py": program}} | meta,
            {"apiVersion": "apps/v1", "kind": "Deployment", "spec": spec} | meta,
            {
                "apiVersion": "v1",
                "kind": "Service",
                "spec": {"type": "NodePort", "selector": labels, "ports": [port]},
            }
            | meta,
        ]
    )


@pytest.fixture
def plain(target: KindTarget, kubectl: Kubectl) -> Iterator[tuple[str, int]]:
    """Deploy the baseline application, and yield its host and port."""
    file = BUILD / "plain-todo.yaml"
    file.parent.mkdir(exist_ok=True)
    file.write_text(manifests(kubectl))
    kubectl("apply", "--filename", str(file))
    try:
        kubectl("rollout", "status", f"deployment/{NAME}", "--timeout=60s")
        yield target.access.clients.addresses.todo.host, PLAIN_TODO_PORT
    finally:
        kubectl("delete", "--filename", str(file), "--wait=false")


def served(host: str, port: int) -> int:
    """Send requests for ROUND_S seconds, READS reads per write, and return how many were served."""
    found: list[int] = []
    until = time.monotonic() + ROUND_S

    def client() -> None:
        connection, headers = HTTPConnection(host, port, timeout=30), {"Content-Type": "application/json"}

        def request(method: str, path: str, body: object = None) -> dict[str, int]:
            connection.request(method, path, json.dumps(body) if body else None, headers)
            answer = connection.getresponse()
            text = answer.read()
            assert answer.status < 300, text
            found.append(answer.status)
            if seen := answer.headers.get("Todo-Seen"):
                headers["Todo-Seen"] = seen
            todo: dict[str, int] = json.loads(text)
            return todo

        while time.monotonic() < until:
            todo = request("POST", "/api/todos", {"title": f"{MARK}-{uuid.uuid4()}"})
            for _ in range(READS):
                request("GET", f"/api/todos/{todo['todo_id']}")
        connection.close()

    at_once([client] * CLIENTS)
    return len(found)


@pytest.mark.full
def test_the_application_uses_little_more_cpu_than_a_minimal_one(
    target: KindTarget, kubectl: Kubectl, plain: tuple[str, int], measured: Measured
) -> None:
    real = target.access.clients.addresses.todo
    where = {"todo": (real.host, real.port), NAME: plain}
    for address in where.values():
        # Warm up: the first requests open the database connections.
        served(*address)
    used, rates = dict.fromkeys(where, 0.0), {name: list[float]() for name in where}
    for _ in range(ROUNDS):
        for name, address in where.items():
            pods = [pod.name for pod in target.access.kube.pods(name) if pod.is_available]
            before = cpu_seconds(kubectl, *pods)
            rates[name].append(served(*address) / ROUND_S)
            used[name] += cpu_seconds(kubectl, *pods) - before
    each_ms = {label: 1000 * used[label] / ROUND_S / sum(rates[label]) for label in where}
    for name, label in zip(("real", "plain"), where, strict=True):
        measured(f"{name}_requests_per_s", round(statistics.median(rates[label]), 1))
        measured(f"{name}_processor_ms", round(each_ms[label], 2))
    ours, theirs = each_ms.values()
    assert ours <= MAX_CPU_RATIO * theirs
