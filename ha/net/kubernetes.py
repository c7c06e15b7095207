"""The Kubernetes API client of all pods, which logs in as the pod's ServiceAccount. No failover needs it."""

from __future__ import annotations

import base64
import json
import os
import ssl
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import urllib3

__all__ = ["ACCOUNT", "ANSWER_S", "APIS", "ApiError", "KubernetesApi"]

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
ANSWER_S = 5.0
PART_OF = "app.kubernetes.io/part-of"
COPY_OF = "kube-flask/copy-of"
APIS = {"Job": "apis/batch", "Deployment": "apis/apps", "StatefulSet": "apis/apps"}
"""The path of each kind that is not in the core API group."""
PRIORITY_LEVEL = "X-Kubernetes-PF-PriorityLevel-UID"
NO_ANSWER = (OSError, ValueError, urllib3.exceptions.HTTPError)


class ApiError(OSError):
    """A request to the API server failed.

    `answered` is true if the server refused it, and `status` is then the HTTP status.
    """

    def __init__(self, text: str, *, answered: bool = False, status: int = 0) -> None:
        super().__init__(text)
        self.answered, self.status = answered, status


class KubernetesApi:
    """Sends requests over one shared connection, one at a time. Every method raises ApiError on failure."""

    _silent_since: float | None = None

    def __init__(
        self, account: Path = ACCOUNT, part_of: str = "kube-flask", timeout_s: float = ANSWER_S
    ) -> None:
        """`part_of` is the label that identifies the deployment, for the Secrets that this client creates."""
        self._account, self._part_of, self._timeout_s = account, part_of, timeout_s
        self._pool: urllib3.HTTPSConnectionPool | None = None
        self._lock = threading.Lock()

    @property
    def silent_s(self) -> float:
        """For how long no request has been answered; 0 if the last one was, and outside Kubernetes."""
        since = self._silent_since
        return (
            0.0 if since is None or "KUBERNETES_SERVICE_HOST" not in os.environ else time.monotonic() - since
        )

    def priority_level_uid(self) -> str:
        """Return the UID of the PriorityLevelConfiguration that serves this pod's requests, or "" without one.

        Each cluster generates its own. API Priority and Fairness names it in every response, so this needs no rights.
        """
        with self._exchange("GET /version"):
            answer = self._request("GET", "/version")
        if answer.status != HTTPStatus.OK:
            why = f"the API server said {answer.status}"
            raise ApiError(f"GET /version: {why}", answered=True, status=answer.status)
        return answer.headers.get(PRIORITY_LEVEL, "")

    def config_map(self, name: str) -> dict[str, str]:
        """Return the data of a ConfigMap of this namespace."""
        return self._call("GET", f"configmaps/{name}").get("data") or {}

    def cluster_ip(self, service: str) -> str:
        """Return the cluster IP of a Service of this namespace."""
        return str(self._call("GET", f"services/{service}")["spec"].get("clusterIP", ""))

    def endpoints(self, service: str) -> dict[str, Any]:
        """Return a Service's Endpoints. EndpointSlices have generated names, to which a Role cannot be limited."""
        return self._call("GET", f"endpoints/{service}")

    def patch_pod_status(self, name: str, patch: Mapping[str, Any]) -> None:
        """Patch a pod's status subresource, which accepts annotations too. Conditions are merged by their type."""
        self._call("PATCH", f"pods/{name}/status", patch)

    def annotate(self, name: str, annotations: Mapping[str, str | None]) -> None:
        """Set a pod's annotations; None removes one. An agent may patch only the status subresource."""
        self.patch_pod_status(name, {"metadata": {"annotations": annotations}})

    def warn(self, pod: str, uid: str, reason: str, message: str) -> None:
        """Record an Event of the type Warning for a pod. `kubectl describe` finds it by the UID."""
        self.record_event({"kind": "Pod", "name": pod, "uid": uid}, "Warning", reason, message)

    def record_event(self, about: Mapping[str, str], level: str, reason: str, message: str) -> None:
        """Record an Event for the object of the core API group with the `kind`, `name` and `uid` in `about`."""
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        event = {
            "metadata": {"generateName": f"{about['name']}."},
            "involvedObject": {"apiVersion": "v1", "namespace": self._namespace(), **about},
            "source": {"component": "kube-flask"},
            "type": level,
            "reason": reason,
            "message": message,
        }
        self._call("POST", "events", event | {"firstTimestamp": now, "lastTimestamp": now, "count": 1})

    def claim(self, name: str) -> dict[str, Any]:
        """Return a PersistentVolumeClaim of this namespace."""
        return self._call("GET", f"persistentvolumeclaims/{name}")

    def resize_claim(self, name: str, version: str, size: str, *, dry_run: bool = False) -> None:
        """Request a size for a claim. That fails with status 409 if its resourceVersion has changed."""
        change = {
            "metadata": {"resourceVersion": version},
            "spec": {"resources": {"requests": {"storage": size}}},
        }
        self._call("PATCH", f"persistentvolumeclaims/{name}{'?dryRun=All' * dry_run}", change)

    def secret(self, name: str) -> tuple[dict[str, bytes], bool]:
        """Return the values of a Secret of this namespace, and whether the platform made it."""
        reply = self._call("GET", f"secrets/{name}")
        labels = reply["metadata"].get("labels") or {}
        # The label has the same prefix as the Secret's name: `shop-kube-flask` for `shop-db-orders`.
        prefix, found, rest = labels.get(PART_OF, "").rpartition("kube-flask")
        return _values(reply), bool(found) and not rest and name.startswith(prefix)

    def secret_unless_copy(self, name: str) -> dict[str, bytes] | None:
        """Return a Secret's values, or None if it is a copy that the agents of this namespace write."""
        reply = self._call("GET", f"secrets/{name}")
        copy_of = (reply["metadata"].get("annotations") or {}).get(COPY_OF)
        return None if copy_of == f"{self._namespace()}/{name}" else _values(reply)

    def change_secret(self, name: str, values: Mapping[str, str | None]) -> None:
        """Set these keys of a Secret, remove those whose value is None, and leave its other keys unchanged."""
        removed = {key: None for key, text in values.items() if text is None}
        written = {key: text for key, text in values.items() if text is not None}
        self._call(
            "PATCH", f"secrets/{name}", {"stringData": written} | ({"data": removed} if removed else {})
        )

    def versioned_secret(self, name: str) -> tuple[dict[str, bytes], str]:
        """Return a Secret's values and resourceVersion. Both are empty if it does not exist."""
        reply = self.get(f"secrets/{name}")
        return (_values(reply), reply["metadata"]["resourceVersion"]) if reply else ({}, "")

    def replace_tls_secret(self, name: str, values: Mapping[str, str], version: str) -> None:
        """Create or update a TLS Secret. The update fails with status 409 if its version has changed."""
        if version:
            self._call(
                "PATCH", f"secrets/{name}", {"metadata": {"resourceVersion": version}, "stringData": values}
            )
            return
        metadata = self._new_metadata(name)
        self._call(
            "POST", "secrets", {"metadata": metadata, "type": "kubernetes.io/tls", "stringData": values}
        )

    def metadata(self, kind: str, name: str) -> dict[str, Any]:
        """Return the metadata of an object of this namespace."""
        return dict(self._call("GET", f"{kind.lower()}s/{name}", api=APIS.get(kind, "api"))["metadata"])

    def reference(self, kind: str, name: str) -> dict[str, str]:
        """Return an ownerReference to an object of the core API group."""
        return {"apiVersion": "v1", "kind": kind, "name": name, "uid": self.metadata(kind, name)["uid"]}

    def set_owner(self, kind: str, name: str, owner: Mapping[str, str]) -> None:
        """Make `owner` the object's only owner, so that the garbage collector deletes the object with it."""
        change = {"metadata": {"ownerReferences": [owner]}}
        self._call("PATCH", f"{kind.lower()}s/{name}", change, api=APIS.get(kind, "api"))

    def create_marker(self, name: str, owner: Mapping[str, str]) -> None:
        """Create an empty ConfigMap that exists as long as `owner` does. Status 409 means that the name is taken."""
        self._call(
            "POST", "configmaps", {"metadata": self._new_metadata(name) | {"ownerReferences": [owner]}}
        )

    def _new_metadata(self, name: str) -> dict[str, Any]:
        return {"name": name, "labels": {"app.kubernetes.io/name": "kube-flask", PART_OF: self._part_of}}

    def delete_finished_jobs(self, labels: str) -> None:
        """Delete the succeeded Jobs with these labels, and their pods."""
        query = {"labelSelector": labels, "fieldSelector": "status.successful=1"}
        self._call(
            "DELETE", f"jobs?{urlencode(query | {'propagationPolicy': 'Background'})}", api="apis/batch"
        )

    def get(self, what: str, api: str = "api") -> dict[str, Any]:
        """Return an object or list of this namespace, such as `pods/NAME`, or {} if it does not exist."""
        try:
            return self._call("GET", what, api=api)
        except ApiError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return {}

    def send(self, method: str, path: str, body: Any = None) -> tuple[int, dict[str, Any]]:
        """Send a request to any path, and return the status and the body. Raises ApiError only without an answer."""
        with self._exchange(f"{method} {path}"):
            return self._answer(method, path, body)

    def _namespace(self) -> str:
        return (self._account / "namespace").read_text().strip()

    def _call(self, method: str, what: str, body: Any = None, api: str = "api") -> dict[str, Any]:
        with self._exchange(f"{method} {what}"):
            status, reply = self._answer(method, f"/{api}/v1/namespaces/{self._namespace()}/{what}", body)
        if status not in (HTTPStatus.OK, HTTPStatus.CREATED):
            why = f"the API server said {status}: {reply.get('message')}"
            raise ApiError(f"{method} {what}: {why}", answered=True, status=status)
        return reply

    @contextmanager
    def _exchange(self, what: str) -> Iterator[None]:
        """Hold the connection for one request, and turn a missing answer into an ApiError."""
        with self._lock:
            try:
                yield
            except NO_ANSWER as error:
                self._close()
                self._silent_since = self._silent_since or time.monotonic()
                raise ApiError(f"{what}: the API server does not answer ({error})") from error
            self._silent_since = None

    def _answer(self, method: str, url: str, body: Any) -> tuple[int, dict[str, Any]]:
        answer = self._request(method, url, body)
        return answer.status, dict(answer.json())

    def _request(self, method: str, url: str, body: Any = None) -> urllib3.BaseHTTPResponse:
        # Read the token each time, because the kubelet replaces it every hour.
        token = (self._account / "token").read_text().strip()
        headers = {"Authorization": f"Bearer {token}", "Content-Type": _content_type(method, url)}
        text = json.dumps(body) if body else None
        if self._pool is not None:
            # A load balancer may have dropped the idle connection. urllib3's own retries would repeat a timeout too.
            with suppress(urllib3.exceptions.ProtocolError):
                return self._pool.urlopen(method, url, text, headers)
            self._close()
        self._pool = self._connect()
        return self._pool.urlopen(method, url, text, headers)

    def _connect(self) -> urllib3.HTTPSConnectionPool:
        context = ssl.create_default_context(cafile=self._account / "ca.crt")
        # Python 3.13 also demands an Authority Key Identifier, which some clusters' certificates do not have.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        host, port = os.environ.get("KUBERNETES_SERVICE_HOST"), os.environ.get("KUBERNETES_SERVICE_PORT")
        if not host or not port:
            raise OSError("KUBERNETES_SERVICE_HOST and _PORT are not set")
        return urllib3.HTTPSConnectionPool(
            host, int(port), timeout=self._timeout_s, retries=False, ssl_context=context
        )

    def _close(self) -> None:
        if self._pool is not None:
            self._pool.close()
        self._pool = None


def _content_type(method: str, url: str) -> str:
    """Return a request's Content-Type, which chooses the kind of patch."""
    if method != "PATCH":
        return "application/json"
    if "?fieldManager=" in url:
        return "application/apply-patch+yaml"
    if url.endswith("/status"):
        return "application/strategic-merge-patch+json"
    return "application/merge-patch+json"


def _values(secret: Mapping[str, Any]) -> dict[str, bytes]:
    return {key: base64.b64decode(value) for key, value in (secret.get("data") or {}).items()}
