"""Refuse valid settings whose manifests would be unsafe to apply, or would run the wrong image."""

from __future__ import annotations

from pathlib import Path

from kube_flask.synth.settings import Settings, Tags, versions
from kube_flask.synth.settings.images import is_for_other_major
from kube_flask.synth.settings.sources import UsageError

__all__ = ["refuse_unusable"]

RELEASE = "dist"
"""The name of the folder whose manifests are committed and that users apply."""


def refuse_unusable(settings: Settings, out: Path, option: str = "--out") -> None:
    """Raise UsageError if valid settings must not become manifests in `out`, which the user chose with `option`."""
    if out.resolve().name == RELEASE and (unsafe := _unsafe(settings)):
        raise UsageError(f"{option} {out}: {unsafe} must not be written to dist; choose another folder")
    # The manifests would be the same as without the packages, so running pods would keep their image. `load` cannot
    # check this, because `kube-flask images` loads the same settings to build the image.
    major, image = settings.postgres.version, settings.image("postgres")
    tag = settings.images.tag.of("postgres", major)
    fix = "build one with `kube-flask images` and the same settings, which prints the images.tag.postgres to set"
    if settings.postgres.packages and tag == Tags().of("postgres", major):
        raise UsageError(f"postgres.packages: {image} has the tag of the image without extra packages; {fix}")
    if major != versions.DEFAULT and is_for_other_major(tag, major):
        raise UsageError(f"postgres.version: {image} is not an image for PostgreSQL {major}; {fix}")


def _unsafe(settings: Settings) -> str:
    """Describe the active test-only settings, or return an empty string if there are none."""
    if settings.failpoints.active:
        return f"failpoints ({', '.join(settings.failpoints.active)})"
    return f"unsafe timings (profile {settings.timing.profile})" if settings.timing.unsafe else ""
