"""Builds the todo, postgres and pgpool images, and computes their content-hash tags."""

import json
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from kube_flask.base import docker
from kube_flask.base.content import Stamp
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.images import newer_majors, packages
from kube_flask.offline import base, wheels
from kube_flask.offline.sources import Source
from kube_flask.synth.settings.versions import DEFAULT, MAJORS, major_of, tag_suffix

INPUTS: Mapping[str, tuple[str, ...]] = {
    "todo": ("Dockerfile", ".dockerignore", "app", "ha/status"),
    "postgres": ("Dockerfile", ".dockerignore", "ha"),
    "pgpool": ("Dockerfile", ".dockerignore", "ha"),
}
"""Maps each Dockerfile target to the paths that its image is built from."""
NO_EMULATOR = "exec format error"


def tags(shell: Shell, settings: Settings, source: Source) -> dict[str, str]:
    """Return each image's tag: a content hash of all its inputs."""
    base_id = docker.image_id(shell, base.name(source)) or ""
    return {target: content_tag(settings, source, target, base_id) for target in INPUTS}


def content_key(settings: Settings, source: Source, target: str, base_image: str) -> str:
    """Return the content hash of one image. `base_image` is the name or the ID of its base image."""
    if not _has_newer_majors(settings, target):
        return packages.key(settings, target, INPUTS[target], base_image)
    dockerfile = newer_majors.dockerfile(newer_majors.origin(source))
    return packages.key(settings, target, INPUTS[target], base_image, dockerfile.read_text())


def content_tag(settings: Settings, source: Source, target: str, base_image: str) -> str:
    """Return the content hash as a tag. That of the postgres image also names its major version."""
    suffix = tag_suffix(settings.major) if target == packages.TARGET else ""
    return content_key(settings, source, target, base_image) + suffix


def _has_newer_majors(settings: Settings, target: str) -> bool:
    return target == packages.TARGET and settings.major != DEFAULT


def loaded_tags_file(settings: Settings) -> Stamp:
    """Return the file that records the tags loaded into the kind nodes, as JSON: image → tag."""
    return Stamp(settings.state / "images.json")


def loaded_tags(settings: Settings) -> dict[str, str]:
    """Return the image tags that the last `up` loaded into the kind nodes."""
    return dict(json.loads(loaded_tags_file(settings).path.read_text()))


def loaded_major(settings: Settings) -> int:
    """Return the major version of PostgreSQL that the last `up` deployed, or the default before the first `up`."""
    tag = loaded_tags(settings)[packages.TARGET] if loaded_tags_file(settings).path.exists() else ""
    return max(major for major in MAJORS if tag.endswith(tag_suffix(major)))


def build(
    shell: Shell, settings: Settings, source: Source, references: Mapping[str, str], *, rebuild: bool = False
) -> list[str]:
    """Build the missing images (target → reference), or all with `rebuild`. Return the references that were built.

    Raises:
        StepFailed: a build failed.

    """
    wanted = docker.architecture()
    missing = {
        target: ref
        for target, ref in references.items()
        if rebuild or not docker.has_image(shell, ref, wanted)
    }
    if missing:
        wheels.ensure(shell, settings)
    for target, reference in missing.items():
        shell.say(f"building {reference}")
        try:
            _build_image(shell, settings, source, target, reference)
        except StepFailed as failure:
            if cause := _known_cause(shell.log.read_text(errors="replace"), wanted):
                raise cause from failure
            raise
    if (image := references.get(packages.TARGET)) and _has_newer_majors(settings, packages.TARGET):
        newer_majors.report(shell, image, settings.major, newer_majors.origin(source))
    return list(missing.values())


def _build_image(shell: Shell, settings: Settings, source: Source, target: str, reference: str) -> None:
    args = {"BASE": base.name(source)} | packages.build_args(settings, target)
    with build_context(settings) as context:
        if not _has_newer_majors(settings, target):
            docker.build(shell, context, reference, target=target, args=args)
            return
        newer_majors.require_available(settings, source)
        docker.build(shell, context, newer_majors.intermediate(DEFAULT), target=target, args=args)
    newer_majors.add(shell, settings, source, reference)


@contextmanager
def build_context(settings: Settings) -> Iterator[Path]:
    """Yield a folder with the images' sources and wheels/. Docker's legacy builder cannot read from two folders."""
    if settings.workspace == settings.root:
        yield settings.root
        return
    with tempfile.TemporaryDirectory(prefix="context-", dir=settings.workspace) as context:
        shutil.copytree(settings.workspace / "wheels", Path(context, "wheels"))
        shutil.copytree(settings.root, context, dirs_exist_ok=True)
        yield Path(context)


def _known_cause(log: str, architecture: str) -> StepFailed | None:
    """Return an error with advice if the log of a failed build shows a known cause."""
    if NO_EMULATOR in log:
        return StepFailed(
            f"Docker cannot run programs for linux/{architecture} on this machine",
            f"install an emulator (on Debian and Ubuntu, qemu-user-static), or use an {architecture} machine",
        )
    if not (unknown := packages.unknown(log)):
        return None
    if major_of(unknown[0]) not in ("", str(DEFAULT)):
        return StepFailed(
            f"PGDG has no package {', '.join(unknown)}",
            f"check that the build can reach {newer_majors.PGDG}, or remove the package from postgres.packages",
        )
    return StepFailed(
        f"Debian has no package {', '.join(unknown)}",
        f"find its name with `apt-cache search postgresql-{DEFAULT}-` on Debian 13, and fix postgres.packages",
    )
