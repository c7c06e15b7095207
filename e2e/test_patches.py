"""A patch adds a sidecar and a variable, and the external Service opens and closes by an apply."""

from __future__ import annotations

import json
import sys
from functools import partial
from pathlib import Path

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.platform import query
from e2e.support.waiting import eventually
from kube_flask.base import manifests
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.kind.apply import APPLY

pytestmark = [pytest.mark.full, pytest.mark.deploy, pytest.mark.only_on("kind")]

NODE_PORTS = {5432: 30436, 5433: 30437, 6432: 30438}
FILE = "0003-pgpool.k8s.yaml"
ROLLOUT_S = 120


def synthesize(settings: Settings, folder: Path) -> Path:
    """Synthesize the deployed manifests with the patches and a NodePort Service, and return the pooler's file."""
    images = manifests.image_names(manifests.documents(manifests.folder(settings)))
    [image] = (one for one in images if "/pgpool:" in one)
    sidecar = {
        "name": "sidecar",
        "image": image,
        "command": ["sh", "-c", "trap exit TERM; sleep infinity & wait"],
        "resources": {"limits": {"memory": "32Mi"}},
    }
    containers = [{"name": "pgpool", "env": [{"name": "PATCHED", "value": "yes"}]}, sidecar]
    ports = [{"port": port, "nodePort": node_port} for port, node_port in NODE_PORTS.items()]
    own = {
        "images": {"tag": dict(one.rsplit("/", 1)[-1].split(":") for one in images if "/" in one)},
        # The tests' clients connect to one node, which may have no pooler pod.
        "pgpool": {"service_type": "NodePort", "external_traffic": "Cluster"},
        "patches": {
            "Deployment/pgpool": {"spec": {"template": {"spec": {"containers": containers}}}},
            "Service/pgpool-external": {"spec": {"ports": ports}},
        },
    }
    (folder / "own.json").write_text(json.dumps(own))
    synth = [
        sys.executable,
        "-m",
        "synth",
        "--preset",
        settings.preset,
        "--settings",
        str(folder / "own.json"),
    ]
    Shell(folder / "log").run([*synth, *settings.synth, "--out", folder / "out"], cwd=settings.root)
    return folder / "out" / FILE


def wait_for_poolers(kubectl: Kubectl, containers: list[str], within: float) -> None:
    """Wait until exactly two pooler pods exist, each with these containers ready."""

    def ready() -> list[list[str]]:
        pods = kubectl.get("pods", "--selector=app.kubernetes.io/name=pgpool")
        return [
            sorted(one["name"] for one in pod["status"].get("containerStatuses", ()) if one["ready"])
            for pod in pods
        ]

    eventually(ready, lambda found: found == [containers] * 2, within=within)


def test_patched_poolers_serve_clients_outside_the_cluster(
    target: KindTarget, kubectl: Kubectl, settings: Settings, tmp_path: Path
) -> None:
    patched, host = synthesize(settings, tmp_path), target.access.clients.pgpool[0].host
    try:
        kubectl(*APPLY[settings.preset], f"--filename={patched}")
        wait_for_poolers(kubectl, ["pgpool", "sidecar"], ROLLOUT_S)
        assert kubectl("exec", "deployment/pgpool", "--", "printenv", "PATCHED").strip() == "yes"
        assert kubectl("exec", "deployment/pgpool", "--container=sidecar", "--", "id", "-u").strip() == "999"
        for port, node_port in NODE_PORTS.items():
            ask = partial(query, target, Endpoint(host, node_port), "outside", "SELECT pg_is_in_recovery()")
            eventually(ask, [(port == 5433,)].__eq__, within=DEADLINES.api_call)
    finally:
        kubectl(*APPLY[settings.preset], f"--filename={manifests.folder(settings) / FILE}")
        wait_for_poolers(kubectl, ["pgpool"], ROLLOUT_S)
    closed = kubectl.get("service", "pgpool-external")["spec"]
    assert closed["type"] == "ClusterIP"
    assert [port for port in closed["ports"] if "nodePort" in port] == []
