"""Changes a StatefulSet's immutable volume claim template, by recreating the StatefulSet while its pods keep running.

A ConfigMap holds a copy in between, so the change can be interrupted at any step and run again (`volumes.next_step`).
"""

import json
from dataclasses import dataclass
from typing import Any

from kube_flask.base import volumes
from kube_flask.base.kubectl import Kubectl
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.volumes import Template
from kube_flask.installation.installation import CONFIG_MAP, SAVED_STATEFUL_SET, STATEFUL_SET, Installation
from kube_flask.synth.settings.backup import SIZE_FOLLOWS

__all__ = ["BACKUP", "StatefulSet", "allow_template", "follows_data_volumes"]

BACKUP = "backup"
KEY = "statefulset.json"
GUARDED_SIZE, GUARDED_CLASS = "kube-flask/storage-size", "kube-flask/storage-class"
MAX_REPLACE_STEPS = 20
"""Replacing a StatefulSet takes five steps, but a concurrent apply can make it start over."""


@dataclass(frozen=True)
class StatefulSet:
    """One of an installation's StatefulSets, which need not exist. Methods raise KubectlError."""

    installation: Installation
    kubectl: Kubectl
    component: str = STATEFUL_SET

    @property
    def name(self) -> str:
        """The StatefulSet's name."""
        return self.installation.named(self.component)

    @property
    def _copy(self) -> str:
        return self.name + SAVED_STATEFUL_SET.removeprefix(STATEFUL_SET)

    def live(self) -> Any:
        """Return the StatefulSet, or None."""
        return self.kubectl.get("statefulset", self.name, "--show-managed-fields", "--ignore-not-found")

    def saved(self) -> Any:
        """Return the copy of an unfinished replacement, or None."""
        config_map = self.kubectl.get("configmap", self._copy, "--ignore-not-found")
        return json.loads(config_map["data"][KEY]) if config_map else None

    def live_or_saved(self) -> Any:
        """Return the StatefulSet, or its copy while it is deleted, or None."""
        return self.live() or self.saved()

    def replace(self, shell: Shell, template: Template) -> bool:
        """Give the StatefulSet this template, and return whether it had to be recreated. Raises StepFailed."""
        done: list[volumes.ReplaceStep] = []
        for _ in range(MAX_REPLACE_STEPS):
            live, saved = self.live(), self.saved()
            try:
                step = volumes.next_step(live, saved, template)
            except LookupError as error:
                raise StepFailed(str(error)) from error
            if step is None:
                return "create" in done
            if step == "delete":
                shell.say(f"deleting the StatefulSet {self.name} briefly; its pods keep running")
            done.append(step)
            self._run(step, live, saved, template)
        raise StepFailed(
            "another client keeps changing the StatefulSet", "run the same command again when it has finished"
        )

    def _run(self, step: volumes.ReplaceStep, live: Any, saved: Any, template: Template) -> None:
        kubectl, manager = self.kubectl, f"--field-manager={volumes.MANAGER}"
        match step:
            case "save":
                labels = {"app.kubernetes.io/name": self.component, **self.installation.labels}
                config_map = {
                    "apiVersion": "v1",
                    "kind": "ConfigMap",
                    "metadata": {"name": self._copy, "labels": labels},
                    "data": {KEY: json.dumps(live)},
                }
                options = ("--server-side", "--force-conflicts", manager, "--filename=-")
                kubectl.run("apply", *options, stdin=json.dumps(config_map))
            case "delete":
                kubectl.run("delete", "statefulset", self.name, "--cascade=orphan", "--ignore-not-found")
            case "create":
                replacement = volumes.with_template(saved, template)
                kubectl.run("create", manager, "--filename=-", stdin=json.dumps(replacement))
            case "restore-managers":
                fields = volumes.original_managed_fields(saved)
                patch = [{"op": "replace", "path": "/metadata/managedFields", "value": fields}]
                kubectl.run("patch", "statefulset", self.name, "--type=json", f"--patch={json.dumps(patch)}")
            case "clean-up":
                kubectl.run("delete", "configmap", self._copy, "--ignore-not-found")


def follows_data_volumes(stateful_set: Any) -> bool:
    """Return whether this is the backup repository's StatefulSet, and its size is derived from `storage.size`."""
    return bool(stateful_set) and SIZE_FOLLOWS in stateful_set["metadata"].get("annotations", {})


def allow_template(installation: Installation, kubectl: Kubectl, template: Template) -> None:
    """Remove the annotations by which an admission policy denies this template. The next apply sets them again."""
    name = installation.named(CONFIG_MAP)
    found = kubectl.get("configmap", name, "--ignore-not-found") or {}
    guarded = found.get("metadata", {}).get("annotations", {})
    if volumes.number(guarded.get(GUARDED_SIZE, template.size)) != volumes.number(template.size):
        kubectl.run("annotate", "configmap", name, f"{GUARDED_SIZE}-")
    if (
        template.storage_class
        and guarded.get(GUARDED_CLASS, template.storage_class) != template.storage_class
    ):
        kubectl.run("annotate", "configmap", name, f"{GUARDED_CLASS}-")
