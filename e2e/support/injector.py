"""A mutating webhook that changes the pods of one namespace, as log shippers, Vault's agent and tracers do."""

from __future__ import annotations

import base64
import copy
import json
import ssl
import subprocess
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from e2e.support.kubectl import Kubectl
from e2e.support.pod_policy import create
from e2e.support.waiting import eventually
from ha.net import x509

__all__ = ["SHIPPER", "injecting"]

SHIPPER = "a-log-shipper"
"""An ordinary container that never exits. It comes first in the pod's spec, and in its status."""
CLOSED = "127.0.0.1:9"
VARIABLES = {
    **dict.fromkeys(("HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"), f"http://{CLOSED}"),
    "PYTHONPATH": "/injected",
    "PGHOST": "/injected",
    "PGPORT": "9",
    **dict.fromkeys(("PGUSER", "PGPASSWORD", "PGDATABASE"), "injected"),
}
TOKEN = {"projected": {"sources": [{"serviceAccountToken": {"path": "token", "audience": "vault"}}]}}


def injected(original: dict[str, Any]) -> dict[str, Any]:
    """Return the pod with more containers, volumes and variables, all ahead of its own."""
    pod = copy.deepcopy(original)
    spec, own = pod["spec"], pod["spec"]["containers"][0]
    like_own = {key: own[key] for key in ("image", "imagePullPolicy", "securityContext") if key in own}
    # It has none of the pod's mounts, so a command that runs in it by mistake fails.
    waits = like_own | {"command": ["sh", "-c", "trap 'exit 0' TERM; sleep infinity & wait"]}
    for one in (*spec["containers"], *spec.get("initContainers", ())):
        one["env"] = [
            *({"name": name, "value": value} for name, value in VARIABLES.items()),
            *one.get("env", ()),
        ]
        one["volumeMounts"] = [{"name": "injected", "mountPath": "/injected"}, *one.get("volumeMounts", ())]
    spec["containers"].insert(0, waits | {"name": SHIPPER})
    spec["initContainers"] = [
        like_own | {"name": "a-vault-init", "command": ["true"]},
        waits | {"name": "a-proxy", "restartPolicy": "Always"},
        *spec.get("initContainers", ()),
    ]
    spec["volumes"] = [
        {"name": "injected", "emptyDir": {}},
        {"name": "a-token", **TOKEN},
        *spec.get("volumes", ()),
    ]
    pod["metadata"].setdefault("annotations", {})["kubectl.kubernetes.io/default-container"] = SHIPPER
    return pod


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        pod = injected(request["object"])
        patch = [{"op": "replace", "path": f"/{part}", "value": pod[part]} for part in ("metadata", "spec")]
        response = {
            "uid": request["uid"],
            "allowed": True,
            "patchType": "JSONPatch",
            "patch": _encoded(patch),
        }
        body = json.dumps(review | {"response": response}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing."""


def _encoded(value: object) -> str:
    return base64.b64encode((value if isinstance(value, str) else json.dumps(value)).encode()).decode()


def _host_address(node: str) -> str:
    """Return this machine's address in the network of a kind node."""
    gateway = "--format={{range .NetworkSettings.Networks}}{{.Gateway}}{{end}}"
    return subprocess.run(
        ["docker", "inspect", gateway, node], capture_output=True, text=True, check=True
    ).stdout.strip()


@contextmanager
def injecting(kubectl: Kubectl, namespaces: Sequence[str], folder: Path) -> Iterator[None]:
    """Serve the webhook from this process, for the new pods of these namespaces, which need not exist yet."""
    address, name = _host_address(kubectl.get("nodes")[0]["metadata"]["name"]), f"{namespaces[0]}-injector"
    chosen = {"key": "kubernetes.io/metadata.name", "operator": "In", "values": [*namespaces, name]}
    pair = x509.leaf([address], datetime.now(UTC), timedelta(days=1))
    (folder / "webhook.pem").write_text(pair.certificate_pem + pair.key_pem)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "webhook.pem")
    with ThreadingHTTPServer((address, 0), _Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        webhook = {
            "name": "injector.example.org",
            "clientConfig": {
                "url": f"https://{address}:{server.server_port}",
                "caBundle": _encoded(pair.certificate_pem),
            },
            "rules": [
                {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
            ],
            "namespaceSelector": {"matchExpressions": [chosen]},
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }
        head = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration"}
        trial = "run", "trial", f"--namespace={name}", "--image=none", "--dry-run=server", "--output=json"
        try:
            kubectl("create", "namespace", name)
            create(kubectl, head | {"metadata": {"name": name}, "webhooks": [webhook]})
            eventually(lambda: kubectl(*trial), lambda pod: SHIPPER in pod, within=30)
            yield
        finally:
            kubectl(
                "delete", "mutatingwebhookconfiguration,namespace", name, "--ignore-not-found", "--wait=false"
            )
            server.shutdown()
