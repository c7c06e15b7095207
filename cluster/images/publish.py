"""`kube-flask images`: exactly the images that dist/ names, for people who apply dist/ to a cluster of their own."""

import re
from collections.abc import Mapping, Sequence
from typing import Literal, get_args

from cluster import docker, manifests
from cluster.images import builder, packages
from cluster.offline import base
from cluster.offline.sources import Source
from cluster.settings import Settings
from cluster.shell import Shell, StepFailed
from cluster.steps import Step

Tags = Literal["release", "content"]
TAGS: tuple[Tags, ...] = get_args(Tags)
UPDATE = re.compile(r"-\d{12}$")
"""At the end of a tag: when its packages were new (Settings.updated)."""


def by_content(settings: Settings, source: Source, registry: str) -> dict[str, str]:
    """Return Dockerfile target → reference whose tag is a hash of the sources: known before anything is built.

    Unlike on kind, where the base image's id counts too, only its name does: this must be the same on every machine.
    """
    name, inputs = base.name(source), builder.INPUTS
    keys = {target: packages.key(settings, target, inputs[target], name) for target in inputs}
    return {target: f"{registry.rstrip('/')}/{target}:{key}" for target, key in keys.items()}


def references(names: Sequence[str], registry: str | None) -> dict[str, str]:
    """Return Dockerfile target → reference to build, with `registry` (host/path) in place of the prefix in `names`.

    Raises:
        StepFailed: an image is none of ours.

    """
    found = {}
    for name in names:
        target = name.rsplit("/", 1)[-1].partition(":")[0]
        if target not in builder.INPUTS:
            raise StepFailed(f"dist/ names {name}, which the Dockerfile has no target for")
        found[target] = f"{registry.rstrip('/')}/{name.rsplit('/', 1)[-1]}" if registry else name
    return found


def named(settings: Settings, source: Source, registry: str | None, tags: Tags) -> dict[str, str]:
    """Return Dockerfile target → reference to build.

    Raises:
        StepFailed: an image is none of ours.

    """
    if tags == "content" and registry:
        return by_content(settings, source, registry)
    names = settings.names or manifests.image_names(manifests.documents(settings.root / "dist"))
    found = references(names, registry)
    if settings.updated:
        # A node never asks again for an image that it has.
        found = {target: f"{UPDATE.sub('', name)}-{settings.updated}" for target, name in found.items()}
    if settings.packages and packages.release(packages.TARGET) in names:
        # The release's tag is that of an image without them.
        prefix = found[packages.TARGET].rpartition("/")[0]
        found[packages.TARGET] = by_content(settings, source, prefix)[packages.TARGET]
    return found


def to_set(wanted: Mapping[str, str], names: Sequence[str], registry: str | None) -> str:
    """Return the options with which synth names these images where its settings name others; empty when they do not."""
    sets = [f"images.registry={registry}"] if registry else []
    sets += [f"images.tag.{target}={tag}" for target, tag in _other_tags(wanted, names).items()]
    return " ".join(f"--set {one}" for one in sets)


def to_write(wanted: Mapping[str, str], names: Sequence[str], registry: str | None) -> str:
    """Return the same as a line of a settings file."""
    tags = ", ".join(f'{target}: "{tag}"' for target, tag in _other_tags(wanted, names).items())
    lines = [f"registry: {registry}"] if registry and registry != in_registry(names) else []
    lines += [f"tag: {{{tags}}}"] if tags else []
    return f"images: {{{', '.join(lines)}}}" if lines else ""


def in_registry(names: Sequence[str]) -> str:
    """Return the registry that settings name for these images; empty for those that are on the nodes already."""
    registries = {name.rpartition("/")[0] for name in names} - {manifests.PREFIX}
    return next(iter(registries), "")


def _other_tags(wanted: Mapping[str, str], names: Sequence[str]) -> dict[str, str]:
    given = {target: _tag(name) for target, name in references(names, None).items()}
    tags = {target: _tag(reference) for target, reference in wanted.items()}
    return {target: tag for target, tag in tags.items() if tag != given.get(target)}


def _tag(name: str) -> str:
    return name.rpartition("/")[2].partition(":")[2]


def push(shell: Shell, wanted: Mapping[str, str]) -> None:
    """Push the images (target → reference).

    Raises:
        StepFailed: the registry did not take one.

    """
    for reference in wanted.values():
        shell.say(f"docker push {reference}")
        shell.run(["docker", "push", reference], advice=f"docker login {reference.partition('/')[0]}")


def steps(settings: Settings, source: Source, registry: str | None, tags: Tags = "release") -> list[Step]:
    """Return the steps that build the images, and push them when there is a registry to push to."""
    registry = registry or in_registry(settings.names)

    def wanted() -> dict[str, str]:
        return named(settings, source, registry, tags)

    def advice() -> str:
        names = settings.names or manifests.image_names(manifests.documents(settings.root / "dist"))
        line = to_write(wanted(), names, registry)
        return f"; write into your settings: {line}" if line else ""

    def build(shell: Shell) -> str:
        # The release tag does not change with the sources, so what has it may be old: docker's cache decides.
        anew = tags == "release"
        built = ", ".join(builder.build(shell, settings, source, wanted(), anew=anew)) or "nothing changed"
        return built if registry else f"{built}{advice()}"

    def pushed(shell: Shell) -> str:
        push(shell, wanted())
        return f"to {registry}{advice()}"

    made = [
        Step("engine", "docker engine", lambda shell: docker.ensure(shell, settings)),
        Step(
            "base",
            f"base image ({source.kind}: {source.reason})",
            lambda sh: base.ensure(sh, settings, source),
        ),
        Step("build", "the images of dist/", build),
    ]
    return [*made, Step("push", "push", pushed)] if registry else made
