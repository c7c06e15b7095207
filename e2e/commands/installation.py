"""An installation that only the tests of the commands use, and the folder from which its user operates it."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import psycopg2
import yaml
from psycopg2.extensions import connection

from e2e.support.documented import APPLY_STEPS, ROOT, CommandRunner
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl
from e2e.support.manual_session import MY
from e2e.support.other_deployment import OtherDeployment
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.restore_experiment import CLOCK
from kube_flask.images import builder

__all__ = ["LEDGER", "NAMESPACE", "PORTS", "SETTLED_S", "Installation"]

NAMESPACE = "commands"
LEDGER = "ledger"
"""The database and role of the continuous writer. The manual's examples work on `shop`."""
PORTS = 5432, 6432
SETTLED_S = 600
"""The timeout for a rollout, a restore or a clone."""
WORKLOADS = f"{NOT_JOB_PODS},app.kubernetes.io/name in (postgres,postgres-reader,pgpool,backup)"
END = "end of the output"


class Installation:
    """Three voting instances, a read replica, two pooler pods and a backup repository."""

    def __init__(self, settings: Settings, kubectl: Kubectl, folder: Path) -> None:
        self.settings, self.folder = settings, folder
        self.kubectl = OtherDeployment(settings, kubectl, folder, NAMESPACE)
        self.runner = CommandRunner(self._environment(), folder=folder)
        self._shells: dict[str, subprocess.Popen[str]] = {}
        self.tags = builder.loaded_tags(settings)
        self.restore_point = ""
        self._login: dict[str, str] = {}
        self._node_ports: dict[int, int] = {}

    def _environment(self) -> dict[str, str]:
        """Return an environment in which a command without a namespace cannot reach another installation."""
        kubeconfig = self.folder / "kubeconfig"
        shutil.copy(self.settings.kubeconfig, kubeconfig)
        config = yaml.safe_load(kubeconfig.read_text())
        for context in config["contexts"]:
            context["context"]["namespace"] = NAMESPACE
        kubeconfig.write_text(yaml.safe_dump(config))
        return {
            "KUBECONFIG": str(kubeconfig),
            # With this cache, `kube-flask` does not know the cluster of `up`, and follows my.yaml.
            "XDG_CACHE_HOME": str(self.folder / "cache"),
            "JSII_RUNTIME_PACKAGE_CACHE_ROOT": str(Path.home() / ".cache/aws/jsii/package-cache"),
            "PATH": os.pathsep.join(map(str, (self.folder / "bin", ROOT / ".venv/bin", os.environ["PATH"]))),
        }

    def write_settings(self, **more: Any) -> None:
        """Write my.yaml: the usual settings, of which `more` replaces whole groups."""
        usual = {
            "preset": "kind",
            "namespace": NAMESPACE,
            "images": {"registry": "kube-flask", "tag": self.tags},
            "postgres": {"version": self.settings.major, "readers": 1},
            "pgpool": {"service_type": "NodePort", "external_traffic": "Cluster"},
            "todo": {"enabled": False},
            "databases": {"shop": {}, LEDGER: {}},
            "roles": {"shop_2": {"twin_of": "shop"}},
        }
        (self.folder / MY).write_text(yaml.safe_dump(usual | more))

    def apply(self, **more: Any) -> None:
        """Apply the usual settings with these changes, and wait for the rollout."""
        self.write_settings(**more)
        synth, apply = APPLY_STEPS
        self.runner.run([synth, f"{apply} --force-conflicts"])
        self.wait_healthy()
        self.find_endpoints()

    def find_endpoints(self) -> None:
        """Look up the writer's password and the NodePorts, which change if the Service is created again."""
        ports = self.get("service/pgpool-external")["spec"]["ports"]
        self._node_ports = {port["port"]: port["nodePort"] for port in ports}
        secret = self.kubectl.kubectl.secret(f"db-{LEDGER}", f"--namespace={NAMESPACE}")
        [node, *_] = self.get("nodes")
        host = next(one["address"] for one in node["status"]["addresses"] if one["type"] == "InternalIP")
        self._login = {"host": host, "user": LEDGER, "dbname": LEDGER, "password": secret["password"]}

    @property
    def password(self) -> str:
        """The writer's password."""
        return self._login["password"]

    def connect(self, port: int) -> connection:
        """Log in from outside the cluster at one of PORTS. Raises psycopg2.Error."""
        timeout = int(DEADLINES.promoted)
        session = psycopg2.connect(port=self._node_ports[port], connect_timeout=timeout, **self._login)
        session.autocommit = True
        return session

    def get(self, *words: str) -> Any:
        """Return the parsed output of `kubectl get`."""
        return self.kubectl.kubectl.get(*words, f"--namespace={NAMESPACE}")

    def pods(self) -> list[str]:
        """Return the names of the PostgreSQL, pooler and backup pods."""
        return [pod["metadata"]["name"] for pod in self.get("pods", WORKLOADS)]

    def report(self) -> Any:
        """Return the output of `ha status --json`."""
        return json.loads(self.shell("postgres-0", "ha status --json 2>/dev/null") or "{}")

    def lineage(self) -> str:
        """Return the current lineage of the backups."""
        return next(node["backup"]["lineage"] for node in self.report()["nodes"] if node["role"] == "primary")

    def primary(self) -> str:
        """Return the primary's name. Raises ValueError unless there is exactly one."""
        [name] = [name for name, role in self._roles().items() if role == "f"]
        return name

    def standbys(self) -> list[str]:
        """Return the names of the voting standbys."""
        return [name for name, role in self._roles().items() if role == "t"]

    def _roles(self) -> dict[str, str]:
        names = (f"postgres-{number}" for number in range(3))
        return {name: self.sql(name, "SELECT pg_is_in_recovery()") for name in names}

    def sql(self, pod: str, statement: str, database: str = "postgres") -> str:
        """Run a statement as the superuser, and return its result or error message."""
        return self.shell(pod, f"psql -XqAt --dbname={database} <<'SQL'\n{statement}\nSQL")

    def write_orders(self) -> str:
        """Create the manual's table `orders` and a restore point, and return a time at which the table has a row."""
        create = "SET ROLE shop; DROP TABLE IF EXISTS orders; CREATE TABLE orders AS SELECT 'a lamp' AS item"
        self.restore_point = f"before-the-migration-{time.time_ns()}"
        point = f"RESET ROLE; SELECT pg_create_restore_point('{self.restore_point}')"
        return self.sql(self.primary(), f"{create}; {point}; {CLOCK}", "shop").splitlines()[-1]

    def wait_healthy(self, within: float = SETTLED_S) -> None:
        """Wait until no rollout is under way, `ha status` exits with 0, and the current lineage has a backup."""
        eventually(self._unfinished, lambda left: not left, within=within)

    def _unfinished(self) -> list[object]:
        for one in self.get("statefulsets,deployments"):
            status, wanted = one["status"], one["spec"]["replicas"]
            counts = {status.get(key, 0) for key in ("replicas", "readyReplicas", "updatedReplicas")}
            if counts != {wanted} or status["observedGeneration"] != one["metadata"]["generation"]:
                return [one["metadata"]["name"], status]
        if ending := [pod for pod in self.get("pods", WORKLOADS) if "deletionTimestamp" in pod["metadata"]]:
            return [f"{pod['metadata']['name']} is terminating" for pod in ending]
        report = self.report()
        if not report.get("healthy"):
            return [report.get("why", "no status")]
        backups = [node["backup"] for node in report["nodes"] if node.get("backup")]
        is_complete = any(one["last_full"] for one in backups) and not any(one["running"] for one in backups)
        return [] if is_complete else [backups]

    def shell(self, pod: str, script: str) -> str:
        """Run a script in a pod and return its output, which is empty if the pod does not run.

        Each pod's shell stays open, because starting kubectl costs more than all checks after a command.
        """
        for _ in range(2):
            if pod not in self._shells:
                command = (
                    *self.kubectl.kubectl.program,
                    f"--namespace={NAMESPACE}",
                    "exec",
                    "-i",
                    pod,
                    "--",
                    "sh",
                )
                pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
                self._shells[pod] = subprocess.Popen(command, text=True, **pipes)
            if (output := _ask(self._shells[pod], script)) is not None:
                return output
            # The shell has ended with its container. A new one may have started.
            self._close(pod)
        return ""

    def _close(self, pod: str) -> None:
        shell = self._shells.pop(pod)
        with suppress(BrokenPipeError), shell:
            shell.kill()

    def close(self) -> None:
        """End the shells."""
        for pod in list(self._shells):
            self._close(pod)


def _ask(shell: subprocess.Popen[str], script: str) -> str | None:
    """Return the script's output, or None if the shell has ended."""
    lines = []
    with suppress(BrokenPipeError):
        bounded = f"timeout {DEADLINES.healthy:.0f} sh -c {shlex.quote(script)} </dev/null 2>&1"
        print(f"{bounded}; echo; echo {END}", file=shell.stdin, flush=True)
        for line in shell.stdout or ():
            if line == f"{END}\n":
                return "".join(lines).strip()
            lines.append(line)
    return None
