"""One installation: its files as the manifests would mount them, and its pods."""

from __future__ import annotations

import base64
import http.client
import json
import os
import shutil
import signal
import subprocess
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import ha.__main__
from e2e.lifecycle import bucket, namespaces
from e2e.lifecycle.bucket import ROOT
from e2e.lifecycle.certificates import secret_files
from e2e.lifecycle.clock import publish
from e2e.lifecycle.ledger import PROGRESS, Violation
from e2e.lifecycle.namespaces import GATEWAY, POSTGRES, Done, mount

AGENT_PORT, TOKEN = 8008, "token"
NAMESPACE = "kube-flask"
"""Both sites have this namespace, each in its own Kubernetes cluster."""
CA_CERTIFICATES = Path("/templates")
"""The folder with the CA certificate of each Kubernetes cluster."""
CONFIG = {
    **{"cluster": "kube-flask", "port": 5432, "agent_port": AGENT_PORT},
    "postgres": {"max_connections": 60, "shared_buffers_mb": 16},
    "timing": {
        **{"profile": "safe", "monitor_interval_s": 1, "reconnect_attempts": 3, "reconnect_interval_s": 1},
        **{"connect_timeout_s": 1, "election_rerun_s": 3, "wal_sender_timeout_s": 3},
    },
    "pgpool": {
        **{"num_init_children": 10, "pcp_port": 9898},
        **{"connect_timeout_ms": 1000, "search_primary_timeout_s": 30},
    },
}
BACKUP = {
    **{
        "kind": "volume",
        "host": bucket.HOST,
        "port": bucket.PORT,
        "bucket": bucket.BUCKET,
        "region": "us-east-1",
    },
    **{"every_h": 24, "full_every_d": 7, "keep_d": 14, "lose_at_most_s": 60, "test_every_d": 0},
}
SECRETS = {
    **{f"secrets/{role}-password": role for role in ("postgres", "repmgr", "monitor")},
    **{
        "secrets/read-token": TOKEN,
        "secrets/peer-token": f"peer-{TOKEN}",
        "backup/password": bucket.PASSPHRASE,
    },
}


def agent_status(address: str) -> dict[str, Any]:
    """Return an agent's status, or an empty dict if it does not answer."""
    try:
        with closing(http.client.HTTPConnection(address, AGENT_PORT, timeout=1.5)) as connection:
            connection.request("GET", "/status", headers={"Authorization": f"Bearer {TOKEN}"})
            return dict(json.loads(connection.getresponse().read()))
    except (OSError, ValueError, http.client.HTTPException):
        return {}


def neighbours(address: str) -> dict[str, str]:
    """Return the addresses of the installation that has a pod at this one, by pod."""
    return dict(json.loads((ROOT / f"{address.rpartition('.')[0]}.json").read_text()))


def copy_tree(source: Path, target: Path) -> None:
    """Replace `target` with a copy of `source`. Most of a WAL segment is zeros, which then take no memory."""
    shutil.rmtree(target, ignore_errors=True)
    subprocess.run(["cp", "--archive", "--sparse=always", source, target], check=True)


def own_folder(path: Path) -> Path:
    """Create a folder for the user postgres unless it exists."""
    path.mkdir(parents=True, exist_ok=True)
    os.chown(path, POSTGRES, POSTGRES)
    return path


