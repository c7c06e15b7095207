"""The images of a published release, which its wheel uses unless the settings need others."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from kube_flask.synth.settings import Images, Settings, Tags, versions
from kube_flask.synth.settings.load import from_mapping, load
from kube_flask.synth.settings.sources import to_stderr

__all__ = [
    "FILE",
    "from_mapping_with_published_images",
    "is_published",
    "load_with_published_images",
    "published",
]

FILE = Path(__file__).with_name("published_images.json")
"""The `images.*` settings of the release by dotted name. Only the release workflow's wheel has this file."""


def published() -> dict[str, str]:
    """Return the release's `images.*` settings; empty if this package has no published images."""
    return dict(json.loads(FILE.read_text())) if FILE.exists() else {}


def is_published(settings: Settings) -> bool:
    """Return whether the images come from the release's registry, to which users cannot push."""
    return settings.images.registry == published().get("images.registry")


def load_with_published_images(
    preset: str | None,
    files: Sequence[Path] | None,
    sets: Sequence[str],
    say: Callable[[str], object] = to_stderr,
) -> Settings:
    """Load the settings like `load`, with the published images if they fit. Raises UsageError."""
    images = _fitting(lambda: load(preset, files, sets, lambda line: None))
    return load(preset, files, [*sets, *(f"{name}={value}" for name, value in images.items())], say)


def from_mapping_with_published_images(values: Mapping[str, Any]) -> Settings:
    """Build the settings like `from_mapping`, with the published images if they fit. Raises UsageError."""
    return from_mapping({**values, **_fitting(lambda: from_mapping(values, lambda line: None))})


def _fitting(settings: Callable[[], Settings]) -> dict[str, str]:
    images = published()
    return images if images and _accepts_published(settings()) else {}


def _accepts_published(settings: Settings) -> bool:
    """Return whether the settings choose no image, and need nothing that the published ones lack."""
    images, postgres = settings.images, settings.postgres
    is_chosen = (images.registry, images.tag) != (Images.registry, Tags()) or images.pull_policy == "Never"
    return not is_chosen and not postgres.packages and postgres.version == versions.DEFAULT
