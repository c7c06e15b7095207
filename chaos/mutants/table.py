"""Loads the mutants of table.yaml. Each is a patch of the rendered manifests that disables one safety mechanism.

A mutant counts as killed (detected) if it passes without a fault, and its expected checker fails with the fault.
"""

from __future__ import annotations

import copy
import json
from collections.abc import Mapping, Sequence
from dataclasses import field
from hashlib import sha256
from pathlib import Path
from typing import Any

from pydantic.dataclasses import dataclass

from kube_flask.chaos.checkers.verdict import CHECKERS, RESTORED
from kube_flask.chaos.experiment import Experiment, load
from kube_flask.chaos.yaml_file import read_yaml

Document = dict[str, Any]
Change = Mapping[str, Any]
"""Patches by KIND/NAME. The key agents/COMPONENT patches the agents' settings (ha.json) instead."""
AGENTS = "agents"
CONFIG_MAP, CONFIG_KEY = "ha", "ha.json"
CHECKSUM = "checksum/config"
"""The pod template annotation that synth sets. Changing it restarts the pods, which read their ConfigMap only once."""
MARK = "kube-flask/mutant"
"""The annotation that marks every object changed by a mutant. Its value is the mutant's name."""
OWNERS = {"postgres": "StatefulSet", "pgpool": "Deployment"}
HERE = Path(__file__).parent


def find(documents: Sequence[Document], kind: str, name: str) -> Document:
    """Return the manifest with this kind and name. Raises ValueError if there is none."""
    for item in documents:
        if (item["kind"], item["metadata"]["name"]) == (kind, name):
            return item
    raise ValueError(f"the manifests have no {kind} {name}; run `kube-flask up`")


def ha_settings(documents: Sequence[Document]) -> dict[str, Any]:
    """Return the agents' settings, ha.json. Raises ValueError when they are not there."""
    settings: dict[str, Any] = json.loads(find(documents, "ConfigMap", CONFIG_MAP)["data"][CONFIG_KEY])
    return settings


def patched(documents: Sequence[Document], change: Change) -> list[Document]:
    """Return patched copies of the manifests. Raises ValueError if a patched object does not exist."""
    copies = copy.deepcopy(list(documents))
    for what, patch in change.items():
        kind, _, name = what.partition("/")
        if kind == AGENTS:
            _patch_agents(copies, name, patch)
        else:
            item = find(copies, kind, name)
            item.update(merged(item, patch))
    return copies


def merged(old: Any, patch: Any) -> Any:
    """Merge a patch into a value as `kubectl patch` does: null removes a key, and lists are merged by `name`."""
    if isinstance(old, dict) and isinstance(patch, dict):
        new = {**old, **{key: merged(old.get(key), value) for key, value in patch.items()}}
        return {key: value for key, value in new.items() if value is not None or key not in patch}
    if isinstance(old, list) and isinstance(patch, list):
        named = {item["name"]: item for item in old}
        return list(
            (named | {item["name"]: merged(named.get(item["name"]), item) for item in patch}).values()
        )
    return patch


def _patch_agents(copies: Sequence[Document], component: str, patch: Mapping[str, Any]) -> None:
    """Patch the agents' settings in place, and change the component's checksum so that its pods restart."""
    enabled = {"failpoints_enabled": True} if "failpoints" in patch else {}
    text = json.dumps(merged(ha_settings(copies), {**enabled, **patch}), indent=2) + "\n"
    find(copies, "ConfigMap", CONFIG_MAP)["data"][CONFIG_KEY] = text
    template = find(copies, OWNERS[component], component)["spec"]["template"]
    template["metadata"].setdefault("annotations", {})[CHECKSUM] = sha256(text.encode()).hexdigest()


def changed(before: Sequence[Document], after: Sequence[Document], name: str) -> list[Document]:
    """Return the documents that differ, marked with the mutant's name."""
    differing = [copy.deepcopy(new) for old, new in zip(before, after, strict=True) if old != new]
    for item in differing:
        item["metadata"].setdefault("annotations", {})[MARK] = name
    return differing


def rolled(documents: Sequence[Document]) -> list[str]:
    """Return the workloads among these documents, as kubectl names them."""
    return [f"{d['kind'].lower()}/{d['metadata']['name']}" for d in documents if d["kind"] in OWNERS.values()]


@dataclass(frozen=True)
class Mutant:
    """One mutant of table.yaml, whose header explains the fields."""

    name: str
    safety: str
    how: str
    change: Change
    experiment: str
    red: str
    implied: frozenset[str] = frozenset()
    at_rest: frozenset[str] = frozenset()
    beside: Change = field(default_factory=dict)
    ci: bool = False
    one_worker: bool = False
    archives: bool = False

    def __post_init__(self) -> None:
        for checker in {self.red} | self.implied | self.at_rest:
            if checker not in (*CHECKERS, RESTORED):
                raise ValueError(f"{self.name}: {checker} is not a checker; available: {', '.join(CHECKERS)}")

    @property
    def restores(self) -> bool:
        """Whether the damage shows only in a restored backup."""
        return self.red == RESTORED

    def made(self, documents: Sequence[Document]) -> list[Document]:
        """Return copies of the manifests with the patches `beside` and then `change` applied. Raises ValueError."""
        return patched(patched(documents, self.beside), self.change)


def experiment_of(mutant: Mutant) -> Experiment:
    """Load the experiment that should kill a mutant. Raises ExperimentError."""
    return load(str(HERE / "experiments" / f"{mutant.experiment}.yaml"))


MUTANTS = {name: Mutant(name=name, **fields) for name, fields in read_yaml(HERE / "table.yaml").items()}
