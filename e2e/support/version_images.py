"""Builds the postgres images of the oldest and the newest major version, for the tests of major upgrades."""

import os
from dataclasses import replace
from unittest.mock import patch

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.images import builder, newer_majors
from kube_flask.kind import load_images
from kube_flask.offline import sources
from kube_flask.synth.settings.versions import MAJORS

__all__ = ["REPOSITORY", "load_newest", "load_version_images", "version_tag"]

REPOSITORY = "kube-flask/postgres"


def version_tag(settings: Settings, shell: Shell, major: int) -> str:
    """Build the image of a major version with pgvector, unless it exists, and return its tag."""
    return _build(replace(settings, packages=(f"postgresql-{major}-pgvector",), major=major), shell)


@patch.dict(os.environ, {newer_majors.TEST_SOURCE: "1"})
def _build(wanted: Settings, shell: Shell) -> str:
    source = sources.choose(wanted)
    tag = builder.tags(shell, wanted, source)["postgres"]
    builder.build(shell, wanted, source, {"postgres": f"{REPOSITORY}:{tag}"})
    return tag


def load_newest(settings: Settings) -> tuple[str, str]:
    """Load the image of the newest major version into the kind nodes, and return the settings that select it."""
    shell = Shell(settings.logs / "newest-image.log")
    tag = _build(replace(settings, major=max(MAJORS)), shell)
    load_images.load(shell, settings, [f"{REPOSITORY}:{tag}"])
    return f"postgres.version={max(MAJORS)}", f"images.tag.postgres={tag}"


def load_version_images(settings: Settings, shell: Shell) -> list[str]:
    """Load both images into the kind nodes, and return their tags, the oldest version's first."""
    tags = [version_tag(settings, shell, major) for major in (min(MAJORS), max(MAJORS))]
    load_images.load(shell, settings, [f"{REPOSITORY}:{tag}" for tag in tags])
    return tags
