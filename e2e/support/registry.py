"""A real image registry with a login, at the same loopback address on this machine and in each kind node.

Docker and containerd use plain HTTP for a loopback address, so neither needs another configuration. One server
runs in each network namespace, and all of them share one folder.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import requests

from cluster import tools
from cluster.shell import Shell
from e2e.support.waiting import eventually
from ha.tests.local_postgres import free_port

__all__ = ["PASSWORD", "USER", "Registry", "running"]

USER, PASSWORD = "shop", "only-for-this-test"
HASH = "$2y$05$4cCcQtr3mZ0lzlOnqI1HreRPAVH3tC.eMnceeCTkoknxKx8fn/duW"
"""PASSWORD, hashed with bcrypt."""
SERVER = tools.Tool("docker-registry", "docker-registry", "docker-registry, Debian's build of distribution")
MANIFESTS = "application/vnd.docker.distribution.manifest.v2+json, application/vnd.oci.image.index.v1+json"


@dataclass(frozen=True)
class Registry:
    """A running registry. `host` includes the port."""

    host: str

    def get(self, path: str, *, login: bool = True) -> requests.Response:
        """Send a request to the registry's API."""
        auth = (USER, PASSWORD) if login else None
        accept = f"{MANIFESTS}, application/vnd.oci.image.manifest.v1+json"
        return requests.get(
            f"http://{self.host}/v2/{path}", auth=auth, headers={"Accept": accept}, timeout=30
        )

    def digests(self, tag: str) -> dict[str, str]:
        """Return the digest of this tag in each repository."""
        names = self.get("_catalog").json()["repositories"]
        return {name: self.get(f"{name}/manifests/{tag}").headers["Docker-Content-Digest"] for name in names}


@contextmanager
def running(folder: Path, nodes: Sequence[str]) -> Iterator[Registry]:
    """Run the registry. On exit, remove its image names from Docker and the nodes, which may share the layers."""
    folder.mkdir(parents=True, exist_ok=True)
    tools.require(Shell(folder / "install.log"), SERVER)
    registry = Registry(f"127.0.0.1:{free_port()}")
    (folder / "htpasswd").write_text(f"{USER}:{HASH}\n")
    config = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(folder / "data")}},
        "http": {"addr": registry.host},
        "auth": {"htpasswd": {"realm": "test", "path": str(folder / "htpasswd")}},
    }
    (folder / "config.yml").write_text(json.dumps(config))
    pids = [_output("docker", "inspect", "--format={{.State.Pid}}", node).strip() for node in nodes]
    with ExitStack() as stack, (folder / "server.log").open("w") as log:
        stack.callback(_untag, registry, nodes)
        for enter in ([], *(["nsenter", f"--target={pid}", "--net"] for pid in pids)):
            command = [*enter, SERVER.program, "serve", str(folder / "config.yml")]
            server = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
            stack.callback(server.terminate)
        eventually(lambda: registry.get("", login=False).status_code, lambda code: code == 401, within=30)
        yield registry


def _untag(registry: Registry, nodes: Sequence[str]) -> None:
    stores = [(("docker", "image"), "--format={{.Repository}}:{{.Tag}}")]
    stores += [(("docker", "exec", node, "ctr", "--namespace=k8s.io", "images"), "--quiet") for node in nodes]
    for store, only_names in stores:
        if ours := [
            name for name in _output(*store, "ls", only_names).split() if name.startswith(registry.host)
        ]:
            _output(*store, "rm", *ours)


def _output(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True, timeout=120).stdout
