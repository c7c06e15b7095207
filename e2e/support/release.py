"""Rebuilds an earlier release from git history: its sources, its images on the kind nodes and its manifests.

synth is the project's cdk8s app, which generates the Kubernetes manifests.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

from e2e.support.kubectl import NOT_JOB_PODS
from e2e.support.waiting import eventually
from kube_flask.base import manifests
from kube_flask.base.content import Stamp, content_key
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.images import builder, publish
from kube_flask.kind import load_images
from kube_flask.offline import sources
from kube_flask.synth.settings.presets import PRESETS
from kube_flask.synth.settings.versions import DEFAULT

__all__ = [
    "AS_IN_PRODUCTION",
    "COMMIT",
    "FIRST",
    "SIXTH",
    "git",
    "images_of",
    "load_release",
    "manifests_of",
    "manifests_with",
    "sources_of",
    "stop_pods",
]

COMMIT = "0ca283a401a36c9a94c0e1eccbc625510842ccdd"
"""The commit of the latest release, the only one beside whose pods the current version must run."""
SIXTH = "d0dc05238e27e9d389817b2629e0801c71527522"
"""The commit of release 0.15.0, whose volumes and backups must still open."""
FIRST = "21225d96ffd03f8e1a018954c9786cb1db9fc354"
"""The commit of the first release, whose stored data must still open."""
AS_IN_PRODUCTION = ("timing=safe", "postgres.resources.cpu=1")
"""The settings on both sides of an upgrade: the default timing, and the GKE preset's CPU request.

All kind nodes share the machine's cores, so a request is only a weight. With the preset's 200m, the pods that an
upgrade starts leave the primary less CPU than its own health checks need, and it stops completing logins.
"""


def git(shell: Shell, root: Path, *words: str | Path) -> str:
    """Run git in this repository and return its output. A shallow clone is completed first if it lacks a release.

    Raises:
        StepFailed: a release commit is missing and cannot be fetched, or the git command fails.

    """
    command: list[str | Path] = ["env", "GIT_TERMINAL_PROMPT=0", "git", "-C", root]
    find_releases: list[str | Path] = [*command, "rev-list", "--no-walk", COMMIT, FIRST]
    if shell.try_output(find_releases) is None and (
        shell.try_output([*command, "fetch", "--unshallow"]) is None
        or shell.try_output(find_releases) is None
    ):
        names = " and ".join(commit[:7] for commit in (COMMIT, FIRST))
        raise StepFailed(
            f"the releases {names} are not both in the git history of {root}; `git fetch --unshallow` there brings them"
        )
    return shell.require_output([*command, *words])


def sources_of(shell: Shell, settings: Settings, commit: str = COMMIT) -> Settings:
    """Return settings that point to a release's source tree, which is exported from git once and cached.

    Raises:
        StepFailed: the release cannot be read from git.

    """
    place = settings.cache / f"release-{commit[:7]}"
    tree, stamp = place / "tree", Stamp(place / "tree.key")
    if not stamp.matches(commit):
        shutil.rmtree(place, ignore_errors=True)
        tree.mkdir(parents=True)
        archive = place / "tree.tar"
        # Use the file modes of a checkout, so that Docker reuses the layers shared with the current version.
        git(shell, settings.root, "-c", "tar.umask=022", "archive", f"--output={archive}", commit)
        shell.run(["tar", "-C", tree, "-xf", archive])
        archive.unlink()
        stamp.write(commit)
    return replace(settings, root=tree, cache=place, major=DEFAULT, synth=())


def load_release(shell: Shell, settings: Settings, commit: str = COMMIT) -> Settings:
    """Build a release's images, load them onto the nodes, and return settings for its sources. Raises StepFailed."""
    release = sources_of(shell, settings, commit)
    references = images_of(release, commit)
    builder.build(shell, release, sources.choose(settings), references)
    load_images.load(shell, settings, list(references.values()))
    return release


def manifests_of(shell: Shell, settings: Settings, commit: str = COMMIT) -> Path:
    """Build a release's images, load them onto the nodes, and return the folder of its manifests.

    Raises:
        StepFailed: git, an image build, an image load or the release's synth failed.

    """
    release = load_release(shell, settings, commit)
    references = images_of(release, commit)
    sets = [f"images.tag.{image}={reference.partition(':')[2]}" for image, reference in references.items()]
    if commit == COMMIT:
        # Both sides of an upgrade need the same size, and that release's preset `kind` has another.
        sets.append(f"backup.size={PRESETS['kind']['backup']['size']}")
    manifests.generate(
        shell, release, settings.preset, [*sets, *AS_IN_PRODUCTION], module="synth", import_root=release.root
    )
    return manifests.folder(release)


def manifests_with(settings: Settings, *more: str) -> Path:
    """Synthesize the current manifests with additional settings, and return their folder. Raises StepFailed."""
    tags = [f"images.tag.{image}={tag}" for image, tag in builder.loaded_tags(settings).items()]
    key = content_key([], *more, *(file.read_text() for file in settings.files), root=settings.root)
    there = replace(settings, cache=settings.cache / "variants" / key)
    there.state.mkdir(parents=True, exist_ok=True)
    manifests.generate(
        Shell(settings.logs / "synth.log"), there, there.preset, [*tags, *more], settings.synth
    )
    return manifests.folder(there)


def images_of(release: Settings, commit: str) -> Mapping[str, str]:
    """Map each build target to the image that the release's dist/ uses, with a tag unique to that release."""
    named = manifests.image_names(manifests.documents(release.root / "dist"))
    # From 0.17.0 on, dist/ lacks the demo application, which the tests' presets run.
    found = {"todo": "kube-flask/todo", **publish.references(named, None)}
    return {target: f"{name.partition(':')[0]}:release-{commit[:7]}" for target, name in found.items()}


def stop_pods(kubectl: Callable[..., str]) -> None:
    """Delete the workloads in kubectl's namespace, and wait until their pods are gone. Volumes and Secrets stay."""
    kubectl("delete", "deployments,statefulsets", "--all", "--wait=false")
    pods = "get", "pods", NOT_JOB_PODS, "--output=name"
    eventually(lambda: kubectl(*pods), "".__eq__, within=DEADLINES.healthy)
