"""A real Argo CD from conda-forge, which runs on this machine and syncs a Git repository into the cluster."""

from __future__ import annotations

import json
import os
import secrets
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from e2e.support import argo_cd_sandbox
from e2e.support.conda_programs import conda_programs
from e2e.support.documented import gitops_example
from e2e.support.kubectl import Kubectl
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["GIT", "Application", "State", "argo_cd", "documented_application", "programs", "running"]

VERSION, NAMESPACE = "3.4.3", "argo-cd-test"
KINDS = ("Application", "AppProject")
EXCLUDED = {"apiGroups": ["", "discovery.k8s.io"], "kinds": ["Endpoints", "EndpointSlice"]}
"""Argo CD's own installation manifests make it ignore these."""
SANDBOX = "unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child"
GIT = "git", "-c", "user.name=team", "-c", "user.email=team@example.org", "-c", "commit.gpgSign=false"


@dataclass(frozen=True)
class State:
    """What Argo CD shows of an Application. `phase` and `message` are empty unless the last sync was of `revision`."""

    revision: str
    sync: str
    health: str
    phase: str
    message: str
    errors: str
    out_of_sync: list[str]
    is_busy: bool


@dataclass(frozen=True)
class Application:
    """An Application that follows the branch `main` of the Git repository in `folder`."""

    kubectl: Kubectl
    folder: Path
    name: str

    def git(self, *arguments: str) -> str:
        """Run git in the repository, and return its output."""
        return subprocess.check_output([*GIT, "-C", self.folder, *arguments], text=True).strip()

    def create(self, manifest: Mapping[str, Any]) -> None:
        """Create the Application with this manifest's options. It does not retry a sync that has failed."""
        spec = manifest["spec"]
        source = spec["source"] | {"repoURL": self.folder.as_uri()}
        policy = spec["syncPolicy"] | {"retry": {"limit": 0}}
        metadata = manifest["metadata"] | {"name": self.name, "namespace": NAMESPACE}
        spec = spec | {"source": source, "syncPolicy": policy}
        _create(self.kubectl, [{**manifest, "metadata": metadata, "spec": spec}])

    def patch(self, patch: Mapping[str, Any]) -> None:
        """Change the Application."""
        self.kubectl("patch", *self._target, "--type=merge", f"--patch={json.dumps(patch)}")

    def refresh(self) -> None:
        """Have Argo CD read the repository now, as a Git server's webhook does."""
        self.patch({"metadata": {"annotations": {"argocd.argoproj.io/refresh": "normal"}}})

    def terminate(self) -> None:
        """End the running sync, as `argocd app terminate-op` does. The controller may overwrite one request."""

        def request() -> str:
            phase = str(self.kubectl.get(*self._target)["status"]["operationState"]["phase"])
            if phase == "Running":
                self.patch({"status": {"operationState": {"phase": "Terminating"}}})
            return phase

        eventually(request, "Failed".__eq__, within=DEADLINES.served)

    def state(self) -> State:
        """Return the current state."""
        found = self.kubectl.get(*self._target)
        status = found.get("status", {})
        sync, last = status.get("sync", {}), status.get("operationState", {})
        is_current = last.get("operation", {}).get("sync", {}).get("revision") == sync.get("revision")
        resources = status.get("resources", ())
        return State(
            revision=sync.get("revision", ""),
            sync=sync.get("status", ""),
            health=status.get("health", {}).get("status", ""),
            phase=last.get("phase", "") if is_current else "",
            message=last.get("message", "") if is_current else "",
            errors=" ".join(one["message"] for one in status.get("conditions", ())),
            out_of_sync=[
                f"{one['kind']}/{one['name']}" for one in resources if one.get("status") == "OutOfSync"
            ],
            is_busy="operation" in found,
        )

    @property
    def _target(self) -> tuple[str, str]:
        return f"--namespace={NAMESPACE}", f"applications.argoproj.io/{self.name}"


def documented_application(namespace: str) -> Any:
    """Return the manual's Application, with this namespace as its destination."""
    manifest = gitops_example("Application")
    manifest["spec"]["destination"]["namespace"] = namespace
    return manifest


def programs(settings: Settings) -> Path:
    """Return the folder with `argocd` and `redis-server`, after downloading them if the cache lacks them."""
    return conda_programs(settings, f"argo-cd-{VERSION}", f"argocd-cli={VERSION}", "redis-server")


