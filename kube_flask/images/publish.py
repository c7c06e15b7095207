"""`kube-flask images`: builds and pushes the images that the manifests refer to, for use on your own cluster.

synth is the project's cdk8s app, which generates the Kubernetes manifests.
"""

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Literal, get_args

from kube_flask.base import docker, manifests
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.steps import Step
from kube_flask.images import architecture, builder, package_cache, packages
from kube_flask.images.package_cache import TIMESTAMP
from kube_flask.images.pushed_tags import PushedTags
from kube_flask.offline import base
from kube_flask.offline.sources import Source
lazy from kube_flask.synth.settings.images import is_for_other_major

Tags = Literal["release", "content"]
TAGS: tuple[Tags, ...] = get_args(Tags)
WITH_PACKAGES = re.compile(r".+-packages-[0-9a-f]{12}(-\d{12})?")
"""Matches the tag that `images` gives to an image with extra packages: the release, a content hash, a timestamp."""


def by_content(settings: Settings, source: Source, registry: str) -> dict[str, str]:
    """Map each Dockerfile target to an image reference whose tag is a content hash, known before the build.

    Unlike the tags for kind, the hash covers the base image's name and not its ID, so it is the same on every machine.
    """
    name = base.name(source)
    keys = {target: builder.content_tag(settings, source, target, name) for target in builder.INPUTS}
    return {target: f"{registry.rstrip('/')}/{target}:{key}" for target, key in keys.items()}


def references(names: Sequence[str], registry: str | None) -> dict[str, str]:
    """Map each Dockerfile target to its image in `names`, with `registry` (host/path) replacing the image's prefix.

    Raises:
        StepFailed: an image has no target in the Dockerfile.

    """
    found = {}
    for name in names:
        target = name.rsplit("/", 1)[-1].partition(":")[0]
        if target not in builder.INPUTS:
            raise StepFailed(f"dist/ refers to {name}, but the Dockerfile has no target for it")
        found[target] = f"{registry.rstrip('/')}/{name.rsplit('/', 1)[-1]}" if registry else name
    return found


def _names(settings: Settings) -> Sequence[str]:
    """Return the images of the user's settings, or else those of dist/ and the demo's, which the local presets need."""
    if settings.names:
        return settings.names
    names = manifests.image_names(manifests.documents(settings.root / "dist"))
    return names if "todo" in references(names, None) else [*names, packages.release("todo")]


def named(settings: Settings, source: Source, registry: str | None, tags: Tags) -> dict[str, str]:
    """Map each Dockerfile target to the image reference to build, tagged by content hash or by release.

    Raises:
        StepFailed: an image has no target in the Dockerfile.

    """
    if tags == "content" and registry:
        return by_content(settings, source, registry)
    names = _names(settings)
    found = references(names, registry)
    repository, _, tag = found.get(packages.TARGET, "").rpartition(":")
    release = _tag(packages.release(packages.TARGET, settings.major))
    is_other_major = is_for_other_major(tag, settings.major)
    if is_other_major or WITH_PACKAGES.fullmatch(tag) or TIMESTAMP.sub("", tag) == release:
        parts = [release]
        if settings.packages:
            # The release tag is reserved for the image without extra packages, and other packages need another tag.
            key = builder.content_key(
                replace(settings, updated=""), source, packages.TARGET, base.name(source)
            )
            parts += ["packages", key]
        # Keep the timestamp: under the tag without it, the nodes may still have the image from before the update.
        timestamp = "" if is_other_major else package_cache.timestamp_of(tag)
        found[packages.TARGET] = f"{repository}:{'-'.join(filter(None, [*parts, timestamp]))}"
    if settings.updated:
        # Use a new tag, because a node does not pull a tag that it already has.
        found = {target: f"{TIMESTAMP.sub('', name)}-{settings.updated}" for target, name in found.items()}
    return found


def as_set_options(wanted: Mapping[str, str], names: Sequence[str], registry: str | None) -> str:
    """Return the synth options that change the images from `names` to `wanted`; empty if none are needed."""
    sets = [f"images.registry={registry}"] if registry else []
    sets += [f"images.tag.{target}={tag}" for target, tag in _other_tags(wanted, names).items()]
    return " ".join(f"--set {one}" for one in sets)


