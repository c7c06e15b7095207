"""Extra Debian packages in the postgres image, such as pgvector, and package updates."""

import re
from collections.abc import Sequence
from pathlib import Path

from kube_flask.base.content import content_key
from kube_flask.base.settings import Settings
from kube_flask.images import package_cache
from kube_flask.synth.settings.versions import DEFAULT, package_for
lazy from kube_flask.synth.settings import Postgres
lazy from kube_flask.synth.settings import Settings as Platform
lazy from kube_flask.synth.settings.load import load

__all__ = ["ARGUMENT", "TARGET", "build_args", "key", "of_major", "platform_settings", "release", "unknown"]

TARGET = "postgres"
"""The only Dockerfile target that gets extra packages."""
ARGUMENT, UPDATED = "PACKAGES", "UPDATED"
UNKNOWN = re.compile(
    r"E: (?:Unable to locate package|Package) '?([a-z0-9][a-z0-9+.-]*[a-z0-9+])'?", re.MULTILINE
)
COLOUR = re.compile(r"\x1b\[[0-9;]*m")
"""ANSI colour codes. Docker colours each chunk of stderr separately, so they also occur within a line."""


def platform_settings(preset: str | None, files: Sequence[Path], sets: Sequence[str]) -> Platform:
    """Load the user's settings like synth, the manifest generator. Raises synth's UsageError, a ValueError."""
    # Suppress warnings here: synth prints them when it writes the manifests.
    return load(preset, files, sets, say=lambda line: None)


def of_major(settings: Settings, major: int) -> list[str]:
    """Return the names of the extra packages for one major version of the image."""
    return list(dict.fromkeys(package_for(package, major) for package in settings.packages))


def build_args(settings: Settings, target: str, major: int = DEFAULT) -> dict[str, str]:
    """Return one image's build arguments. Empty ones are omitted, so that Docker's build cache stays valid."""
    arguments = {ARGUMENT: _added(settings, target, major), UPDATED: package_cache.latest(settings)}
    return {name: value for name, value in arguments.items() if value}


def _added(settings: Settings, target: str, major: int = DEFAULT) -> str:
    return " ".join(of_major(settings, major)) if target == TARGET else ""


def key(settings: Settings, target: str, inputs: Sequence[str], base: str, *also: str) -> str:
    """Return the content hash of an image's sources, base image and packages, and of `also`."""
    more = filter(None, (_added(settings, target), settings.updated))
    return content_key([settings.root / path for path in inputs], base, *also, *more, root=settings.root)


def release(target: str, major: int = DEFAULT) -> str:
    """Return the name of the released image, which has no extra packages."""
    return Platform(postgres=Postgres(version=major)).image(target)


def unknown(log: str) -> list[str]:
    """Return the packages that apt-get did not find, from the log of a build."""
    return sorted(set(UNKNOWN.findall(COLOUR.sub("", log))))
