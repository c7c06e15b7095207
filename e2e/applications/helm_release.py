"""postgresql-ha from a Helm repository as a HelmRelease of its own, beside Gitea, both delivered by Flux."""

from __future__ import annotations

import subprocess
from dataclasses import dataclass
from typing import Any

import yaml

from e2e.applications.old_chart import CHART, NAMESPACE, RELEASE, OldChart, merged
from e2e.support import helm
from e2e.support.flux import APPLIED, SOURCE_API, Flux
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["HelmRelease"]

NAME = "postgresql-ha"
OLD_CHART = CHART / "charts" / NAME


@dataclass(frozen=True)
class HelmRelease(OldChart):
    """The release in the repository of `flux`."""

    flux: Flux

    @property
    def import_arguments(self) -> str:
        """The chart is given, because step 1 would otherwise download Bitnami's."""
        return f"{APPLIED}/database.yaml --chart {OLD_CHART}"

    def install(self) -> None:
        """Have Flux install the chart and Gitea, and wait until Gitea works."""
        values = merged(yaml.safe_load((CHART / "values.yaml").read_text()), self._load_images())
        self._helm("package", str(OLD_CHART))
        self._helm("repo", "index", ".")
        template = "template", RELEASE, str(CHART), f"--namespace={NAMESPACE}", "--values=-"
        gitea = self._helm(*template, "--show-only=templates/gitea.yaml", stdin=yaml.safe_dump(values))
        del values[NAME]["enabled"]
        self.other("create", "namespace", NAMESPACE)
        self.flux.declare("gitea", *filter(None, yaml.safe_load_all(gitea)))
        self.flux.declare("database", *self._objects(values[NAME]))
        self.flux.push("Run Gitea")
        eventually(
            lambda: self.flux.state(f"helmrelease/{RELEASE}", NAMESPACE),
            lambda now: now.ready == "True",
            within=DEADLINES.healthy,
        )
        self.gitea.wait_steady(DEADLINES.healthy)

    def wait_synced(self) -> None:
        """Wait until Flux has upgraded the release with the last commit's chart and values."""
        self.flux.wait_applied()
        self.flux.wait(f"helmrelease/{RELEASE}", NAMESPACE)

    def _objects(self, values: object) -> list[dict[str, Any]]:
        chart = {"chart": NAME, "version": "16.3.4", "sourceRef": {"kind": "HelmRepository", "name": "old"}}
        return [
            {
                "apiVersion": SOURCE_API,
                "kind": "HelmRepository",
                "metadata": {"name": "old", "namespace": NAMESPACE},
                "spec": {"url": self.flux.url, "interval": "10m"},
            },
            {
                "apiVersion": "helm.toolkit.fluxcd.io/v2",
                "kind": "HelmRelease",
                "metadata": {"name": RELEASE, "namespace": NAMESPACE},
                "spec": {"interval": "10m", "chart": {"spec": chart}, "values": values},
            },
        ]

    def _helm(self, *arguments: str, stdin: str = "") -> str:
        command = [str(helm.program(self.other.settings)), *arguments]
        return subprocess.check_output(command, cwd=self.flux.served, input=stdin, text=True)