def as_settings_line(wanted: Mapping[str, str], names: Sequence[str], registry: str | None) -> str:
    """Return the equivalent of `as_set_options` as a line for a settings file."""
    tags = ", ".join(f'{target}: "{tag}"' for target, tag in _other_tags(wanted, names).items())
    lines = [f"registry: {registry}"] if registry and registry != registry_of(names) else []
    lines += [f"tag: {{{tags}}}"] if tags else []
    return f"images: {{{', '.join(lines)}}}" if lines else ""


def registry_of(names: Sequence[str]) -> str:
    """Return the registry in these image names; empty for images that are loaded directly into the nodes."""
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
        StepFailed: a push failed.

    """
    repositories = ", ".join(reference.partition("/")[2].partition(":")[0] for reference in wanted.values())
    create = f"if the registry creates no repository on a push, as with Amazon ECR, create {repositories}"
    for reference in wanted.values():
        shell.say(f"docker push {reference}")
        shell.run(
            ["docker", "push", reference], advice=f"docker login {reference.partition('/')[0]}; {create}"
        )


def build(
    shell: Shell,
    settings: Settings,
    source: Source,
    wanted: Mapping[str, str],
    chosen: architecture.Choice,
    pushed: PushedTags,
) -> list[str]:
    """Build the images (target → reference) with packages no older than those `pushed`, and return their references.

    Raises:
        StepFailed: a build failed, or the package mirror has older versions.

    """
    if pushed.unknown:
        package_cache.renew(settings)
    package_cache.renew_unless_recent(settings, [*settings.names, *wanted.values()])
    with architecture.building_for(shell, chosen.name):
        # Always run the build: a local image of the same name may have older sources or packages.
        built = builder.build(shell, settings, source, wanted, rebuild=True)
        if why := pushed.why_older(shell):
            shell.announce(f"{why} from Docker's cache, so the packages are downloaded again")
            package_cache.renew(settings)
            builder.build(shell, settings, source, wanted, rebuild=True)
            why = pushed.why_older(shell)
    if why:
        raise StepFailed(
            f"{why}, so nothing was pushed",
            "check this machine's package mirror and its clock, or set another images.tag",
            has_explained=True,
        )
    return built


def push_for(shell: Shell, wanted: Mapping[str, str], chosen: architecture.Choice) -> None:
    """Push the images if all of them have this architecture. Raises StepFailed."""
    for reference in wanted.values():
        architecture.require(shell, reference, chosen.name)
    push(shell, wanted)


def steps(
    settings: Settings, source: Source, registry: str | None, tags: Tags = "release", platform: str = ""
) -> list[Step]:
    """Return the steps that build the images, and push them if a registry is configured.

    `platform` is the setting `images.platform`.

    Raises:
        StepFailed: the architecture is not supported.

    """
    registry = registry or registry_of(settings.names)
    chosen = architecture.choose(platform, os.environ.get(docker.PLATFORM, ""), registry)

    in_registry = PushedTags()

    def wanted() -> dict[str, str]:
        return named(settings, source, registry, tags)

    def to_build() -> dict[str, str]:
        return {target: one for target, one in wanted().items() if one not in in_registry.final}

    def advice() -> str:
        names = _names(settings)
        line = as_settings_line(wanted(), names, registry)
        return f"; add this to your settings: {line}" if line else ""

    def build_all(shell: Shell) -> str:
        if registry and not settings.updated:
            with architecture.building_for(shell, chosen.name):
                in_registry.read(shell, wanted().values())
        for one in in_registry.final:
            shell.announce(f"{one} is in the registry, and stays as it is; --update builds a new tag")
        built = build(shell, settings, source, to_build(), chosen, in_registry) if to_build() else []
        return (", ".join(built) or "nothing changed") + ("" if registry else advice())

    def pushed(shell: Shell) -> str:
        push_for(shell, to_build(), chosen)
        return f"{'' if to_build() else 'nothing '}to {registry}{advice()}"

    made = [
        Step("engine", "Docker engine", lambda shell: docker.ensure_for_builds(shell, settings)),
        Step(
            "base",
            f"base image ({source.kind}: {source.reason})",
            lambda sh: architecture.ensure_base(sh, settings, source, chosen),
        ),
        Step("build", f"kube-flask images for {chosen}", build_all),
    ]
    return [*made, Step("push", "push", pushed)] if registry else made
