"""The commands from which the steps are composed, for one release and its delivery."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kube_flask.commands.import_.delivery import Delivery
from kube_flask.commands.import_.step_files import SAVED
from kube_flask.commands.import_.values import nested, text

__all__ = ["Commands", "quoted", "unless"]

TIMEOUT = "--timeout=10m"


def quoted(*words: object) -> str:
    """Return words for a shell."""
    return shlex.join(str(one) for one in words)


def unless(test: str, *commands: str) -> str:
    """Return a command that runs others only if a test fails."""
    return f"if ! {test}; then\n  " + " &&\n  ".join(commands) + "\nfi"


@dataclass(frozen=True)
class Commands:
    """Each method returns complete shell commands."""

    delivery: Delivery

    def own(self, name: str) -> str:
        """Return the name of one of kube-flask's objects."""
        return "-".join(filter(None, [self.delivery.draft.value("name"), name]))

    def saved(self, name: str) -> str:
        """Return the path of a file that a way back needs."""
        return quoted(self.delivery.folder / SAVED / name)

    def kubectl(self, arguments: str) -> str:
        """Return a kubectl command in the namespace of the instances."""
        namespace = self.delivery.draft.value("namespace")
        return " ".join(["kubectl", *self.delivery.options("--context"), f"-n {namespace}", arguments])

    def helm(self, command: str, *arguments: str) -> str:
        """Return a helm command for the release."""
        release = self.delivery.release
        namespace = quoted(release.namespace or self.delivery.draft.value("namespace"))
        place = [f"-n {namespace}", *self.delivery.options("--kube-context")]
        return " ".join([f"helm {command}", quoted(release.name), *arguments[:1], *place, *arguments[1:]])

    def move(self, arguments: str) -> str:
        """Return a `kube-flask move` command for the cluster on which kubectl and helm act."""
        draft, where = self.delivery.draft, self.delivery.options("--context")
        if not self.delivery.context:
            where.append(f'--context "$({" ".join(["kubectl", *where])} config current-context)"')
        where += [f"--namespace {draft.value('namespace')}", f"--name {quoted(draft.value('name') or '')}"]
        return " ".join(["kube-flask move", arguments, *where])

    def rollout(self, workload: str) -> str:
        """Return the command that waits until a workload has its new pods."""
        return self.kubectl(f"rollout status {workload} {TIMEOUT}")

    def wait(self, condition: str, target: str) -> str:
        """Return the command that waits for a condition of an object."""
        return self.kubectl(f"wait {quoted(f'--for={condition}')} {target} {TIMEOUT}")

    def require(self, condition: str, target: str) -> str:
        """Return the command that fails at once unless an object exists and meets a condition."""
        return self.kubectl(f"wait {quoted(f'--for={condition}')} {target} --timeout=0s")

    def chart_label(self) -> str:
        """Return the command that prints the name and version of the old instances' chart."""
        instances = self.delivery.release.named("postgresql")
        return self.kubectl(f"get statefulset {instances} -o jsonpath='{{.metadata.labels.helm\\.sh/chart}}'")

    def synth(self, step: int, *more: str) -> str:
        """Return the command that writes kube-flask's chart for a step."""
        files = "--settings", self.delivery.settings, "--out", self.delivery.own_chart(step)
        return quoted("kube-flask", "synth", "--format", "helm", *files, *more)

    def edit(self, flag: str, *files: Path) -> list[str]:
        """Return the command that applies or undoes those of the steps' files that exist."""
        found = [one for one in files if one in self.delivery.step_files]
        return [quoted("kube-flask", "import", flag, *found)] if found else []

    def upgrade(self, chart: Path, values: str, *, checks: bool = False) -> list[str]:
        """Return the commands that upgrade the release with Helm."""
        upgrade = self.helm("upgrade", quoted(chart), values)
        return [
            *[f"{upgrade} --dry-run=server -o json | {self._check}"] * checks,
            f"{upgrade} --wait {TIMEOUT}",
        ]

    @staticmethod
    def reusing(values: Mapping[str, Any]) -> str:
        """Return Helm's options that keep the installed values, including passwords from --set, and add some."""
        sets = (quoted("--set", f"{key}={text(value)}") for key, value in values.items())
        return " ".join(["--reuse-values", *sets])

    def save_passwords(self) -> dict[str, str]:
        """Return the commands that write the chart's generated passwords as values, each by its file."""
        release, found = self.delivery.release, {}
        for part, keys in release.generated_passwords.items():
            values = nested(f"{release.key}.{part}", {name: f"<{key}>" for name, key in keys.items()})
            template = re.sub(
                r'"<([\w-]+)>"', r'{{index .data "\1" | base64decode | printf "%q"}}', json.dumps(values)
            )
            file, output = self.saved(f"{part}-passwords.yaml"), quoted("-o", f"go-template={template}")
            found[file] = self.kubectl(
                f"get secret {release.named(part)} --ignore-not-found {output} > {file}"
            )
        return found

    def check_files(self) -> str:
        """Return the command that checks what Argo CD or Flux will render from the files."""
        delivery = self.delivery
        values = " ".join([quoted("kube-flask", "import", "--values", *delivery.files), self._release])
        return f"{values} | {self.helm('template', quoted(delivery.chart), '-f -')} | {self._check}"

    def push(self, subject: str, *charts: Path) -> list[str]:
        """Return the commands that commit and push the migration's files."""
        delivery = self.delivery
        edited = [one.file for edits in delivery.step_files.values() for one in edits]
        files = dict.fromkeys(map(str, [delivery.settings, delivery.folder, *edited]))
        # Many repositories ignore folders named charts.
        return [
            quoted("git", "add", *files),
            *[quoted("git", "add", "--force", *charts)] * bool(charts),
            quoted("git", "commit", "--allow-empty", "-m", subject),
            "git push",
        ]

    @property
    def _release(self) -> str:
        release = self.delivery.release
        names = quoted("--release", release.name, "-n", self.delivery.draft.value("namespace"))
        return " ".join([names, *self.delivery.options("--context")])

    @property
    def _check(self) -> str:
        return f"kube-flask import --check {self._release}"
