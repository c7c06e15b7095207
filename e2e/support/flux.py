"""A real Flux, which runs on this machine. As after `flux bootstrap`, it applies a folder of a Git repository."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from e2e.support import flux_programs
from e2e.support.argo_cd import GIT, running
from e2e.support.git_server import REPOSITORY, git_server
from e2e.support.kubectl import Kubectl
from e2e.support.waiting import eventually
from ha.tests.local_postgres import free_port
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["APPLIED", "NAMESPACE", "SOURCE_API", "Flux", "State", "flux"]

NAMESPACE, APPLIED = "flux-system", "cluster"
SOURCE_API = "source.toolkit.fluxcd.io/v1"
KINDS = "helmreleases,kustomizations,helmcharts,helmrepositories,gitrepositories"
SYNCED_S = 2 * DEADLINES.healthy


@dataclass(frozen=True)
class State:
    """The condition Ready of a HelmRelease or Kustomization. `ready` is empty until Flux has seen its last change."""

    revision: str
    ready: str
    message: str


@dataclass(frozen=True)
class Flux:
    """`folder` is the team's clone. The files in `served` are at `url`."""

    kubectl: Kubectl
    folder: Path
    served: Path
    url: str

    def git(self, *arguments: str) -> str:
        """Run git in the clone, and return its output."""
        return subprocess.check_output([*GIT, "-C", self.folder, *arguments], text=True).strip()

    def declare(self, name: str, *objects: Mapping[str, Any]) -> Path:
        """Write a file into the folder that Flux applies, and return its path."""
        file = self.folder / APPLIED / f"{name}.yaml"
        file.write_text(yaml.safe_dump_all(objects))
        return file

    def push(self, subject: str) -> None:
        """Commit and push all files."""
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", f"--message={subject}")
        self.git("push", "--quiet", "--set-upstream", "origin", "main")

    def source(self, name: str) -> dict[str, Any]:
        """Return a GitRepository for the team's repository."""
        spec = {"url": f"{self.url}/{REPOSITORY}", "ref": {"branch": "main"}, "interval": "5s"}
        metadata = {"name": name, "namespace": NAMESPACE}
        return {"apiVersion": SOURCE_API, "kind": "GitRepository", "metadata": metadata, "spec": spec}

    def state(self, target: str, namespace: str) -> State:
        """Return the state of an object, such as helmrelease/db. Raises Refused."""
        found = self.kubectl.get(target, f"--namespace={namespace}")
        status, generation = found.get("status", {}), found["metadata"]["generation"]
        current = (one for one in status.get("conditions", ()) if one.get("observedGeneration") == generation)
        ready: Any = next((one for one in current if one["type"] == "Ready"), {})
        return State(
            status.get("lastAttemptedRevision", ""), ready.get("status", ""), ready.get("message", "")
        )

    def wait(
        self, target: str, namespace: str = NAMESPACE, until: Callable[[State], bool] | None = None
    ) -> State:
        """Wait until an object has tried the last commit, and is ready or else satisfies `until`."""
        # The version of a chart has this much of the commit's hash.
        head, is_done = self.git("rev-parse", "HEAD")[:12], until or (lambda now: now.ready == "True")
        return eventually(
            lambda: self.state(target, namespace),
            lambda now: head in now.revision and is_done(now),
            within=SYNCED_S,
        )

    def wait_applied(self) -> None:
        """Wait until Flux has applied the declared objects of the last commit."""
        self.wait(f"kustomization/{NAMESPACE}")


@contextmanager
def flux(settings: Settings, kubectl: Kubectl, folder: Path) -> Iterator[Flux]:
    """Run Flux with a new repository, cloned in `folder`. On exit, remove Flux, but not what it has installed."""
    programs = [flux_programs.program(settings, name) for name in flux_programs.CONTROLLERS]
    definitions = [f"--filename={flux_programs.definitions(settings, one.name)}" for one in programs]
    logs = settings.root / "build" / "flux"
    logs.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flux-")))
        for name in ("served", "artifacts"):
            (work / name).mkdir()
        made = Flux(kubectl, folder, work / "served", stack.enter_context(git_server(work / "served")))
        kubectl("create", "namespace", NAMESPACE)
        stack.callback(kubectl, "delete", "namespace", NAMESPACE)
        kubectl("create", *definitions)
        stack.callback(kubectl, "delete", *definitions)
        kubectl("wait", "--for=condition=Established", *definitions)
        stack.callback(_remove_finalizers, kubectl)
        (work / "kubeconfig").write_text(kubectl("config", "view", "--minify", "--flatten"))
        environment = {"KUBECONFIG": str(work / "kubeconfig"), "HOME": str(work), "TMPDIR": str(work)}
        for program in programs:
            stack.enter_context(running(_command(program, work), logs, program.name, environment))
        _bootstrap(made)
        yield made


def _command(program: Path, work: Path) -> list[str]:
    """Return a controller's command. Only the server of the artifacts listens, on the loopback address."""
    command = [str(program), "--metrics-addr=0", "--health-addr=0", "--log-encoding=console"]
    if program.name != "source-controller":
        return command
    address = f"127.0.0.1:{free_port()}"
    storage = f"--storage-path={work / 'artifacts'}", f"--storage-addr={address}"
    return [*command, *storage, f"--storage-adv-addr={address}"]


def _bootstrap(made: Flux) -> None:
    made.git("init", "--quiet", "--initial-branch=main")
    made.git("remote", "add", "origin", str(made.served / REPOSITORY))
    (made.folder / APPLIED).mkdir()
    source = {"kind": "GitRepository", "name": NAMESPACE}
    kustomization = {
        "apiVersion": "kustomize.toolkit.fluxcd.io/v1",
        "kind": "Kustomization",
        "metadata": {"name": NAMESPACE, "namespace": NAMESPACE},
        "spec": {"interval": "10m", "path": f"./{APPLIED}", "prune": True, "sourceRef": source},
    }
    file = made.declare(NAMESPACE, made.source(NAMESPACE), kustomization)
    made.push("Bootstrap Flux")
    made.kubectl("create", f"--namespace={NAMESPACE}", f"--filename={file}")
    made.wait_applied()


def _remove_finalizers(kubectl: Kubectl) -> None:
    """Let Flux's objects be deleted without its controllers, as `flux uninstall` does."""
    for one in kubectl.get(KINDS, "--all-namespaces"):
        target = f"--namespace={one['metadata']['namespace']}", one["kind"], one["metadata"]["name"]
        kubectl("patch", *target, "--type=merge", '--patch={"metadata": {"finalizers": null}}')
