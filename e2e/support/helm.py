"""The Helm command in each supported major version, from conda-forge, and a release of kube-flask's chart."""

from __future__ import annotations

import subprocess
from dataclasses import dataclass, field, replace
from pathlib import Path

from e2e.support.conda_programs import conda_programs
from e2e.support.other_deployment import OtherDeployment
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["TIMEOUT_S", "VERSIONS", "Release", "program"]

VERSIONS = {3: "3.19", 4: "4.2"}
TIMEOUT_S = 600


def program(settings: Settings, major: int = 3) -> Path:
    """Return `helm`, which is alone in its folder, after downloading it if the cache lacks it."""
    version = VERSIONS[major]
    return (
        conda_programs(settings, f"kubernetes-helm-{version}", "--no-deps", f"kubernetes-helm={version}")
        / "helm"
    )


@dataclass
class Release:
    """The release `db`. `sets` are the settings that every version of its chart has."""

    program: Path
    deployment: OtherDeployment
    sets: list[str]
    rows: int = 0
    charts: dict[tuple[str, ...], str] = field(default_factory=dict)

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run Helm against the release's cluster and namespace."""
        settings = self.deployment.settings
        where = f"--kubeconfig={settings.kubeconfig}", f"--kube-context={settings.context}"
        command = [str(self.program), *arguments, *where, f"--namespace={settings.namespace}"]
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=2 * TIMEOUT_S)

    def __call__(self, *arguments: str) -> str:
        """Run Helm, assert that it succeeds, and return its output."""
        done = self.run(*arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def chart(self, *sets: str) -> str:
        """Return the folder of the chart with these further settings, which is written once."""
        every = (*self.sets, *sets)
        if every not in self.charts:
            writer = replace(self.deployment, out=f"chart-{len(self.charts)}")
            writer.synth(*every, options=["--format=helm"])
            self.charts[every] = str(writer.folder / writer.out)
        return self.charts[every]

    @property
    def revision(self) -> str:
        """The release's current revision."""
        return self("get", "metadata", "db").partition("REVISION:")[2].split()[0]

    def assert_serves(self) -> None:
        """Assert that an application can write, and finds all that it wrote before."""
        self.rows += 1
        write = f"CREATE TABLE IF NOT EXISTS t (n int PRIMARY KEY); INSERT INTO t VALUES ({self.rows})"
        statement = f"{write} ON CONFLICT DO NOTHING; SELECT count(*) FROM t"
        count = eventually(lambda: self.deployment.as_client(statement), bool, within=DEADLINES.service)
        assert int(count) == self.rows

    def assert_healthy(self) -> None:
        """Assert that `kube-flask status` succeeds, and that an application can write."""
        eventually(self.deployment.status, lambda done: done.returncode == 0, within=DEADLINES.healthy)
        self.assert_serves()

    def names(self, kind: str) -> set[str]:
        """Return the names of the objects of this kind."""
        return set(self.deployment("get", kind, "--output=name").split())

    def instances(self) -> set[str]:
        """Return the UIDs of the PostgreSQL pods."""
        pods = self.deployment.kubectl.get("pods", "--selector=app.kubernetes.io/name=postgres")
        return {pod["metadata"]["uid"] for pod in pods}

    def assert_copied(self) -> None:
        """Assert that the application's other namespace gets the role's password."""
        password = "get", "secret/db-shop", "--output=jsonpath={.data.password}"
        front = f"--namespace={self.deployment.namespace}-front"
        original = self.deployment(*password)
        eventually(lambda: self.deployment(*password, front), original.__eq__, within=DEADLINES.healthy)
