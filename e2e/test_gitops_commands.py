"""The manual's commands sync, suspend and resume a real Argo CD and a real Flux, which deliver one ConfigMap."""

import json
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from e2e.support import argo_cd, flux
from e2e.support.documented import ROOT, CommandRunner, gitops_example
from e2e.support.kubectl import Kubectl
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.deploy, pytest.mark.only_on("kind"), pytest.mark.no_faults]

PAGE = ROOT / "docs/how-to/delivery.md"
NAMESPACE = "synced"
CONFIG_MAP = f"--namespace={NAMESPACE}", "configmap/note", "--ignore-not-found"
UNNOTICED_S = 20
"""A tool that is not suspended applies a commit within this time."""
CHART = {"apiVersion": "v2", "name": "kube-flask", "version": "1.0.0"}


@dataclass(frozen=True)
class Tool:
    """`namespace` is the tool's in the manual, and `replaced` turns the manual's names into the test's."""

    namespace: str
    replaced: dict[str, str]
    manifests: Path
    push: Callable[[], None]

    def commit(self, text: str) -> None:
        metadata = {"name": "note", "namespace": NAMESPACE}
        note = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"text": text}}
        self.manifests.mkdir(parents=True, exist_ok=True)
        (self.manifests / "note.yaml").write_text(json.dumps(note))
        self.push()

    def type(self, action: str, settings: Settings) -> None:
        command = re.findall(rf"# {action}\n(kubectl -n {self.namespace} .*)", PAGE.read_text())[0]
        CommandRunner({"KUBECONFIG": str(settings.kubeconfig)}, self.replaced).run([command])


def with_argo_cd(settings: Settings, kubectl: Kubectl, folder: Path) -> Iterator[Tool]:
    with argo_cd.argo_cd(settings, kubectl, folder, settings.root / "build" / "argo-cd") as application:

        def push() -> None:
            application.git("add", "--all")
            application.git("commit", "--quiet", "--message=Change the note")
            application.refresh()

        application.create(argo_cd.documented_application(NAMESPACE))
        names = {"-n argocd": f"-n {argo_cd.NAMESPACE}", "kube-flask": application.name}
        yield Tool("argocd", names, folder / "dist", push)


def with_flux(settings: Settings, kubectl: Kubectl, folder: Path, kind: str) -> Iterator[Tool]:
    with flux.flux(settings, kubectl, folder) as running:
        example, manifests, names = gitops_example(kind), folder / "dist", {}
        if kind == "HelmRelease":
            example["metadata"]["namespace"], manifests = NAMESPACE, folder / "charts/kube-flask/templates"
            names = {"-n flux-system": f"-n {NAMESPACE}", "kustomization kube-flask": "helmrelease db"}
            manifests.mkdir(parents=True)
            (manifests.parent / "Chart.yaml").write_text(json.dumps(CHART))
        running.declare("database", running.source("database"), example)
        yield Tool("flux-system", names, manifests, lambda: running.push("Change the note"))


@pytest.fixture(params=["Application", "Kustomization", "HelmRelease"])
def tool(
    request: pytest.FixtureRequest, settings: Settings, kubectl: Kubectl, tmp_path: Path
) -> Iterator[Tool]:
    kubectl("create", "namespace", NAMESPACE)
    try:
        if request.param == "Application":
            yield from with_argo_cd(settings, kubectl, tmp_path)
        else:
            yield from with_flux(settings, kubectl, tmp_path, request.param)
    finally:
        kubectl("delete", "namespace", NAMESPACE)


def test_a_sync_restores_an_object_and_a_suspended_tool_applies_nothing(
    tool: Tool, settings: Settings, kubectl: Kubectl
) -> None:
    def text() -> str:
        return kubectl("get", *CONFIG_MAP, "--output=jsonpath={.data.text}")

    tool.commit("first")
    eventually(text, "first".__eq__, within=DEADLINES.healthy)
    kubectl("delete", *CONFIG_MAP)
    tool.type("sync now", settings)
    eventually(text, "first".__eq__, within=UNNOTICED_S)

    tool.type("suspend", settings)
    tool.commit("second")
    time.sleep(UNNOTICED_S)
    assert text() == "first"
    tool.type("resume", settings)
    eventually(text, "second".__eq__, within=UNNOTICED_S)
