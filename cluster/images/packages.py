"""Debian packages of the images: those that the user's settings add, such as `postgresql-17-pgvector`, and updates."""

import re
from collections.abc import Sequence
from pathlib import Path

from cluster.content import content_key
from cluster.settings import Settings
from synth.settings import Settings as Platform
from synth.settings.load import load

__all__ = ["ARGUMENT", "TARGET", "asked", "build_args", "key", "release", "unknown"]

TARGET = "postgres"
"""Of the Dockerfile; no other image gets any."""
ARGUMENT, UPDATED = "PACKAGES", "UPDATED"
UNKNOWN = re.compile(
    r"E: (?:Unable to locate package|Package) '?([a-z0-9][a-z0-9+.-]*[a-z0-9+])'?", re.MULTILINE
)
COLOUR = re.compile(r"\x1b\[[0-9;]*m")
"""docker paints each piece of an error as it comes, so also within a line."""


def asked(preset: str | None, files: Sequence[Path], sets: Sequence[str]) -> Platform:
    """Return the platform's settings as synth will read them. Raises synth's UsageError, a ValueError."""
    # synth says it where it writes the manifests.
    return load(preset, files, sets, say=lambda line: None)


def build_args(settings: Settings, target: str) -> dict[str, str]:
    """Return the build arguments of one image; without any docker's cache stays good."""
    added = " ".join(settings.packages) if target == TARGET else ""
    return {name: value for name, value in ((ARGUMENT, added), (UPDATED, settings.updated)) if value}


def key(settings: Settings, target: str, inputs: Sequence[str], base: str) -> str:
    """Return the content hash of an image: of its sources, its base and its packages."""
    more = build_args(settings, target).values()
    return content_key([settings.root / path for path in inputs], base, *more, root=settings.root)


def release(target: str) -> str:
    """Return the name of the released image, which has no further packages."""
    return Platform().image(target)


def unknown(log: str) -> list[str]:
    """Return the packages that apt-get did not find, from the log of a build."""
    return sorted(set(UNKNOWN.findall(COLOUR.sub("", log))))
