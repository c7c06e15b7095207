"""Flux installs, upgrades and removes kube-flask with the manual's HelmRelease and Kustomization.

e2e/test_replace_chart.py has Flux follow the migration from Bitnami's chart.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from e2e.support import flux
from e2e.support.documented import gitops_example
from e2e.support.flux import Flux
from e2e.support.flux_programs import CONTROLLERS
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl
from e2e.support.other_deployment import OtherDeployment, uninstall, wait_deleted
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.deploy, pytest.mark.only_on("kind")]

NAMESPACE = "flux-shop"
UPGRADED = "postgres.parameters.work_mem=7MB", "postgres.pods.annotations.team=shop"
"""The annotation restarts the instances."""
REFUSED = "postgres.nodes=1"
INSTANCES = "pods", "--selector=app.kubernetes.io/name=postgres", "--output=jsonpath={.items[*].metadata.uid}"
KINDS = "statefulsets,deployments,services,configmaps,poddisruptionbudgets,cronjobs,roles,rolebindings"
OPTIONS = {"test": {"enable": True}}
"""What a team may add to the manual's HelmRelease."""
RUNNING = "pods", NOT_JOB_PODS, "--field-selector=status.phase=Running", "--output=name"


@dataclass
class GitOps:
    """An installation that the manual's object of this kind delivers, and its client."""

    flux: Flux
    other: OtherDeployment
    kind: str
    rows: int = 0

    def declare(self) -> Path:
        """Write the manual's object, and return its file."""
        example = gitops_example(self.kind)
        example["metadata"] = {"name": "db", "namespace": self._namespace}
        if self.kind == "HelmRelease":
            example["spec"] |= OPTIONS
        return self.flux.declare("database", example)

    def commit(self, *sets: str) -> None:
        """Push the chart or the manifests for these settings."""
        options = ["--format=helm"] if self.kind == "HelmRelease" else []
        self.other.synth("databases.shop=", *sets, options=options)
        self.flux.push("Change the settings")

    def wait(self, ready: str = "True") -> str:
        """Wait until the last commit has succeeded or failed, and return Flux's message."""
        return self.flux.wait(f"{self.kind}/db", self._namespace, lambda now: now.ready == ready).message

    def assert_serves(self) -> None:
        """Assert that an application can write, and finds all that it wrote before."""
        self.rows += 1
        write = f"CREATE TABLE IF NOT EXISTS t (n int PRIMARY KEY); INSERT INTO t VALUES ({self.rows})"
        statement = f"{write} ON CONFLICT DO NOTHING; SELECT count(*) FROM t"
        count = eventually(lambda: self.other.as_client(statement), bool, within=DEADLINES.served)
        assert int(count) == self.rows

    def written(self) -> dict[str, list[str]]:
        """Return when Flux last changed each object that it manages."""
        found = self.other.kubectl.get(KINDS, f"--namespace={NAMESPACE}", "--show-managed-fields")
        return {
            f"{one['kind']}/{one['metadata']['name']}": [
                entry["time"] for entry in one["metadata"]["managedFields"] if entry["manager"] in CONTROLLERS
            ]
            for one in found
        }

    @property
    def _namespace(self) -> str:
        return NAMESPACE if self.kind == "HelmRelease" else flux.NAMESPACE


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Override the health check: these tests use only namespaces of their own."""


@pytest.fixture(params=["HelmRelease", "Kustomization"])
def gitops(
    request: pytest.FixtureRequest, settings: Settings, kubectl: Kubectl, tmp_path: Path
) -> Iterator[GitOps]:
    is_chart = request.param == "HelmRelease"
    other = OtherDeployment(
        settings, kubectl, tmp_path, NAMESPACE, out="charts/kube-flask" if is_chart else "dist"
    )
    try:
        with flux.flux(settings, kubectl, tmp_path) as running:
            if is_chart:
                kubectl("create", "namespace", NAMESPACE)
            running.declare("source", running.source("database"))
            yield GitOps(running, other, request.param)
    finally:
        uninstall(kubectl, NAMESPACE)
        wait_deleted(kubectl, NAMESPACE)


def install(gitops: GitOps, *sets: str) -> None:
    gitops.declare()
    gitops.commit(*sets)
    gitops.wait()
    gitops.other.healthy_primary()
    gitops.assert_serves()


def upgrade(gitops: GitOps) -> None:
    """Flux must report success only after the rollout."""
    old = set(gitops.other("get", *INSTANCES).split())
    gitops.commit(*UPGRADED)
    gitops.wait()
    assert len(set(gitops.other("get", *INSTANCES).split()) - old) == len(old) == 3
    gitops.assert_serves()
    assert gitops.other.as_client("SHOW work_mem") == "7MB"


def commit_elsewhere(gitops: GitOps) -> None:
    """Flux applies all objects again, and gives the chart a new version. Neither may change an object."""
    before = gitops.written()
    assert before["StatefulSet/postgres"]
    (gitops.flux.folder / "README.md").write_text("Another team's change")
    gitops.flux.push("Change another file")
    gitops.wait()
    assert gitops.written() == before
    assert gitops.other("get", "events", "--field-selector=reason=DriftDetected", "--output=name") == ""


def refuse_and_revert(gitops: GitOps) -> None:
    instances = gitops.other("get", *INSTANCES)
    gitops.commit(*UPGRADED, REFUSED)
    assert "apply it with postgres.nodes 3 again" in gitops.wait("False")
    gitops.assert_serves()
    gitops.commit(*UPGRADED)
    gitops.wait()
    gitops.assert_serves()
    assert gitops.other("get", *INSTANCES) == instances


def remove(gitops: GitOps) -> None:
    gitops.declare().unlink()
    gitops.flux.push("Remove the database")
    eventually(lambda: gitops.other("get", *RUNNING), "".__eq__, within=DEADLINES.healthy)
    eventually(
        lambda: gitops.other("get", gitops.kind, "--all-namespaces", "--field-selector=metadata.name=db"),
        "".__eq__,
        within=DEADLINES.healthy,
    )


def test_flux_installs_upgrades_and_removes_it_and_the_data_stays(gitops: GitOps) -> None:
    install(gitops)
    upgrade(gitops)
    commit_elsewhere(gitops)
    refuse_and_revert(gitops)
    remove(gitops)
    install(gitops, *UPGRADED)