class Pod:
    """One instance, or the Job that runs `ha COMMAND`. `pid` is its first process's, or 0 while the pod is down."""

    def __init__(self, installation: Installation, ordinal: int, command: str = "node") -> None:
        self._installation, self._command = installation, command
        self.name = f"{'postgres' if command == 'node' else command}-{ordinal}"
        self.address = f"{installation.subnet}.{ordinal + 1}"
        self.host = f"{self.name}.postgres.{installation.namespace}.svc.cluster.local"
        self.volume = installation.volumes / self.name
        self._network = namespaces.create_host(self.address)
        self.pid = self.wait_status = 0

    def __str__(self) -> str:
        return f"{self._installation.name}/{self.name}"

    def start(self) -> None:
        """Start the agent unless it runs, and wait for the pod's mounts, which a command in the pod needs."""
        if not self.pid:
            own_folder(self.volume)
            # The child closes its descriptors once it has mounted everything, or when it exits.
            reader, writer = os.pipe()
            with open(os.devnull, "rb") as nothing, open(self.log, "ab") as log:
                self.pid = namespaces.fork_init(self._boot, nothing, log, log)
            os.close(writer)
            with open(reader, "rb") as mounted:
                mounted.read()

    @property
    def log(self) -> Path:
        """The file with the output of the agent and PostgreSQL."""
        return ROOT / "logs" / f"{self._installation.name}-{self.name}.log"

    def _boot(self) -> int:
        files = self._installation.files
        os.setns(self._network, os.CLONE_NEWNET)
        mount(self.volume, "/var/lib/postgresql")
        mount("tmpfs", "/run/postgresql", "tmpfs", f"uid={POSTGRES},gid={POSTGRES}")
        mount(files, "/etc/kube-flask")
        mount(files / "account", "/run/secrets/kubernetes.io/serviceaccount")
        for name in ("hosts", "resolv.conf"):
            mount(files / name, f"/etc/{name}")
        print("--- the pod starts")
        return self._as_postgres(partial(ha.__main__.main, [self._command]))

    def _as_postgres(self, main: Callable[[], int]) -> int:
        os.closerange(3, 1024)
        # A restore of block incremental backups takes a request for each file, and most of the S3 server's CPU time.
        os.environ.update(POD_NAME=self.name, HOME="/var/lib/postgresql", PGBACKREST_REPO1_BLOCK="n")
        namespaces.drop_privileges()
        os.chdir("/var/lib/postgresql")
        return main()

    def run(self, program: str, *arguments: str, typed: str = "") -> Done:
        """Run a command in the pod."""
        if program == "ha":
            main = partial(ha.__main__.main, arguments)
        else:
            main = partial(subprocess.call, [program, *arguments])
        return namespaces.capture(
            partial(namespaces.run_beside, self.pid, partial(self._as_postgres, main)), typed
        )

    def send(self, number: signal.Signals) -> None:
        """Send a signal to the agent, if it runs."""
        if self.pid:
            os.kill(self.pid, number)

    def kill(self) -> None:
        """Kill all processes of the pod."""
        if self.pid:
            self.send(signal.SIGKILL)
            namespaces.wait(self.pid)
            self.pid = 0

    def has_exited(self) -> bool:
        """Return whether the pod is down."""
        if self.pid and (exited := os.waitpid(self.pid, os.WNOHANG))[0]:
            self.pid, self.wait_status = 0, exited[1]
        return not self.pid

    def status(self) -> dict[str, Any]:
        """Return the agent's status, or an empty dict. Raises Violation if the agent has crashed."""
        if self.pid and self.has_exited():
            raise Violation(PROGRESS, f"the agent of {self} has exited: {self.log.read_text()[-300:]}")
        return agent_status(self.address) if self.pid else {}


