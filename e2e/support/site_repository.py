"""A backup repository in a namespace of its own, which outlives both sites. It counts requests, and can refuse pods."""

import json
from dataclasses import dataclass

import yaml

from e2e.support.other_deployment import OtherDeployment
from kube_flask.chaos.deadlines import DEADLINES

PASSPHRASE = "create", "secret", "generic", "kube-flask-backup", "--from-literal=password=of-both-sites"
ALLOWED, REQUESTS = "/tmp/allowed", "/tmp/requests"
SERVER = f"""
import pathlib
from ha.__main__ import main
from ha.backup.s3 import s3_server

allowed, requests = pathlib.Path("{ALLOWED}"), open("{REQUESTS}", "a", buffering=1)

def address(of):
    return of[0].rpartition(":")[2]

s3_server.Server.verify_request = lambda _, __, of: not allowed.exists() or address(of) in allowed.read_text().split()
s3_server.Handler.log_request = lambda handler, *_: requests.write(address(handler.client_address) + "\\n")
main(["store"])
"""
"""The built-in S3 server, with a list of allowed addresses and a line for each request."""


@dataclass(frozen=True)
class SiteRepository:
    """The backup pod of a deployment whose other objects are left out."""

    deployment: OtherDeployment

    def install(self) -> None:
        """Start the repository."""
        self.deployment.synth("backup.kind=volume")
        files = (self.deployment.folder / self.deployment.out).glob("*.yaml")
        found = {
            (one["kind"], one["metadata"]["name"]): one
            for file in files
            for one in yaml.safe_load_all(file.read_text())
        }
        [container] = found["StatefulSet", "backup"]["spec"]["template"]["spec"]["containers"]
        container["command"] = ["/opt/kube-flask/bin/python3", "-c", SERVER]
        items = [found["ConfigMap", "ha"], found["Service", "backup"], found["StatefulSet", "backup"]]
        file = self.deployment.folder / "repository.json"
        file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
        self.deployment("create", "namespace", self.deployment.namespace)
        self.deployment(*PASSPHRASE)
        self.deployment("create", f"--filename={file}")
        self.deployment("rollout", "status", "statefulset/backup", f"--timeout={DEADLINES.healthy}s")

    def remove(self) -> None:
        """Remove the repository with its backups."""
        self.deployment(
            "delete", "namespace", self.deployment.namespace, "--ignore-not-found", "--wait=false"
        )

    def shell(self, script: str) -> str:
        """Run a script in the repository's pod."""
        return self.deployment("exec", "backup-0", "--", "sh", "-c", script)

    def allow_only(self, addresses: list[str]) -> None:
        """Refuse the connections of all other pods."""
        self.shell(f"echo {' '.join(addresses)} > {ALLOWED}")

    def allow_all(self) -> None:
        """Accept all connections again."""
        self.shell(f"rm -f {ALLOWED}")

    def requests(self, addresses: list[str]) -> int:
        """Return how many requests these pods have made."""
        return sum(line in addresses for line in self.shell(f"cat {REQUESTS}").splitlines())
