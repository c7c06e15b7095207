"""The Kubernetes API client: its choice of context, its conversion of objects, and its error messages."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, cast

import httpx2
import pytest
from lightkube import Client
from lightkube.core.exceptions import ApiError, ConfigError
from lightkube.models.meta_v1 import ObjectMeta
from lightkube.resources.core_v1 import Node, Pod
from lightkube.resources.policy_v1 import PodDisruptionBudget
from msgspec import convert

from kube_flask.base.settings import Settings
from kube_flask.chaos.events import Budget
from kube_flask.chaos.kube import Kube, KubeError, NodeInfo, PodInfo, _api_errors, budget_of, node_of, pod_of
from kube_flask.chaos.targets.kind import controlled

FOREIGN = "gke_my-shop-1234_us-central1_kube-flask"


@contextmanager
def api(requests: list[str]) -> Iterator[str]:
    """Serve a fake API with one pod, and append each request's path to the list."""

    class Api(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requests.append(self.path)
            body = json.dumps({"metadata": {}, "items": [{"metadata": {"name": "postgres-0"}}]}).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Api) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True)
        thread.start()
        yield f"http://127.0.0.1:{server.server_address[1]}"
        server.shutdown()
        thread.join()


@pytest.fixture
def requests(tmp_path: Path) -> Iterator[dict[str, list[str]]]:
    """The requests to each of two fake clusters. The current context is a GKE one, as after running gcloud."""
    requests: dict[str, list[str]] = {"kind-kube-flask": [], FOREIGN: []}
    with ExitStack() as stack:
        urls = {name: stack.enter_context(api(calls)) for name, calls in requests.items()}
        config = {
            "current-context": FOREIGN,
            "clusters": [{"name": name, "cluster": {"server": url}} for name, url in urls.items()],
            "users": [{"name": "me", "user": {}}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": "me"}} for name in urls],
        }
        (tmp_path / "kubeconfig").write_text(json.dumps(config))
        yield requests


def test_kind_target_ignores_the_current_context(tmp_path: Path, requests: dict[str, list[str]]) -> None:
    with controlled(Settings(root=tmp_path, cache=tmp_path)) as control:
        assert [pod.name for pod in control.kube.pods()] == ["postgres-0"]
    assert requests == {"kind-kube-flask": ["/api/v1/namespaces/kube-flask/pods"], FOREIGN: []}


def test_a_kubeconfig_without_the_context_is_refused(tmp_path: Path, requests: dict[str, list[str]]) -> None:
    with pytest.raises(KubeError, match=r"use the context kind-other of .*: Context 'kind-other' not found"):
        Kube(tmp_path / "kubeconfig", "kind-other", "kube-flask")
    assert not any(requests.values())


POD: dict[str, Any] = {
    "metadata": {
        "name": "postgres-1",
        "namespace": "kube-flask",
        "uid": "u1",
        "labels": {"app.kubernetes.io/name": "postgres"},
        "ownerReferences": [
            {
                "apiVersion": "apps/v1",
                "kind": "StatefulSet",
                "name": "postgres",
                "uid": "u0",
                "controller": True,
            }
        ],
    },
    "spec": {"nodeName": "worker", "containers": []},
    "status": {
        "phase": "Running",
        "podIP": "10.244.1.4",
        "conditions": [{"type": "Ready", "status": "True"}],
        "containerStatuses": [
            {
                "containerID": "containerd://c1",
                "image": "i",
                "imageID": "i",
                "name": "postgres",
                "ready": True,
                "restartCount": 0,
            }
        ],
    },
}
REQUEST = httpx2.Request("GET", "https://api.invalid/")


def refusal(code: int) -> ApiError:
    status = {"status": "Failure", "message": f"{code} because", "code": code}
    return ApiError(request=REQUEST, response=httpx2.Response(code, json=status, request=REQUEST))


def test_running_pod_is_converted() -> None:
    assert pod_of(convert(POD, Pod)) == PodInfo(
        name="postgres-1",
        node="worker",
        ip="10.244.1.4",
        ready=True,
        ending=False,
        container_id="c1",
        uid="u1",
        component="postgres",
        namespace="kube-flask",
        owner="StatefulSet",
        phase="Running",
    )


def test_terminating_pod_is_marked() -> None:
    meta = POD["metadata"] | {"deletionTimestamp": "2026-11-24T03:26:38Z"}
    assert pod_of(convert(POD | {"metadata": meta}, Pod)).ending


def test_unscheduled_pod_has_empty_fields() -> None:
    pod = pod_of(convert({"metadata": {"name": "p"}, "spec": {"containers": []}}, Pod))
    assert (pod.node, pod.ip, pod.ready, pod.container_id, pod.owner) == ("", "", False, "", "")


@pytest.mark.parametrize(
    ("status", "seen"),
    [
        (
            {"currentHealthy": 3, "desiredHealthy": 2, "disruptionsAllowed": 1, "expectedPods": 3},
            (3, 2, 1, 3),
        ),
        (
            {"currentHealthy": 2, "desiredHealthy": 2, "disruptionsAllowed": 0, "expectedPods": 3},
            (2, 2, 0, 3),
        ),
        (None, (0, 0, 0, 0)),
    ],
)
def test_disruption_budget_status_is_converted(status: Any, seen: tuple[int, ...]) -> None:
    raw = {"metadata": {"name": "postgres"}} | ({"status": status} if status else {})
    budget = convert(raw, PodDisruptionBudget)
    assert budget_of(budget, 7.0) == Budget("postgres", 7.0, *seen)


def test_node_address_is_the_internal_ip() -> None:
    addresses = [{"type": "Hostname", "address": "worker"}, {"type": "InternalIP", "address": "172.18.0.2"}]
    assert node_of(convert({"status": {"addresses": addresses}}, Node)).address == "172.18.0.2"


def test_a_node_without_an_address_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    kube = object.__new__(Kube)
    monkeypatch.setattr(kube, "node_infos", lambda: [node_of(Node())])
    with pytest.raises(KubeError, match="no InternalIP"):
        kube.nodes()


@pytest.mark.parametrize(
    ("error", "message", "status"),
    [
        (refusal(429), "Cannot evict pod p: 429 because", 429),
        (httpx2.ConnectTimeout("slow"), "Cannot evict pod p: the API server did not answer", 0),
        (ConnectionRefusedError("no"), "Cannot evict pod p: the API server did not answer", 0),
        (ConfigError("no file"), "Cannot evict pod p: no file. Run `kube-flask up`.", 0),
        (
            httpx2.HTTPStatusError("", request=REQUEST, response=httpx2.Response(502, request=REQUEST)),
            "Cannot evict pod p: HTTP 502",
            502,
        ),
    ],
)
def test_error_names_the_request_and_the_reason(error: Exception, message: str, status: int) -> None:
    with pytest.raises(KubeError) as raised, _api_errors("evict pod p"):
        raise error
    assert str(raised.value).startswith(message)
    assert raised.value.status == status


class FailingDelete:
    """A client that lists one object of each kind, and fails to delete it with the given status code."""

    def __init__(self, code: int) -> None:
        self._code = code

    def list(self, kind: type[Any], labels: dict[str, str]) -> list[Any]:
        return [Pod(metadata=ObjectMeta(name="chaos-pgpool", labels=labels))]

    def delete(self, kind: type[Any], name: str) -> None:
        raise refusal(self._code)


def test_delete_labelled_ignores_only_not_found_errors() -> None:
    kube = object.__new__(Kube)
    kube._client = cast(Client, FailingDelete(404))
    assert kube.delete_labelled({"a": "b"}) == ["chaos-pgpool"] * 3
    kube._client = cast(Client, FailingDelete(403))
    with pytest.raises(KubeError, match=r"Cannot delete the Services of .*: 403 because"):
        kube.delete_labelled({"a": "b"})


NODE: dict[str, Any] = {
    "metadata": {"name": "worker"},
    "spec": {"podCIDR": "10.244.1.0/24", "unschedulable": True},
    "status": {
        "addresses": [{"type": "InternalIP", "address": "172.18.0.5"}],
        "conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": "1970-01-01T00:01:00Z"}],
    },
}


def test_cordoned_node_is_unschedulable() -> None:
    found = node_of(convert(NODE, Node))
    assert found == NodeInfo("worker", "172.18.0.5", "10.244.1.0/24", True, 60.0, schedulable=False)


def test_a_node_that_has_only_just_registered_is_not_ready() -> None:
    found = node_of(convert({"metadata": {"name": "worker"}}, Node))
    assert found == NodeInfo("worker", "", "", False, 0.0, schedulable=True)
