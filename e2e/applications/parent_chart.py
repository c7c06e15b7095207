"""Gitea with the imitation of postgresql-ha in a Git repository, which follows the steps of `import`."""

from __future__ import annotations

import json
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from chaos.deadlines import DEADLINES
from cluster.images import builder
from cluster.kind import load_images
from cluster.shell import Shell
from e2e.applications.attempts import Writer
from e2e.applications.images import image
from e2e.clients.page import sections
from e2e.support import argo_cd, helm
from e2e.support.argo_cd import Application
from e2e.support.documented import ROOT, CommandRunner
from e2e.support.other_deployment import OtherDeployment
from e2e.support.waiting import eventually

__all__ = ["NAMESPACE", "ParentChart", "merged"]

CHART = Path(__file__).parent / "gitea-chart"
RELEASE, NAMESPACE = "git", "git"
SYNCED_S = 2 * DEADLINES.healthy


def merged(old: Any, new: Any) -> Any:
    """Return `old` with the keys of `new`, at every depth."""
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return new
    return old | {key: merged(old.get(key), value) for key, value in new.items()}


def _image_values(name: str) -> dict[str, Any]:
    repository, _, tag = name.partition(":")
    return {"image": {"repository": repository, "tag": tag}}


@dataclass(frozen=True)
class ParentChart:
    """The chart in the repository of `application`, and the kube-flask that it gets."""

    application: Application
    other: OtherDeployment

    @property
    def gitea(self) -> Writer:
        """The writes through Gitea's API."""
        return Writer(
            "gitea", lambda: self.other("logs", "--selector=app=gitea", "--container=gitea", "--tail=-1")
        )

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
        self._wait_synced()
        self.gitea.wait_steady(DEADLINES.healthy)

    def _load_images(self) -> dict[str, Any]:
        """Load the images into the nodes, and return the values that name them."""
        settings = self.other.settings
        shell, node = Shell(settings.logs / "applications.log"), settings.workload_nodes[0]
        gitea, pgpool = image(settings, "gitea"), image(settings, "pgpool")
        load_images.load(shell, settings, [gitea], [node])
        load_images.load(shell, settings, [pgpool])
        postgres = f"kube-flask/postgres:{builder.loaded_tags(settings)['postgres']}"
        old = {"postgresql": _image_values(postgres), "pgpool": _image_values(pgpool)}
        return {"image": gitea, "nodeName": node, "postgresql-ha": old}

    def import_release(self) -> None:
        """Have `import` write the steps."""
        self._runner().run(
            [f"kube-flask import values.yaml application.yaml --context {self.other.settings.context}"]
        )

    def follow(self, heading: str) -> None:
        """Type the commands of a step, and wait until Argo CD has synced its commit."""
        blocks = sections(self.application.folder / "migration" / "steps.md")[heading]
        self._runner().run([block.text for block in blocks])
        self._wait_synced()

    def _runner(self) -> CommandRunner:
        settings, program = self.other.settings, f"{sys.executable} -m kube_flask"
        tags = [f"--set images.tag.{name}={tag}" for name, tag in builder.loaded_tags(settings).items()]
        small = f"--preset single-node --set postgres.version={settings.major} {' '.join(tags)}"
        target = f"--context={settings.context} -n {argo_cd.NAMESPACE} applications.argoproj.io/{self.application.name}"
        replaced = {
            "kube-flask import": f"{program} import",
            "kube-flask synth": f"{program} synth {small}",
            "helm template": f"{helm.program(settings)} template",
            "git commit": f"{' '.join(argo_cd.GIT)} commit",
            # Argo CD reads this very folder, so a push is only the Git server's webhook.
            "git push": f"kubectl annotate --overwrite {target} argocd.argoproj.io/refresh=normal",
        }
        environment = {"KUBECONFIG": str(settings.kubeconfig), "PYTHONPATH": str(ROOT)}
        return CommandRunner(environment, replaced, self.application.folder)

    def read(self, file: str) -> Any:
        """Return the content of a YAML file of the repository."""
        return yaml.safe_load((self.application.folder / file).read_text())

    def write(self, file: str, content: object) -> None:
        """Replace a YAML file of the repository."""
        (self.application.folder / file).write_text(yaml.safe_dump(content))

    def _commit(self, subject: str) -> None:
        self.application.git("add", "--all")
        self.application.git("commit", "--quiet", f"--message={subject}")

    def _wait_synced(self) -> None:
        wanted = self.application.git("rev-parse", "HEAD"), "Synced", "Healthy", "", False
        eventually(
            self.application.state,
            lambda now: (now.revision, now.sync, now.health, now.errors, now.is_busy) == wanted,
            within=SYNCED_S,
        )

    def move(self) -> Any:
        """Return the status of the move."""
        return json.loads(
            self.other("exec", "postgres-0", "--container=postgres", "--", "ha", "move", "--json")
        )

    def old_sql(self, query: str) -> str:
        """Run a query in Gitea's old database, as the superuser."""
        psql = "psql", "--host=/tmp", "--username=postgres", "--dbname=gitea", "-qAtc", query
        return self.other("exec", f"{RELEASE}-postgresql-ha-postgresql-0", "--", *psql).strip()

    def new_sql(self, query: str) -> str:
        """Run a query in Gitea's new database, as the superuser."""
        psql = "psql", "--dbname=gitea", "-qAtc", query
        return self.other("exec", self.other.healthy_primary(), "--container=postgres", "--", *psql).strip()
