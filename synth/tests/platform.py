"""Test helpers: the parsed manifests of one set of settings, and the settings variants under test."""

from __future__ import annotations

import fcntl
import json
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import yaml

from kube_flask.synth.constructs import rotation_keys
from kube_flask.synth.output import write
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.load import from_mapping, load

DEMO = "todo.enabled=true"
VARIANTS: dict[str, dict[str, Any]] = {
    "demo": {"sets": [DEMO]},
    "kind": {"preset": "kind"},
    "single-node": {"preset": "single-node"},
    "gke": {"preset": "gke", "sets": [DEMO]},
    "five-nodes": {"sets": [DEMO, "postgres.nodes=5", "pgpool.replicas=3"]},
    "elsewhere": {
        "sets": [
            DEMO,
            "namespace=shop",
            "secret=mine",
            "cluster_domain=corp.internal",
            "images.registry=registry.corp:5000/db",
            "images.tag=v9",
            "images.pull_secret=pull",
            "databases.shop.extensions=pg_trgm",
            "databases.blog=",
            "roles.report.in=pg_read_all_data",
            "roles.report.databases=shop",
            "postgres.parameters.work_mem=16MB",
            "postgres.pods.priority_class=databases",
        ]
    },
}
"""These have the demo application, so that the tests of all pods cover it. The variant `release` has the defaults."""

Doc = dict[str, Any]


def ha_json(settings: Settings) -> dict[str, Any]:
    """Return the agents' configuration.

    Importing cdk8s starts a Node.js process, and every xdist worker imports all test modules. Tests therefore import
    modules that need cdk8s inside the function that uses them.
    """
    from kube_flask.synth.constructs import agent_config

    return agent_config.ha_json(settings)


@dataclass(frozen=True)
class Pod:
    """A pod template and the object it belongs to."""

    owner: Doc
    labels: dict[str, str]
    annotations: dict[str, str]
    spec: Doc

    @property
    def container(self) -> Doc:
        (only,) = self.spec["containers"]
        return dict(only)

    @property
    def secret_keys(self) -> dict[str, bool]:
        """The mounted keys of kube-flask's Secret, each with whether it is optional.

        The keys for password rotation are left out, after checking that they are optional.
        """
        (volume,) = [v["projected"] for v in self.spec["volumes"] if v["name"] == "secrets"] or [
            {"sources": ()}
        ]
        sources = [source["secret"] for source in volume["sources"]]
        keys = {item["path"]: source.get("optional", False) for source in sources for item in source["items"]}
        assert all(keys.pop(key, True) for key in rotation_keys.keys(rotation_keys.TWINNED))
        return keys

    @property
    def name(self) -> str:
        return self.labels["app.kubernetes.io/name"]


@dataclass(frozen=True)
class Platform:
    """The settings, the generated files by name, and all objects in the order of `kubectl apply -f`."""

    settings: Settings
    files: dict[str, str]
    docs: list[Doc]

    @classmethod
    def of(cls, variant: str, folder: Path) -> Platform:
        """Synthesize a variant, unless another worker of this test run already has."""
        return cls.written(load(**({"release": {}} | VARIANTS)[variant]), folder)

    @classmethod
    def written(cls, settings: Settings, folder: Path) -> Platform:
        with folder.with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not folder.exists():
                write(settings, folder)
        files = {path.name: path.read_text() for path in folder.iterdir()}
        docs = [doc for name in sorted(files) for doc in yaml.load_all(files[name], yaml.CSafeLoader)]
        return cls(settings, files, docs)

    def of_kind(self, kind: str) -> list[Doc]:
        return [doc for doc in self.docs if doc["kind"] == kind]

    def one(self, kind: str, name: str) -> Doc:
        (found,) = [doc for doc in self.of_kind(kind) if doc["metadata"]["name"] == name]
        return found

    @property
    def pods(self) -> list[Pod]:
        return list(self._pods())

    def pod(self, name: str) -> Pod:
        # The two certificate Jobs differ only in the Secret that owns them.
        (found,) = [pod for pod in self.pods if pod.name == name][: 1 if name == "certificates" else None]
        return found

    def _pods(self) -> Iterator[Pod]:
        for doc in self.docs:
            if "template" in doc.get("spec", {}):
                meta = doc["spec"]["template"]["metadata"]
                yield Pod(doc, meta["labels"], meta.get("annotations", {}), doc["spec"]["template"]["spec"])


@cache
def synthesized(*sets: str, preset: str | None = None) -> Platform:
    """Return the manifests for these `--set` values. That takes a second, so tests share them and change nothing."""
    with tempfile.TemporaryDirectory() as folder:
        return Platform.written(load(preset, sets=sets), Path(folder, "out"))


def config(platform: Platform) -> Doc:
    """Return the agents' configuration in the manifests."""
    return json.loads(platform.one("ConfigMap", "ha")["data"]["ha.json"])


def warnings(values: Doc) -> list[str]:
    """Return the warnings about these settings."""
    lines: list[str] = []
    from_mapping(values, lines.append)
    return lines