class Installation:
    """The pods of one namespace. cluster: the name of its Kubernetes cluster. settings: further keys of ha.json."""

    def __init__(
        self, name: str, number: int, size: int, *, cluster: str, namespace: str, settings: Mapping[str, Any]
    ) -> None:
        self.name, self.cluster, self.namespace, self.settings = name, cluster, namespace, settings
        self.subnet = f"10.0.{number}"
        self.files, self.volumes = ROOT / name, ROOT / "state" / name
        self.pods = [Pod(self, ordinal) for ordinal in range(size)]
        (ROOT / f"{self.subnet}.json").write_text(json.dumps({pod.name: pod.address for pod in self.pods}))
        domain = f"{namespace}.svc.cluster.local"
        config = {
            **CONFIG,
            **{
                "members": [pod.host for pod in self.pods],
                "sync_standbys": size // 2,
                "pools": f"pgpool.{domain}",
            },
            **settings,
            "backup": BACKUP | settings.get("backup", {}),
        }
        self.config_map = {
            "ha.json": json.dumps(config),
            "databases.json": json.dumps({"databases": {}, "roles": {}}),
            "parameters.json": json.dumps({"log_connections": "on"}),
        }
        hosts = ["127.0.0.1 localhost", f"{GATEWAY} {bucket.HOST} pgpool.{domain} pgpool-peers.{domain}"]
        hosts += [f"{pod.address} {pod.host} {pod.name}" for pod in self.pods]
        self._write({f"config/{name}": text for name, text in self.config_map.items()})
        self._write({**SECRETS, "hosts": "\n".join([*hosts, ""]), "resolv.conf": ""})
        tls = secret_files([f"pgpool.{domain}", f"*.postgres.{domain}"])
        self._write({f"tls/{name}": text for name, text in tls.items()})
        self.create_account(uuid.uuid5(uuid.NAMESPACE_DNS, name))

    def _write(self, files: Mapping[str, str]) -> None:
        for name, text in files.items():
            (self.files / name).parent.mkdir(parents=True, exist_ok=True)
            (self.files / name).write_text(text)

    def mount_credentials(self, files: Mapping[str, str]) -> None:
        """Replace files of the Secret of backup.credentials, as the kubelet does while the pods run."""
        for name, text in files.items():
            publish(self.files / "backup" / name, text)

    def resolve(self, other: Installation) -> None:
        """Make the pods of another namespace reachable by name, as they are in one Kubernetes cluster."""
        with (self.files / "hosts").open("a") as hosts:
            hosts.writelines(f"{pod.address} {pod.host}\n" for pod in other.pods)

    def create_account(self, uid: uuid.UUID) -> None:
        """Write the files of a ServiceAccount with this uid."""
        account = {"namespace": self.namespace, "serviceaccount": {"name": "postgres", "uid": str(uid)}}
        claims = (
            base64.urlsafe_b64encode(json.dumps({"kubernetes.io": account}).encode()).decode().rstrip("=")
        )
        ca = (CA_CERTIFICATES / f"{self.cluster}.crt").read_text()
        files = {"namespace": self.namespace, "token": f"e30.{claims}.unsigned", "ca.crt": ca}
        self._write({f"account/{name}": text for name, text in files.items()})

    @property
    def running(self) -> list[Pod]:
        """The pods that are up."""
        return [pod for pod in self.pods if pod.pid]

    def start(self) -> None:
        """Start the pods that are down."""
        for pod in self.pods:
            pod.start()

    def kill(self) -> None:
        """Kill all pods at the same moment."""
        for pod in self.pods:
            pod.send(signal.SIGKILL)
        for pod in self.pods:
            pod.kill()

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Stop all processes during the block, so that a copy of the volumes is of one instant."""
        for pod in self.running:
            namespaces.signal_all(pod.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            for pod in self.running:
                namespaces.signal_all(pod.pid, signal.SIGCONT)

    def primary(self) -> tuple[Pod, dict[str, Any]] | None:
        """Return the most recently elected primary and its status."""
        statuses = [(pod, pod.status()) for pod in self.pods]
        primaries = [one for one in statuses if one[1].get("leads") is not None]
        return max(primaries, key=lambda one: one[1]["leads"], default=None)

    def describe(self) -> str:
        """Return what the agents say about themselves, for an error message."""

        def line(pod: Pod) -> str:
            status = pod.status()
            errors = [(status.get(part) or {}).get("error") for part in ("backup", "site")]
            words = filter(None, [status.get("state", "down"), status.get("note"), *errors])
            return f"{pod}: {', '.join(words)}"

        return "; ".join(map(line, self.pods))
