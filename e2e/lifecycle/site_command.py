"""Run `kube-flask site` with a stand-in for the kubectl program. Each site is in a context of its own name."""

from __future__ import annotations

import argparse
import json
import os
import subprocess
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import kube_flask.base.kubectl
from e2e.lifecycle import namespaces
from e2e.lifecycle.bucket import ROOT
from e2e.lifecycle.installation import NAMESPACE, Installation
from e2e.lifecycle.namespaces import Done
from kube_flask.base import paths
from kube_flask.base.shell import StepFailed
from kube_flask.commands.site import command


def run(sites: Sequence[Installation], *words: str, typed: str = "") -> Done:
    """Run a subcommand."""

    def main() -> int:
        stand_in = partial(_run_kubectl, {site.cluster: site for site in sites})
        kube_flask.base.kubectl.subprocess = SimpleNamespace(
            run=stand_in, TimeoutExpired=subprocess.TimeoutExpired
        )
        # This runs in a process of its own, in an image without kubectl.
        paths.kubectl = lambda: Path("kubectl")
        os.environ.update(XDG_CACHE_HOME=str(ROOT / "cache"), COLUMNS="1000")
        parser = argparse.ArgumentParser()
        command.define(parser)
        where = [f"--namespace={NAMESPACE}", *(f"--context={site.cluster}" for site in sites)]
        try:
            return command.run(parser.parse_args([*words, *where]))
        except StepFailed as failure:
            print(failure, failure.advice, sep="\n")
            return 1

    return namespaces.capture(main, typed)


def _run_kubectl(
    sites: dict[str, Installation], line: Sequence[str], **_: Any
) -> subprocess.CompletedProcess[str]:
    context = next((word.partition("=")[2] for word in line if word.startswith("--context=")), "")
    match [word for word in line[1:] if not word.startswith("--")]:
        case ["config", "view"]:
            clusters = [{"name": name, "cluster": {"server": f"https://{name}.invalid"}} for name in sites]
            contexts = [{"name": name, "context": {"cluster": name}} for name in sites]
            done = Done(0, json.dumps({"clusters": clusters, "contexts": contexts}), "")
        case ["get", "configmaps"]:
            metadata = {
                "name": "ha",
                "namespace": NAMESPACE,
                "labels": {"app.kubernetes.io/part-of": "kube-flask"},
            }
            done = Done(
                0, json.dumps({"items": [{"metadata": metadata, "data": sites[context].config_map}]}), ""
            )
        case ["get", "pods"] if "--output=json" in line:
            pooler = {"metadata": {}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}
            done = Done(0, json.dumps({"items": [pooler]}), "")
        case ["get", "pods"]:
            done = Done(0, "\n".join(f"pod/{pod.name}" for pod in sites[context].running), "")
        case ["exec", name, *_]:
            [pod] = [pod for pod in sites[context].running if name.endswith(pod.name)]
            done = pod.run(*line[line.index("--") + 1 :])
            if done.code:
                done = done._replace(stderr=f"{done.stderr}command terminated with exit code {done.code}\n")
        case _:
            raise NotImplementedError(f"the stand-in for kubectl does not know {line}")
    return subprocess.CompletedProcess(line, *done)
