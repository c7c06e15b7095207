"""Checks for the programs that `up` needs. Installs missing ones on Debian and Ubuntu, and lists them elsewhere."""

import os
import shutil
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from kube_flask.base import docker, versions
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed

OLDEST_GO = "1.19"
"""The version in Debian 12. It can download the newer toolchain that the build uses."""


@dataclass(frozen=True)
class Tool:
    """A program, its Debian package, and the description shown to users who must install it themselves."""

    program: str
    package: str
    wanted: str


DOCKER = Tool("docker", "docker.io", "docker client and engine, 20.10 or newer (Docker Desktop has both)")
DOCKERD = Tool("dockerd", "docker.io", "dockerd, the docker engine, 20.10 or newer")
IP = Tool("ip", "iproute2", "ip (iproute2)")
IPTABLES = Tool("iptables", "iptables", "iptables 1.8 or newer")
DEBOOTSTRAP = Tool("debootstrap", "debootstrap", "debootstrap, to build images without a registry")
COMPOSE = Tool("docker-compose", "docker-compose", "docker compose, or docker-compose 1.29 or newer")
GO = Tool(
    "go", "golang-go", f"go {OLDEST_GO} or newer (it fetches {versions.GO} itself), or kind {versions.KIND}"
)


def required_tools(*, engine_running: bool, linux: bool, building: bool, has_kind: bool) -> list[Tool]:
    """Return the programs that this run of `up` will call."""
    wanted = [DOCKER]
    if linux and not engine_running:
        wanted += [DOCKERD, IP, IPTABLES]
    if building:
        wanted.append(DEBOOTSTRAP)
    if building or not has_kind:
        wanted.append(GO)
    return wanted


def missing_tools(wanted: Sequence[Tool], has: Callable[[Tool], bool]) -> list[Tool]:
    """Return the required programs that are not installed."""
    return [tool for tool in wanted if not has(tool)]


def missing_message(missing: Sequence[Tool]) -> str:
    """Return one error message that lists everything to install."""
    return "please install, then run this again: " + "; ".join(tool.wanted for tool in missing)


def kind_on_path(shell: Shell) -> Path | None:
    """Return the `kind` on PATH if it is new enough for the node image."""
    found = shutil.which("kind")
    output = shell.try_output([found, "version"]) if found else None
    return Path(found) if found and output and versions.at_least(output, versions.KIND) else None


def _usable(shell: Shell, tool: Tool) -> bool:
    found = shutil.which(tool.program)
    if found is None:
        return False
    if tool is not GO:
        return True
    output = shell.try_output([found, "version"])
    return output is not None and versions.at_least(output, OLDEST_GO)


def ensure(shell: Shell, settings: Settings, *, building: bool) -> str:
    """Check for every required program, and install missing ones with apt-get if possible.

    Raises:
        StepFailed: a program is missing and cannot be installed automatically.

    """
    wanted = required_tools(
        engine_running=shutil.which("docker") is not None and docker.engine(shell) is not None,
        linux=sys.platform == "linux",
        building=building,
        has_kind=(settings.cache / "bin" / "kind").exists() or kind_on_path(shell) is not None,
    )
    missing = missing_tools(wanted, lambda tool: _usable(shell, tool))
    return _install(shell, missing) if missing else "all installed"


def compose(shell: Shell) -> list[str]:
    """Return the Docker Compose command: the plugin if present, else `docker-compose`, installed if necessary.

    Raises:
        StepFailed: neither is present, and it cannot be installed automatically.

    """
    plugin = ["docker", "compose"]
    if shell.try_output([*plugin, "version"]) is not None:
        return plugin
    require(shell, COMPOSE)
    return [COMPOSE.program]


def require(shell: Shell, tool: Tool) -> None:
    """Install a program unless it is present. Raises StepFailed if it cannot be installed automatically."""
    if not _usable(shell, tool):
        _install(shell, [tool])


def _install(shell: Shell, missing: Sequence[Tool]) -> str:
    release = Path("/etc/os-release")
    if os.geteuid() != 0 or not release.exists() or not is_debian_like(release.read_text()):
        raise StepFailed(missing_message(missing))
    packages = sorted({tool.package for tool in missing})
    # On a new machine, unattended-upgrades often holds the lock of dpkg.
    apt = ["env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "--option=DPkg::Lock::Timeout=600"]
    shell.run([*apt, "update"], advice="check the apt sources of this machine, then run this again")
    shell.run([*apt, "install", "-y", "--no-install-recommends", *packages], advice=missing_message(missing))
    left = missing_tools(missing, lambda tool: _usable(shell, tool))
    if left:
        raise StepFailed(missing_message(left))
    return f"installed {', '.join(packages)}"


def is_debian_like(os_release: str) -> bool:
    """Return whether the system uses apt-get, given the text of /etc/os-release."""
    fields = dict(line.split("=", 1) for line in os_release.splitlines() if "=" in line)
    words = f"{fields.get('ID', '')} {fields.get('ID_LIKE', '')}".replace('"', "").split()
    return bool({"debian", "ubuntu"} & set(words))
