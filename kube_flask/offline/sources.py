"""Decides whether the node and base images are pulled from a registry or built from package mirrors."""

from dataclasses import dataclass
from typing import Literal

lazy import requests

from kube_flask.base.content import Stamp
from kube_flask.base.settings import ImageSource, Settings

REGISTRY = "https://registry-1.docker.io/v2/"
PROBE_TIMEOUT_S = 4.0


@dataclass(frozen=True)
class Source:
    """Whether to pull or build, and the reason shown to the user."""

    kind: Literal["pull", "build"]
    reason: str


def registry_reachable() -> bool:
    """Return whether Docker Hub is reachable. A 401 is its normal response to a request without a token."""
    try:
        return requests.get(REGISTRY, timeout=PROBE_TIMEOUT_S).status_code in (200, 401)
    except requests.RequestException:
        return False


def decide(flag: ImageSource, remembered: str | None, reachable: bool | None) -> Source | None:
    """Return the image source, or None if the registry must be probed first.

    `remembered` is the previous run's choice. `reachable` is the probe's result, or None before the probe.
    """
    if flag != "auto":
        return Source(flag, f"--images {flag}")
    if remembered == "pull":
        return Source("pull", "same as the last run; override with --images build")
    if remembered == "build":
        return Source("build", "same as the last run; override with --images pull")
    if reachable is None:
        return None
    if reachable:
        return Source("pull", f"{REGISTRY} is reachable")
    return Source("build", f"{REGISTRY} did not respond within {PROBE_TIMEOUT_S:.0f} s")


def choose(settings: Settings) -> Source:
    """Choose the image source and save the choice. Probe the registry only if no flag or earlier run decides."""
    choice_file = settings.cache / "source"
    remembered = choice_file.read_text().strip() if choice_file.exists() else None
    source = decide(settings.images, remembered, None) or decide(settings.images, None, registry_reachable())
    if source is None:
        raise AssertionError("decide() with a probe always decides")
    Stamp(choice_file).write(source.kind)
    return source
