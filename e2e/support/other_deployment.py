"""A small deployment beside the test platform, used with kubectl and `kube-flask status` as a user would."""

import base64
import json
import os
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from e2e.support.deletions import remove_finalizers
from e2e.support.kubectl import Kubectl
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.health import STATUS
from kube_flask.images import builder

SMALL = ("--preset=single-node", "--set=todo.enabled=false", "--set=backup.kind=none")
GUARDS = (
    "validatingwebhookconfigurations,validatingadmissionpolicies,validatingadmissionpolicybindings,"
    "priorityclasses"
)
"""The kinds of a deployment's cluster-scoped objects, for kubectl."""
IN_FIRST_POD = ("exec", "postgres-0", "--container=postgres", "--")


@dataclass(frozen=True)
class OtherDeployment:
    """A deployment whose manifests are in `folder`/`out`. Synth writes no failpoints to `dist`."""

    settings: Settings
    kubectl: Kubectl
    folder: Path
    namespace: str
    name: str = ""
    out: str = "dist"

    def __call__(self, *arguments: str) -> str:
        """Run kubectl in the deployment's namespace. Raises Refused."""
        return self.kubectl(f"--namespace={self.namespace}", *arguments)

    @property
    def files(self) -> str:
        """The option of kubectl that names the manifests."""
        return f"--filename={self.folder / self.out}"

    def _options(self, sets: tuple[str, ...]) -> list[str]:
        """Return the options for these settings, with the images that the nodes have."""
        tags = [f"images.tag.{image}={tag}" for image, tag in builder.loaded_tags(self.settings).items()]
        version = f"postgres.version={self.settings.major}"
        every = [f"namespace={self.namespace}", f"name={self.name}", version, *tags, *sets]
        return [*SMALL, *(f"--set={one}" for one in every), f"--out={self.folder / self.out}"]

    def synth(self, *sets: str, options: Sequence[str] = (), root: Path | None = None) -> None:
        """Write the manifests. root: the sources of another release, whose synth then runs."""
        done = self._run(
            sys.executable, "-m", "synth", *options, *self._options(sets), cwd=root or self.settings.root
        )
        assert done.returncode == 0, done.stderr

    def apply(self, *sets: str) -> None:
        """Write the manifests and apply them."""
        self.synth(*sets)
        self("apply", "--server-side", self.files)

    def deploy(self, *sets: str, options: Sequence[str] = ()) -> subprocess.CompletedProcess[str]:
        """Run `kube-flask deploy`, which also waits until the deployment is ready."""
        return self._kube_flask("deploy", "--no-build", *options, *self._options(sets))

    def status(self) -> subprocess.CompletedProcess[str]:
        """Run `kube-flask status` with the options for any cluster."""
        return self._kube_flask("status", f"--namespace={self.namespace}", f"--name={self.name}")

    def rotate(self, *options: str) -> subprocess.CompletedProcess[str]:
        """Run `kube-flask rotate`."""
        return self._kube_flask("rotate", *options, f"--namespace={self.namespace}", f"--name={self.name}")

    def restore_test(self) -> subprocess.CompletedProcess[str]:
        """Run `kube-flask restore --test`."""
        return self._kube_flask("restore", "--test", f"--namespace={self.namespace}", f"--name={self.name}")

    def _kube_flask(self, *words: str) -> subprocess.CompletedProcess[str]:
        cluster = f"--kubeconfig={self.settings.kubeconfig}", f"--context={self.settings.context}"
        return self._run(sys.executable, "-m", "kube_flask", *words, *cluster, cwd=self.settings.root)

    def follow(self, advice: str) -> None:
        """Run the command in the output of `status`, as it is printed."""
        [command] = [line for line in advice.splitlines() if line.startswith("    kubectl ")]
        done = self._run("sh", "-c", command, cwd=self.folder)
        assert done.returncode == 0, done.stderr

    def psql(self, pod: str, statement: str, database: str = "shop") -> str:
        """Run a statement as the superuser in an instance's pod, and return its rows as text. Raises Refused."""
        psql = "psql", "-qAt", f"--dbname={database}", f"--command={statement}"
        return self("exec", pod, "--container=postgres", "--", *psql).strip()

    def sql(self, pod: str, query: str) -> Any:
        """Return the result of a query that selects one JSON value."""
        return json.loads(self.psql(pod, query, "postgres"))

    def as_client(self, statement: str) -> str:
        """Run a statement in the declared database `shop` as an application does, through the poolers."""
        url = base64.b64decode(self("get", "secret/db-shop", "--output=jsonpath={.data.LIBPQ_URL}")).decode()
        psql = (
            "timeout",
            f"{DEADLINES.service:.0f}",
            "psql",
            "--no-psqlrc",
            "-qAt",
            url,
            f"--command={statement}",
        )
        return self(*IN_FIRST_POD, *psql).strip()

    def report(self) -> Any:
        """Return the output of `ha status --json`, whether or not the cluster is healthy."""
        return json.loads(self(*IN_FIRST_POD, "sh", "-c", STATUS))

    def healthy_primary(self) -> str:
        """Wait until `ha status` reports a healthy cluster, and return its primary."""
        report = eventually(self.report, lambda seen: seen["healthy"], within=DEADLINES.healthy)
        [name] = [node["name"] for node in report["nodes"] if node["role"] == "primary"]
        return str(name)

    def _run(self, *command: str, cwd: Path) -> subprocess.CompletedProcess[str]:
        path = f"{self.settings.root / '.venv' / 'bin'}{os.pathsep}{os.environ['PATH']}"
        return subprocess.run(
            command,
            cwd=cwd,
            env=os.environ | {"PATH": path},
            capture_output=True,
            text=True,
            timeout=DEADLINES.healthy,
            check=False,
        )


def uninstall(kubectl: Kubectl, namespace: str, *names: str) -> None:
    """Delete a namespace with its data, and the cluster-scoped objects of its deployments, also those with `names`."""
    if kubectl("get", "namespace", namespace, "--ignore-not-found"):
        kubectl("annotate", "namespace", namespace, "kube-flask/volumes=delete", "--overwrite")
        kubectl("delete", "namespace", namespace, "--wait=false")
        kubectl("delete", f"--namespace={namespace}", "pods", "--all", "--grace-period=1", "--wait=false")
        ours = f"--selector=app.kubernetes.io/instance in ({','.join((namespace, *names))})"
        remove_finalizers(kubectl, ours)
        kubectl("delete", GUARDS, ours, "--wait=false")


def wait_deleted(kubectl: Kubectl, namespace: str) -> None:
    """Wait until a namespace no longer exists, so that the next test can create it."""
    eventually(
        lambda: kubectl("get", "namespace", namespace, "--ignore-not-found"),
        "".__eq__,
        within=DEADLINES.healthy,
    )
