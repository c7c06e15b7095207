"""Chooses the CPU architecture for which `kube-flask images` builds, and prepares Docker for a foreign one."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from kube_flask.base import docker
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.offline import base
from kube_flask.offline.sources import Source

SETTING = "images.platform"
USUAL = "amd64"
"""The architecture of most clusters. The machine that pushes to a registry says nothing about the nodes."""


@dataclass(frozen=True)
class Choice:
    """Docker's name of an architecture, and the reason for it that is shown to the user."""

    name: str
    reason: str

    def __str__(self) -> str:
        return f"linux/{self.name} ({self.reason})"


def choose(setting: str, variable: str, registry: str | None, machine: str = "") -> Choice:
    """Choose by the setting, else by $DOCKER_DEFAULT_PLATFORM (`variable`), else by where the images will run.

    Raises:
        StepFailed: the architecture is neither amd64 nor arm64.

    """
    if setting:
        return Choice(docker.architecture(machine, setting), SETTING)
    if variable:
        return Choice(docker.architecture(machine, variable), docker.PLATFORM)
    if registry:
        return Choice(USUAL, f"the default with a registry; for Arm nodes, set {SETTING}=linux/arm64")
    return Choice(docker.architecture(machine, ""), "this machine")


def of_engine(shell: Shell) -> str:
    """Return the architecture that Docker runs without emulation. Python under Rosetta reports another one."""
    found = shell.try_output(["docker", "version", "--format", "{{.Server.Arch}}"])
    return found or docker.architecture(target_platform="")


@contextmanager
def building_for(shell: Shell, wanted: str) -> Iterator[None]:
    """Make Docker and the download of Python wheels target this architecture during the block."""
    before = os.environ.get(docker.PLATFORM)
    if before or not wanted == of_engine(shell) == docker.architecture():
        os.environ[docker.PLATFORM] = f"linux/{wanted}"
    try:
        yield
    finally:
        os.environ.pop(docker.PLATFORM, None)
        if before is not None:
            os.environ[docker.PLATFORM] = before


def ensure_base(shell: Shell, settings: Settings, source: Source, wanted: Choice) -> str:
    """Provide the base image, or check that the build can fetch it for a foreign architecture.

    Raises:
        StepFailed: the image cannot be pulled or built, or this machine cannot build for the architecture.

    """
    own = of_engine(shell)
    if wanted.name == own:
        with building_for(shell, own):
            return base.ensure(shell, settings, source)
    if source.kind == "build":
        raise StepFailed(
            f"the images must be {wanted}, but without Docker Hub this machine builds only linux/{own}",
            f"--images pull if Docker Hub is reachable, or an {wanted.name} machine; "
            f"if the nodes are {own}, --set {SETTING}=linux/{own}",
        )
    if not docker.has_buildx(shell):
        raise StepFailed(
            f"the images must be {wanted}, and building them on {own} needs Docker's buildx plugin",
            f"install the package docker-buildx; if the nodes are {own}, --set {SETTING}=linux/{own}",
        )
    # Docker's classic image store holds one architecture for each digest, and refuses to pull a second one ("cannot
    # overwrite digest"). BuildKit fetches the same pinned image into its own cache, which has no such limit.
    return f"the build fetches it for linux/{wanted.name}, and is slower under emulation"


def require(shell: Shell, reference: str, wanted: str) -> None:
    """Raise StepFailed unless the local image has this architecture."""
    if not docker.has_image(shell, reference, wanted):
        raise StepFailed(
            f"{reference} was not built for linux/{wanted}, so it was not pushed",
            f"use a docker command that honours {docker.PLATFORM}, or an {wanted} machine",
        )
