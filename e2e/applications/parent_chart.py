"""Gitea's chart with postgresql-ha as its dependency, delivered by Argo CD."""

from __future__ import annotations

import shutil
from dataclasses import dataclass

import yaml

from e2e.applications.old_chart import CHART, NAMESPACE, RELEASE, OldChart, merged
from e2e.support import argo_cd
from e2e.support.argo_cd import Application
from e2e.support.documented import ROOT
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["ParentChart"]

SYNCED_S = 2 * DEADLINES.healthy


@dataclass(frozen=True)
class ParentChart(OldChart):
    """The chart in the repository of `application`."""

    application: Application

    @property
    def import_arguments(self) -> str:
        """What `import` must be given."""
        return "values.yaml application.yaml"

    @property
    def push_command(self) -> str:
        """Argo CD reads this very folder, so a push is only the Git server's webhook."""
        place = f"--context={self.other.settings.context} -n {argo_cd.NAMESPACE}"
        target = f"{place} applications.argoproj.io/{self.application.name}"
        return f"kubectl annotate --overwrite {target} argocd.argoproj.io/refresh=normal"

    def install(self) -> None:
        """Have Argo CD install the chart, and wait until Gitea works."""
        shutil.copytree(CHART, self.application.folder, dirs_exist_ok=True)
        self._commit("Run Gitea")
        helm = {"releaseName": RELEASE, "valuesObject": self._load_images()}
        page = (ROOT / "docs" / "how-to" / "delivery.md").read_text()
        [example] = [one for one in page.split("```yaml\n") if one.startswith("apiVersion: argoproj.io")]
        spec = {
            "source": {"path": ".", "helm": helm},
            "destination": {"namespace": NAMESPACE},
            "syncPolicy": {"automated": {"selfHeal": True}},
        }
        self.other("create", "namespace", NAMESPACE)
        manifest = merged(yaml.safe_load(example.partition("```")[0]), {"spec": spec})
        self.write("application.yaml", manifest)
        self.application.create(manifest)
        self.wait_synced()
        self.gitea.wait_steady(DEADLINES.healthy)

    def _commit(self, subject: str) -> None:
        self.application.git("add", "--all")
        self.application.git("commit", "--quiet", f"--message={subject}")

    def wait_synced(self) -> None:
        """Wait until Argo CD has synced the last commit, and the Application is healthy."""
        wanted = self.application.git("rev-parse", "HEAD"), "Synced", "Healthy", "", False
        eventually(
            self.application.state,
            lambda now: (now.revision, now.sync, now.health, now.errors, now.is_busy) == wanted,
            within=SYNCED_S,
        )
