"""Read-your-writes over HTTP: a client's next read shows its write, although standbys serve most reads."""

import json
import re
import threading
import time
import uuid
from collections import Counter
from http.client import HTTPConnection, HTTPException

import pytest

from e2e.conftest import MULTI_NODE, Measured, Recorded
from e2e.support.kubectl import Kubectl
from kube_flask.chaos.experiment import load
from kube_flask.chaos.run import recover
from kube_flask.chaos.target import MARK
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = pytest.mark.todo

CLIENTS, READS = 6, 5
"""The number of clients, and the number of reads after each write."""
BY_STANDBYS = 0.8
"""The minimum share of reads that standbys must serve when there is no fault."""
FAULTS = (
    *("pod-lost", "standby-lost"),
    *(pytest.param(name, marks=MULTI_NODE) for name in ("primary-cut-from-one-standby", "drain")),
)
RESPONSE_S = 25
METRICS = re.compile(r'^todo_reads_total\{by="([^"]+)"\} (\S+)$', re.M)


class Client:
    """An HTTP client that returns the Todo-Seen header like a cookie, and alternates between two connections."""

    def __init__(self, host: str, port: int) -> None:
        self._connections = [HTTPConnection(host, port, timeout=RESPONSE_S) for _ in range(2)]
        self._seen = ""

    def request(self, method: str, path: str, counts: dict[str, str] | None = None) -> dict[str, object]:
        """Send a request and return the response. Retry failures with the same idempotency key."""
        headers = {"Idempotency-Key": uuid.uuid4().hex, "Content-Type": "application/json"}
        for _ in range(RESPONSE_S * 10):
            self._connections.reverse()
            connection = self._connections[0]
            try:
                connection.request(method, path, json.dumps(counts), headers | {"Todo-Seen": self._seen})
                answer = connection.getresponse()
                text = answer.read()
            except OSError, HTTPException:
                connection.close()
            else:
                if answer.status < 500:
                    self._seen = answer.headers.get("Todo-Seen", self._seen)
                    return {"status": answer.status, **json.loads(text or "{}")}
            time.sleep(0.1)
        raise AssertionError(f"no answer to {method} {path}")

    def close(self) -> None:
        for connection in self._connections:
            connection.close()


class Workload:
    """Runs clients that write and read back, until `wanted` reads are done. Collects stale reads."""

    def __init__(self, target: KindTarget, wanted: int) -> None:
        self._where = target.access.clients.addresses.todo
        self._wanted, self.done = wanted, 0
        self.stale: list[str] = []
        self._threads = [threading.Thread(target=self._work, daemon=True) for _ in range(CLIENTS)]

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def wait(self) -> None:
        for thread in self._threads:
            thread.join()

    def _work(self) -> None:
        client = Client(self._where.host, self._where.port)
        todo = client.request("POST", "/api/todos", {"title": f"{MARK}-{uuid.uuid4()}"})
        path = f"/api/todos/{todo['todo_id']}"
        while self.done < self._wanted:
            text = uuid.uuid4().hex
            assert client.request("PATCH", path, {"text": text})["status"] == 200
            for number in range(READS):
                if (shown := client.request("GET", path).get("text")) != text:
                    self.stale.append(f"read {number + 1} after the write of {text} showed {shown}")
            self.done += READS
        client.request("DELETE", path)
        client.close()


def answered_by(kubectl: Kubectl) -> Counter[str]:
    """Count the reads by the role that served them, from the metrics of all application pods."""
    found: Counter[str] = Counter()
    for pod in kubectl.get("pods", "--selector=app.kubernetes.io/name=todo"):
        name, space = pod["metadata"]["name"], pod["metadata"]["namespace"]
        text = kubectl("get", "--raw", f"/api/v1/namespaces/{space}/pods/{name}:9100/proxy/metrics")
        found.update({by: int(float(count)) for by, count in METRICS.findall(text)})
    return found


@pytest.mark.parametrize("wanted", [5_000, pytest.param(100_000, marks=pytest.mark.full)])
def test_reads_are_fresh_and_mostly_served_by_standbys(
    target: KindTarget, kubectl: Kubectl, measured: Measured, wanted: int
) -> None:
    before, began = answered_by(kubectl), time.monotonic()
    workload = Workload(target, wanted)
    workload.start()
    workload.wait()
    counts = answered_by(kubectl) - before
    share = counts["standby"] / counts.total()
    measured("reads", workload.done)
    measured("seconds", round(time.monotonic() - began, 1))
    measured("by_standbys", round(share, 3))
    assert workload.stale == []
    assert share >= BY_STANDBYS, counts


@pytest.mark.full
@pytest.mark.parametrize("name", FAULTS)
def test_reads_are_fresh_during_a_fault(
    target: KindTarget, recorded: Recorded, measured: Measured, name: str
) -> None:
    experiment = load(name).model_copy(update={"workloads": {"todos": 2.0}, "bounds": {}, "targets": {}})
    workload = Workload(target, 10_000)
    with recorded(experiment) as live:
        workload.start()
        live.play(experiment.faults)
        recover(live, experiment)
        workload.wait()
    measured("reads", workload.done)
    assert workload.stale == []
