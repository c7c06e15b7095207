"""A small model of the Google Cloud APIs that gcloud calls for kube-flask. It keeps one project's state.

It accepts every well-formed request, and finishes every operation at once. It knows nothing of Google's own checks.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote, urlsplit

from kube_flask.gke.tests.examples import SETTINGS, ZONES

APIS = {
    **{
        api: f"{api}/"
        for api in ("artifactregistry", "cloudresourcemanager", "container", "iam", "serviceusage")
    },
    "compute": "compute/v1/",
}
"""The path of each API's endpoint."""
PROJECT, REGION = SETTINGS.project, SETTINGS.region
HERE = f"projects/{PROJECT}/locations/{REGION}"
NEW_PROJECT_QUOTAS = {"CPUS": 24, "CPUS_ALL_REGIONS": 12, "SSD_TOTAL_GB": 250, "IN_USE_ADDRESSES": 8}
Json = dict[str, Any]


@dataclass(frozen=True)
class Request:
    """A request that changes something."""

    line: str
    """The method and the path, such as `DELETE iam/v1/projects/...`."""
    body: Json


class GoogleApis(ThreadingHTTPServer):
    """The server. `unknown` collects the requests for which it has no answer."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.changes: list[Request] = []
        self.unknown: list[str] = []
        self.services: list[str] = []
        self.accounts: list[Json] = []
        self.repositories: list[Json] = []
        self.clusters: list[Json] = []
        self.images: list[str] = []
        self.policies: dict[str, Json] = {}
        self.disks: dict[str, Json] = {}
        self.instances: dict[str, Json] = {}
        self._operation: Json = {}
        """The latest operation of Compute Engine."""

    def zonal(self, zone: str, kind: str, name: str, **fields: Any) -> Json:
        """Return a resource of Compute Engine."""
        link = f"{self.url}/compute/v1/projects/{PROJECT}/zones/{zone}"
        return {"name": name, "zone": link, "selfLink": f"{link}/{kind}/{name}", **fields}

    def answer(self, method: str, path: str, body: Json) -> Json | None:
        """Return the response's body, or None for an unknown request."""
        api, _, rest = path.removeprefix("/").split("/", 2)
        if rest.endswith(":getIamPolicy"):
            return self.policies.get(api, {"etag": "AA=="})
        if method != "GET" and "/operations/" not in rest:
            self.changes.append(Request(f"{method} {api} {rest}", body))
        if rest.endswith(":setIamPolicy"):
            self.policies[api] = body["policy"]
            return self.policies[api]
        found: Json | None = getattr(self, f"_{api}")(method, rest.split("/")[2:], body)
        return found

    def _cloudresourcemanager(self, method: str, path: list[str], body: Json) -> Json | None:
        return {"projectId": PROJECT, "projectNumber": "1234", "lifecycleState": "ACTIVE"}

    def _serviceusage(self, method: str, path: list[str], body: Json) -> Json | None:
        match method, path:
            case "GET", ["services"]:
                found = [{"name": one, "config": {"name": one}, "state": "ENABLED"} for one in self.services]
                return {"services": found}
            case "GET", ["services", name]:
                return {"name": name, "state": "ENABLED" if name in self.services else "DISABLED"}
            case "POST", ["services:batchEnable"]:
                self.services += body["serviceIds"]
                return {"name": "operations/done", "done": True}
        return None

    def _iam(self, method: str, path: list[str], body: Json) -> Json | None:
        match method, path:
            case "GET", ["serviceAccounts"]:
                return {"accounts": self.accounts}
            case "POST", ["serviceAccounts"]:
                email = f"{body['accountId']}@{PROJECT}.iam.gserviceaccount.com"
                name = f"projects/{PROJECT}/serviceAccounts/{email}"
                self.accounts.append(body["serviceAccount"] | {"email": email, "name": name})
                return self.accounts[-1]
            case "DELETE", ["serviceAccounts", email]:
                self.accounts = [one for one in self.accounts if one["email"] != email]
                return {}
        return None

    def _artifactregistry(self, method: str, path: list[str], body: Json) -> Json | None:
        name, done = f"{HERE}/repositories/{SETTINGS.name}", {"name": f"{HERE}/operations/1", "done": True}
        match method, path[2:]:
            case "GET", [] if not path[1:]:
                return {"locations": [{"name": HERE, "locationId": REGION}]}
            case "GET", ["repositories"]:
                return {"repositories": self.repositories}
            case "GET", ["repositories", _]:
                return self.repositories[0]
            case "GET", ["repositories", _, "dockerImages"]:
                images = [one.rpartition(":") for one in self.images]
                digest = f"@sha256:{'0' * 64}"
                return {
                    "dockerImages": [
                        {
                            "name": f"{name}/dockerImages/{image.rpartition('/')[2]}{digest}",
                            "uri": image + digest,
                            "tags": [tag],
                        }
                        for image, _, tag in images
                    ]
                }
            case "POST", ["repositories"]:
                self.repositories.append(body | {"name": name})
                return done
            case "DELETE", ["repositories", _]:
                self.repositories.clear()
                return done
            case "GET", ["operations", _]:
                return done | {"response": {"name": name}}
        return None

    def _container(self, method: str, path: list[str], body: Json) -> Json | None:
        done = {"name": "operation-1", "status": "DONE", "zone": REGION}
        match method, path[2:]:
            case "GET", ["clusters"]:
                return {"clusters": self.clusters}
            case "GET", ["clusters", _] if self.clusters:
                return self.clusters[0]
            case "POST", ["clusters"]:
                self._create_cluster(body["cluster"])
                return done
            case "DELETE", ["clusters", _]:
                self.clusters.clear()
                self.instances.clear()
                return done
            case "GET", ["operations"]:
                return {}
            case "GET", ["operations", _]:
                return done
        return None

    def _create_cluster(self, cluster: Json) -> None:
        state = {"status": "RUNNING", "location": REGION, "zone": REGION, "endpoint": "127.0.0.1"}
        versions = dict.fromkeys(("currentMasterVersion", "currentNodeVersion"), "1.36.1-gke.1000")
        link = {"selfLink": f"{self.url}/container/v1/{HERE}/clusters/{cluster['name']}"}
        self.clusters.append(
            cluster | state | versions | link | {"masterAuth": {"clusterCaCertificate": "AA=="}}
        )
        labels = {"goog-k8s-cluster-name": cluster["name"], "goog-k8s-cluster-location": REGION}
        for zone in cluster["locations"]:
            group = {"items": [{"key": "created-by", "value": f"instanceGroupManagers/group-{zone}"}]}
            node = f"node-{zone}"
            self.instances[node] = self.zonal(
                zone,
                "instances",
                node,
                status="RUNNING",
                labels=labels,
                metadata=group,
                networkInterfaces=[{"networkIP": "10.0.0.2"}],
            )

    def _compute(self, method: str, path: list[str], body: Json) -> Json | None:
        quotas = [{"metric": name, "limit": limit, "usage": 0} for name, limit in NEW_PROJECT_QUOTAS.items()]
        match method, path:
            case "GET", [] | ["regions", _]:
                return {"name": PROJECT, "quotas": quotas}
            case "GET", ["zones"]:
                link = f"{self.url}/compute/v1/projects/{PROJECT}/zones"
                return {
                    "items": [{"name": one, "status": "UP", "selfLink": f"{link}/{one}"} for one in ZONES]
                }
            case "GET", ["aggregated", kind]:
                return {"items": {f"zones/{ZONES[0]}": {kind: list(getattr(self, kind).values())}}}
            case "GET", ["zones", _, "disks" | "instances" as kind, name]:
                return getattr(self, kind).get(name, {})  # type: ignore[no-any-return]
            case "POST", ["zones", _, "disks", name, "setLabels"]:
                self.disks[name]["labels"] = body["labels"]
            case "DELETE", ["zones", _, "disks", name]:
                del self.disks[name]
            case "POST", ["zones", _, "instances", name, "reset" | "start"]:
                self.instances[name]["status"] = "RUNNING"
            case "POST", ["zones", _, "instanceGroupManagers", _, "recreateInstances"]:
                pass
            case "GET", ["zones", zone, "instanceGroupManagers", name]:
                return self.zonal(zone, "instanceGroupManagers", name)
            case _, ["zones", _, "operations", *_]:
                return self._operation
            case _:
                return None
        self._operation = self.zonal(path[1], "operations", "operation-1", status="DONE") | {
            "operationType": "delete" if method == "DELETE" else path[-1],
            "targetLink": self.zonal(*path[1:4])["selfLink"],
        }
        return self._operation


class _Handler(BaseHTTPRequestHandler):
    server: GoogleApis

    def _handle(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        path = re.sub("/+", "/", unquote(urlsplit(self.path).path))
        is_known = path.split("/")[1] in APIS
        found = self.server.answer(self.command, path, json.loads(body or "{}")) if is_known else None
        if found is None:
            self.server.unknown.append(f"{self.command} {self.path}")
        text = json.dumps({"error": {"code": 400, "message": self.path}} if found is None else found).encode()
        self.send_response(400 if found is None else 200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST = do_DELETE = _handle

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing."""
