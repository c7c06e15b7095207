"""Checks that the cluster runs the checkout with default settings. Only then does a result get the key `code`.

Its value is a content hash of the images' sources and of the manifests in dist/. Runs with one value form a series.
An image's tag cannot serve for this, because it includes the ID of a base image that differs between machines.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from kube_flask.base import manifests, paths
from kube_flask.base.content import Stamp, content_key, files_of
from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.chaos.mutants.table import MARK
from kube_flask.images import builder
from kube_flask.offline import sources

COMPARED = ("StatefulSet", "Deployment", "ConfigMap", "PodDisruptionBudget")
REGENERATE = "make prove ARGS=--report"
"""The command that regenerates every page from results/. It needs no cluster."""
Object = Mapping[str, Any]


def code_hash(root: Path) -> str:
    """Return the checkout's code hash. It is the same on every machine, and ignores tests and the manual."""
    inputs = sorted({"dist", *(path for of_image in builder.INPUTS.values() for path in of_image)})
    files = [
        file
        for path in inputs
        for file in files_of(root / path)
        # Hidden files inside a folder are an editor's or a tool's, and differ between machines.
        if not any(part.startswith(".") for part in file.relative_to(root / path).parts)
    ]
    return content_key(files, root=root)


def deployed_code(settings: Settings, say: Callable[[str], None]) -> str:
    """Return the code hash if the kind cluster runs exactly this checkout with default settings.

    Otherwise report the difference through `say`, and return "".
    """
    if not builder.loaded_tags_file(settings).path.exists():
        return ""
    code = code_hash(settings.root)
    try:
        difference = _difference(Settings(root=settings.root, cache=settings.cache), settings)
    except (StepFailed, KubectlError) as error:
        difference = " ".join(str(error).split())
    if difference:
        say(f"results do not count for `make prove`: {difference}")
    return "" if difference else code


def _difference(default: Settings, actual: Settings) -> str:
    """Compare the cluster with what a plain `make up` would deploy now. Raises StepFailed and KubectlError."""
    shell = Shell(default.logs / "code-hash.log")
    expected = replace(default, cache=default.cache / "expected")
    if not _is_dist_current(shell, expected):
        return "dist/ is out of date; run `make synth`"
    # The tags are content hashes, so equal manifests also mean images of the same sources.
    manifests.ensure(shell, expected, builder.tags(shell, default, sources.choose(default)))
    wanted = manifests.documents(manifests.folder(expected))
    if wanted != manifests.documents(manifests.folder(actual)):
        return "the cluster was deployed from other sources or with other settings; run `make up`"
    live = Kubectl(actual.namespaced_kubectl).get(",".join((*COMPARED, "Pod")).lower())["items"]
    return next(differences(wanted, live), "")


def _is_dist_current(shell: Shell, settings: Settings) -> bool:
    """Return whether dist/ is what synth writes. The hash covers dist/, but the cluster's manifests come from synth."""
    root, stamp = settings.root, Stamp(settings.cache / "dist.key")
    key = content_key([paths.PACKAGE / "synth", root / "dist"], root=paths.IMPORT_ROOT)
    if not stamp.matches(key):
        with TemporaryDirectory() as folder:
            shell.run(
                [sys.executable, "-m", "kube_flask.synth", "--out", Path(folder, "dist")],
                cwd=paths.IMPORT_ROOT,
            )
            if manifests.documents(Path(folder, "dist")) != manifests.documents(root / "dist"):
                return False
        stamp.write(key)
    return True


def differences(wanted: Sequence[Object], live: Sequence[Object]) -> Iterator[str]:
    """Yield how the live objects differ from the manifests: in configuration, replicas, or the pods' images."""
    found = {(one["kind"], one["metadata"]["name"]): one for one in live}
    pods = [one for one in live if one["kind"] == "Pod" and "deletionTimestamp" not in one["metadata"]]
    for one in (one for one in wanted if one["kind"] in COMPARED):
        kind, name = key = one["kind"], one["metadata"]["name"]
        if key not in found:
            yield f"the {kind} {name} is missing; run `make up`"
        elif MARK in found[key]["metadata"].get("annotations", {}):
            yield f"the {kind} {name} is a mutant's; run `kube-flask chaos heal`"
        elif _essence(found[key]) != _essence(one):
            yield f"the {kind} {name} differs from its manifest; run `make up`"
        elif manifests.image_names(pod for pod in pods if _workload(pod) == key) != _essence(one)[0]:
            yield f"the pods of the {kind} {name} do not run its images; run `make up`"


def _essence(one: Object) -> tuple[object, ...]:
    """Return the fields to which the API server adds no defaults."""
    return manifests.image_names([one]), one.get("data"), one.get("spec", {}).get("replicas")


def _workload(pod: Object) -> tuple[str, str]:
    """Return the kind and the name of the workload that a pod belongs to."""
    [owner, *_] = pod["metadata"].get("ownerReferences") or [{"kind": "", "name": ""}]
    if owner["kind"] == "ReplicaSet":
        return "Deployment", owner["name"].rpartition("-")[0]
    return owner["kind"], owner["name"]
