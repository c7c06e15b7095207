"""Gitea with the imitation of postgresql-ha, which Argo CD or Flux delivers while the steps of `import` are typed."""

from __future__ import annotations

import json
import sys
from abc import ABC, abstractmethod
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from e2e.applications.attempts import Writer
from e2e.applications.images import image
from e2e.clients.page import sections
from e2e.support import argo_cd, helm
from e2e.support.documented import ROOT, CommandRunner
from e2e.support.other_deployment import OtherDeployment
from kube_flask.base.shell import Shell
from kube_flask.images import builder
from kube_flask.kind import load_images

__all__ = ["CHART", "NAMESPACE", "RELEASE", "OldChart", "merged"]

CHART = Path(__file__).parent / "gitea-chart"
RELEASE, NAMESPACE = "git", "git"


def merged(old: Any, new: Any) -> Any:
    """Return `old` with the keys of `new`, at every depth."""
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return new
    return old | {key: merged(old.get(key), value) for key, value in new.items()}


def _image_values(name: str) -> dict[str, Any]:
    repository, _, tag = name.partition(":")
    return {"image": {"repository": repository, "tag": tag}}


@dataclass(frozen=True)
class OldChart(ABC):
    """The old chart, and the kube-flask that it gets. The folder of `other` is the Git repository."""

    other: OtherDeployment

    @property
    @abstractmethod
    def import_arguments(self) -> str:
        """What `import` must be given."""

    @property
    def push_command(self) -> str:
        """The command that delivers a commit."""
        return "git push"

    @abstractmethod
    def wait_synced(self) -> None:
        """Wait until the last commit is delivered and healthy."""

    @property
    def gitea(self) -> Writer:
        """The writes through Gitea's API."""
        return Writer(
            "gitea", lambda: self.other("logs", "--selector=app=gitea", "--container=gitea", "--tail=-1")
        )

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
            [f"kube-flask import {self.import_arguments} --context {self.other.settings.context}"]
        )

    def follow(self, heading: str) -> None:
        """Type the commands of a step, and wait until its commit is delivered."""
        blocks = sections(self.other.folder / "migration" / "steps.md")[heading]
        self._runner().run([block.text for block in blocks])
        self.wait_synced()

    def _runner(self) -> CommandRunner:
        settings, program = self.other.settings, f"{sys.executable} -m kube_flask"
        tags = [f"--set images.tag.{name}={tag}" for name, tag in builder.loaded_tags(settings).items()]
        small = f"--preset single-node --set postgres.version={settings.major} {' '.join(tags)}"
        replaced = {
            "kube-flask import": f"{program} import",
            "kube-flask synth": f"{program} synth {small}",
            "helm template": f"{helm.program(settings)} template",
            "git commit": f"{' '.join(argo_cd.GIT)} commit",
            "git push": self.push_command,
        }
        environment = {"KUBECONFIG": str(settings.kubeconfig), "PYTHONPATH": str(ROOT)}
        return CommandRunner(environment, replaced, self.other.folder)

    def read(self, file: str) -> Any:
        """Return the content of a YAML file of the repository."""
        return yaml.safe_load((self.other.folder / file).read_text())

    def write(self, file: str, content: object) -> None:
        """Replace a YAML file of the repository."""
        (self.other.folder / file).write_text(yaml.safe_dump(content))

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
