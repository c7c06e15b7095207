"""Builds and pushes those images of the manifests that the registry lacks."""

import os
from collections.abc import Collection, Sequence
from dataclasses import replace

from kube_flask.base import docker
from kube_flask.base.settings import Settings, exclusive_lock
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.images import architecture, builder, packages, publish, registry
from kube_flask.images.pushed_tags import PushedTags
from kube_flask.offline import sources
from kube_flask.synth.settings import RELEASE
from kube_flask.synth.settings import Settings as Platform
from kube_flask.synth.settings.images import GENERATED
from kube_flask.synth.settings.published_images import is_published

__all__ = ["built_for", "ensure", "why_not_buildable"]


def ensure(
    shell: Shell,
    settings: Settings,
    platform: Platform,
    used: Collection[str],
    node_architectures: Collection[str],
    *,
    dry_run: bool,
) -> str:
    """Provide kube-flask's own images among those `used`, and return a summary. Raises StepFailed."""
    if is_published(platform):
        return f"nothing to build, they are published in {platform.images.registry}"
    names = [name for name in map(platform.image, builder.INPUTS) if name in used]
    lacking = [name for name in names if not registry.has_image(shell, name)]
    if platform.postgres.packages and platform.image(packages.TARGET) not in lacking:
        shell.announce(
            "note: if you changed postgres.packages, `kube-flask images` prints the new tag to set"
        )
    if not lacking:
        return f"{platform.images.registry} has all {len(names)}"
    if why := next(filter(None, map(why_not_buildable, lacking)), ""):
        raise StepFailed(why, "remove images.tag from the settings, or push that image")
    chosen = built_for(platform)
    if node_architectures and chosen.name not in node_architectures:
        raise StepFailed(
            f"the images would be built for {chosen}, which no node for PostgreSQL runs",
            f"set {architecture.SETTING} to linux/{min(node_architectures)}",
        )
    if dry_run:
        return f"would build and push {', '.join(lacking)}"
    postgres = platform.postgres
    with exclusive_lock(settings):
        _publish(
            shell, replace(settings, major=postgres.version, packages=postgres.packages), lacking, chosen
        )
    return f"built and pushed {', '.join(lacking)}"


def built_for(platform: Platform) -> architecture.Choice:
    """Return the architecture of the images in the registry. Raises StepFailed."""
    images = platform.images
    return architecture.choose(images.platform, os.environ.get(docker.PLATFORM, ""), images.registry)


def why_not_buildable(reference: str) -> str:
    """Return why these sources must not be pushed under this name, or an empty string."""
    tag = reference.rpartition("/")[2].partition(":")[2]
    if "@" in tag:
        return f"the registry lacks {reference}, and no build can produce a given digest"
    if GENERATED.fullmatch(tag) and tag.partition("-")[0] != RELEASE:
        return f"the registry lacks {reference}, and these are the sources of {RELEASE}"
    return ""


def _publish(shell: Shell, settings: Settings, names: Sequence[str], chosen: architecture.Choice) -> None:
    source = sources.choose(settings)
    wanted = publish.named(replace(settings, names=tuple(names)), source, None, "release")
    wanted = {target: wanted[target] for target in publish.references(names, None)}
    if line := publish.as_settings_line(wanted, names, None):
        raise StepFailed(
            "the tag of the postgres image does not fit postgres.packages", f"add to your settings: {line}"
        )
    docker.ensure_for_builds(shell, settings)
    architecture.ensure_base(shell, settings, source, chosen)
    publish.build(shell, settings, source, wanted, chosen, PushedTags())
    publish.push_for(shell, wanted, chosen)