@contextmanager
def argo_cd(
    settings: Settings, kubectl: Kubectl, repository: Path, logs: Path, *tools: Path
) -> Iterator[Application]:
    """Run Argo CD with an empty repository. On exit, remove it, but not the objects that it has synced.

    `tools` are programs that it needs for the repository, such as `helm`.
    """
    folder, application = programs(settings), Application(kubectl, repository, "database")
    application.git("init", "--quiet", "--initial-branch=main")
    logs.mkdir(parents=True, exist_ok=True)
    definitions = [_definition(kind) for kind in KINDS]
    names = [f"customresourcedefinition/{one['metadata']['name']}" for one in definitions]
    with ExitStack() as stack:
        # The path of a Unix socket must be short.
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="argo-cd-")))
        _create(kubectl, [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}])
        stack.callback(kubectl, "delete", f"namespace/{NAMESPACE}", "--wait=false")
        _create(kubectl, definitions)
        stack.callback(kubectl, "delete", *names)
        kubectl("wait", "--for=condition=Established", *names)
        _create(kubectl, _configuration())
        api = work / "api.sock"
        stack.enter_context(running([*kubectl.program, "proxy", f"--unix-socket={api}"], logs, "proxy", {}))
        eventually(api.exists, bool, within=DEADLINES.api_call)
        command = [*SANDBOX, sys.executable, "-I", argo_cd_sandbox.__file__, str(folder), str(api), NAMESPACE]
        controller = logs / "argocd-application-controller.log"
        controller.unlink(missing_ok=True)
        stack.enter_context(running(command, logs, "sandbox", _environment(work, tools)))
        eventually(
            lambda: controller.exists() or (logs / "sandbox.log").read_text(),
            lambda seen: seen is True,
            within=DEADLINES.api_call,
        )
        yield application


@contextmanager
def running(command: Sequence[str], logs: Path, name: str, environment: Mapping[str, str]) -> Iterator[None]:
    """Run a program during the block. The kernel also ends it if the tests are killed."""
    guarded = "setpriv", "--pdeathsig=KILL", *command
    with (
        (logs / f"{name}.log").open("w") as log,
        subprocess.Popen(
            guarded, cwd=logs, env={**os.environ, **environment}, stdout=log, stderr=log
        ) as process,
    ):
        try:
            yield
        finally:
            process.kill()


def _environment(work: Path, tools: Sequence[Path]) -> dict[str, str]:
    """Return the variables with which Argo CD takes the proxy for its own cluster, and writes only to `work`."""
    server = f"http://{argo_cd_sandbox.HOST}:{argo_cd_sandbox.API_PORT}"
    config = {
        "clusters": [{"name": "proxy", "cluster": {"server": server}}],
        "contexts": [{"name": "proxy", "context": {"cluster": "proxy"}}],
        "current-context": "proxy",
    }
    (work / "kubeconfig").write_text(json.dumps(config))
    (work / "plugins").mkdir()
    return {
        "KUBECONFIG": str(work / "kubeconfig"),
        "PATH": os.pathsep.join([*(str(tool.parent) for tool in tools), os.environ["PATH"]]),
        "ARGOCD_FAKE_IN_CLUSTER": "true",
        "ARGOCD_GPG_ENABLED": "false",
        "ARGOCD_PLUGINSOCKFILEPATH": str(work / "plugins"),
        **dict.fromkeys(("HOME", "TMPDIR"), str(work)),
    }


def _create(kubectl: Kubectl, items: Sequence[Mapping[str, Any]]) -> None:
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        json.dump({"apiVersion": "v1", "kind": "List", "items": items}, file)
        file.flush()
        kubectl("create", f"--namespace={NAMESPACE}", f"--filename={file.name}")


def _definition(kind: str) -> dict[str, Any]:
    """Return a CustomResourceDefinition without a schema. The package has none of Argo CD's manifests."""
    plural, anything = f"{kind.lower()}s", {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1alpha1", "served": True, "storage": True, "schema": {"openAPIV3Schema": anything}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.argoproj.io"},
        "spec": {
            "group": "argoproj.io",
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [version],
        },
    }


def _configuration() -> list[dict[str, Any]]:
    labels = {"app.kubernetes.io/part-of": "argocd"}
    project = {
        "sourceRepos": ["*"],
        "destinations": [{"server": "*", "namespace": "*"}],
        "clusterResourceWhitelist": [{"group": "*", "kind": "*"}],
    }
    return [
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": "argocd-cm", "labels": labels},
            "data": {"resource.exclusions": json.dumps([EXCLUDED])},
        },
        {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "argocd-secret", "labels": labels},
            "stringData": {"server.secretkey": secrets.token_hex()},
        },
        {
            "apiVersion": "argoproj.io/v1alpha1",
            "kind": "AppProject",
            "metadata": {"name": "default"},
            "spec": project,
        },
    ]
