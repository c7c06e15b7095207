"""A real image registry with a login: with TLS, or at the same loopback address on this machine and in each kind node.

Docker and containerd use plain HTTP for a loopback address, so neither needs another configuration. One server
then runs in each network namespace, and all of them share one folder.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

import requests

from e2e.support.waiting import eventually
from ha.net import x509
from ha.tests.local_postgres import free_port
from kube_flask.base import tools
from kube_flask.base.shell import Shell

__all__ = ["PASSWORD", "USER", "Registry", "pulled_by", "running", "running_with_tls"]

USER, PASSWORD = "shop", "only-for-this-test"
HASH = "$2y$05$4cCcQtr3mZ0lzlOnqI1HreRPAVH3tC.eMnceeCTkoknxKx8fn/duW"
"""PASSWORD, hashed with bcrypt."""
SERVER = tools.Tool("docker-registry", "docker-registry", "docker-registry, Debian's build of distribution")
CERTS = "/etc/containerd/certs.d"
MANIFESTS = "application/vnd.docker.distribution.manifest.v2+json, application/vnd.oci.image.index.v1+json"


@dataclass(frozen=True)
class Registry:
    """A running registry. `host` includes the port."""

    host: str
    ca: Path | None = None
    """The CA of its certificate, if it has TLS."""

    def get(self, path: str, *, login: bool = True) -> requests.Response:
        """Send a request to the registry's API."""
        auth = (USER, PASSWORD) if login else None
        accept = f"{MANIFESTS}, application/vnd.oci.image.manifest.v1+json"
        url = f"{'https' if self.ca else 'http'}://{self.host}/v2/{path}"
        return requests.get(
            url, auth=auth, headers={"Accept": accept}, verify=str(self.ca) if self.ca else True, timeout=30
        )

    def digests(self, tag: str) -> dict[str, str]:
        """Return the digest of this tag in each repository."""
        names = self.get("_catalog").json()["repositories"]
        return {name: self.get(f"{name}/manifests/{tag}").headers["Docker-Content-Digest"] for name in names}


@contextmanager
def running(folder: Path, nodes: Sequence[str]) -> Iterator[Registry]:
    """Run the registry. On exit, remove its image names from Docker and the nodes, which may share the layers."""
    registry = Registry(f"127.0.0.1:{free_port()}")
    pids = [_output("docker", "inspect", "--format={{.State.Pid}}", node).strip() for node in nodes]
    with ExitStack() as stack:
        stack.callback(_untag, registry, nodes)
        yield stack.enter_context(_serving(registry, folder, {}, pids))


@contextmanager
def running_with_tls(folder: Path, address: str) -> Iterator[Registry]:
    """Run the registry at an address of this machine, with a certificate from a new CA."""
    now, life = datetime.now(UTC), timedelta(days=1)
    ca = x509.new_ca("registry", now, life)
    leaf = x509.leaf([address], now, life, ca)
    files = {"trusted/ca.crt": ca.certificate_pem, "certificate": leaf.certificate_pem, "key": leaf.key_pem}
    (folder / "trusted").mkdir(parents=True)
    for name, text in files.items():
        (folder / name).write_text(text)
    registry = Registry(f"{address}:{free_port()}", folder / "trusted" / "ca.crt")
    tls = {name: str(folder / name) for name in ("certificate", "key")}
    with _serving(registry, folder, {"tls": tls}, ()):
        yield registry


@contextmanager
def pulled_by(registry: Registry, node: str, references: Sequence[str]) -> Iterator[None]:
    """Make a kind node pull images over TLS, and remove them on exit.

    The kubelet cannot pull them, because containerd reads the CAs in certs.d only after a change of its configuration
    and a restart. `ctr` reads them at once.
    """
    folder, inside = f"{CERTS}/{registry.host}", ("docker", "exec", node)
    options = "--local", f"--hosts-dir={CERTS}", f"--user={USER}:{PASSWORD}"
    assert registry.ca
    try:
        _output(
            *inside, "sh", "-c", 'mkdir -p "$0" && echo "$1" > "$0/ca.crt"', folder, registry.ca.read_text()
        )
        for reference in references:
            _output(*inside, "ctr", "--namespace=k8s.io", "images", "pull", *options, reference)
        yield
    finally:
        _output(*inside, "rm", "-rf", folder)
        _untag(registry, [node])


@contextmanager
def _serving(
    registry: Registry, folder: Path, http: Mapping[str, object], pids: Sequence[str]
) -> Iterator[Registry]:
    """Run one server on this machine, and one in the network namespace of each process."""
    folder.mkdir(parents=True, exist_ok=True)
    tools.require(Shell(folder / "install.log"), SERVER)
    (folder / "htpasswd").write_text(f"{USER}:{HASH}\n")
    config = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(folder / "data")}},
        "http": {"addr": registry.host, **http},
        "auth": {"htpasswd": {"realm": "test", "path": str(folder / "htpasswd")}},
    }
    (folder / "config.yml").write_text(json.dumps(config))
    with ExitStack() as stack, (folder / "server.log").open("w") as log:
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
    return subprocess.run(command, check=True, capture_output=True, text=True, timeout=300).stdout
