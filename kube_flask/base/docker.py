"""Finds or starts the Docker engine, and wraps the Docker commands that several steps share."""

import os
import platform
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from kube_flask.base import paths
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.waiting import attempts

RUNTIME = "kube-flask-runc"
START_TIMEOUT_S = 60
PID_FILES = (Path("/var/run/docker.pid"), Path("/var/run/docker/containerd/containerd.pid"))
PLATFORM = "DOCKER_DEFAULT_PLATFORM"
"""Environment variable with Docker's target platform, such as linux/arm64/v8. If unset, the host's is used."""
ARCHITECTURES = {"x86_64": "amd64", "amd64": "amd64", "aarch64": "arm64", "arm64": "arm64"}
"""Maps common architecture names to Docker's."""
CAP_SYS_RESOURCE = 24
"""Bit number in the capability masks of /proc/PID/status (linux/capability.h)."""


@dataclass(frozen=True)
class Engine:
    """Engine properties from `docker info`."""

    version: str
    cgroup: str
    runtime: str


def parse_engine(text: str) -> Engine | None:
    """Parse `docker info` output in the format `version|cgroup|runtime`; return None if no engine responded."""
    parts = text.split("|")
    if len(parts) != 3 or not parts[0]:
        return None
    return Engine(*parts)


def engine(shell: Shell) -> Engine | None:
    """Return the engine that the Docker client connects to, or None."""
    words = "{{.ServerVersion}}|{{.CgroupVersion}}|{{.DefaultRuntime}}"
    output = shell.try_output(["docker", "info", "--format", words], timeout_s=15)
    return parse_engine(output) if output else None


def image_id(shell: Shell, image: str) -> str | None:
    """Return the ID of a local image, or None if it does not exist."""
    return shell.try_output(["docker", "image", "inspect", "--format", "{{.Id}}", image])


def architecture(machine: str = "", target_platform: str | None = None) -> str:
    """Return the architecture to build images for: that of `target_platform` if it names one, else `machine`.

    `target_platform` defaults to $DOCKER_DEFAULT_PLATFORM, and `machine` to this host's architecture.

    Raises:
        StepFailed: the architecture is neither amd64 nor arm64.

    """
    target_platform = os.environ.get(PLATFORM, "") if target_platform is None else target_platform
    # Docker also accepts a bare `arm64`, and a bare `linux` for the host's architecture.
    words = [word for word in target_platform.lower().split("/") if word not in ("", "linux")]
    wanted = (words or [(machine or platform.machine()).lower()])[0]
    if wanted not in ARCHITECTURES:
        why = f"{PLATFORM} is {target_platform!r}" if words else f"this machine is {wanted}"
        raise StepFailed(f"{why}, but the images support only linux/amd64 and linux/arm64")
    return ARCHITECTURES[wanted]


def has_image(shell: Shell, image: str, architecture: str) -> bool:
    """Return whether the image exists locally and was not built for the other architecture."""
    found = shell.try_output(["docker", "image", "inspect", "--format", "{{.Architecture}}", image])
    return found is not None and found not in {*ARCHITECTURES.values()} - {architecture}


def has_buildx(shell: Shell) -> bool:
    """Return whether Docker has the plugin with which `docker build` uses BuildKit."""
    return shell.try_output(["docker", "buildx", "version"]) is not None


def build(
    shell: Shell,
    context: Path,
    tag: str,
    *,
    target: str,
    args: Mapping[str, str] | None = None,
    dockerfile: Path | None = None,
) -> None:
    """Build one target of a Dockerfile. Falls back to the legacy builder if buildx is not installed.

    Raises:
        StepFailed: the build failed; its output is in the log.

    """
    prefix = [] if has_buildx(shell) else ["env", "DOCKER_BUILDKIT=0"]
    extra = [word for key, value in (args or {}).items() for word in ("--build-arg", f"{key}={value}")]
    file = ["--file", str(dockerfile)] if dockerfile else []
    shell.run([*prefix, "docker", "build", "--target", target, "--tag", tag, *extra, *file, context])


def lacks_sys_resource(status: str) -> bool:
    """Return whether CAP_SYS_RESOURCE is missing from the bounding set, given the text of /proc/self/status.

    Without it `docker run --privileged` fails, because runc requests all capabilities.
    """
    bounding = re.search(r"^CapBnd:\s*([0-9a-fA-F]+)$", status, re.MULTILINE)
    return bounding is not None and not int(bounding[1], 16) >> CAP_SYS_RESOURCE & 1


def dockerd_command(wrapper: Path | None) -> list[str]:
    """Return the dockerd command, with the runc wrapper as the default runtime if one is given."""
    if wrapper is None:
        return ["dockerd"]
    return ["dockerd", "--add-runtime", f"{RUNTIME}={wrapper}", "--default-runtime", RUNTIME]


def runtime_text() -> str:
    """Return the runc wrapper script, with a shebang for this Python interpreter and without importing `site`.

    The wrapper runs at every `docker exec`, so it must start quickly. The Python on PATH may be a shim (pyenv adds 0.2
    s per call).
    """
    _, program = (paths.PACKAGE / "offline" / "runtime_wrapper.py").read_text().split("\n", 1)
    return f"#!{os.path.realpath(sys.executable)} -IS\n{program}"


def ensure(shell: Shell, settings: Settings) -> str:
    """Make sure that a Docker engine is running and can start privileged containers.

    Raises:
        StepFailed: no engine can be started, or the running one cannot start privileged containers.

    """
    restricted = _is_restricted()
    running = engine(shell)
    if running:
        if restricted and running.runtime != RUNTIME and sys.platform == "linux":
            raise StepFailed(
                "this machine lacks CAP_SYS_RESOURCE, and the running Docker engine is not configured for that",
                "stop dockerd and run this again; it is then started with a runtime that drops the capability",
            )
        outcome = f"using the running engine {running.version}"
    else:
        outcome = _start(shell, settings, restricted)
    _block_stray_routes(shell, settings)
    return outcome


def ensure_for_builds(shell: Shell, settings: Settings) -> str:
    """Make sure that a Docker engine is running. Raises StepFailed.

    Unlike `ensure`, this leaves the host's routes alone: the user's own cluster may use the same subnets as kind.
    """
    running = engine(shell)
    return (
        f"using the running engine {running.version}"
        if running
        else _start(shell, settings, _is_restricted())
    )


def _is_restricted() -> bool:
    status = Path("/proc/self/status")
    return status.exists() and lacks_sys_resource(status.read_text())


def _start(shell: Shell, settings: Settings, restricted: bool) -> str:
    if Path("/run/systemd/system").exists() and not restricted:
        shell.try_output(["systemctl", "start", "docker"])
        started = engine(shell)
        if started:
            return f"started engine {started.version} with systemctl"
    if sys.platform != "linux" or os.geteuid() != 0:
        if shutil.which("docker") is None:
            raise StepFailed("Docker is not installed", "install Docker Desktop, or the package docker.io")
        raise StepFailed(
            "cannot connect to the Docker engine", "start Docker Desktop, or `sudo systemctl start docker`"
        )
    if shutil.which("dockerd") is None:
        raise StepFailed("the Docker engine is not installed", "install the package docker.io")
    for file in PID_FILES:
        _remove_stale_pid_file(file)
    wrapper = settings.cache / RUNTIME if restricted else None
    if wrapper:
        wrapper.write_text(runtime_text())
        wrapper.chmod(0o755)
    log = settings.cache / "dockerd.log"
    with log.open("ab") as out:
        # With its own session and close_fds (the default), dockerd outlives this process and inherits no locks.
        process = subprocess.Popen(
            dockerd_command(wrapper),
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=out,
            cwd="/",
            start_new_session=True,
        )
    for _ in attempts(START_TIMEOUT_S, 0.5):
        if process.poll() is not None:
            break
        if started := engine(shell):
            measures = ", privileged without CAP_SYS_RESOURCE" if restricted else ""
            return f"started engine {started.version}{measures} (log: {log})"
    shell.note(log.read_text(errors="replace")[-4000:])
    raise StepFailed("dockerd did not start", f"read {log}, start dockerd manually, then run this again")


def _remove_stale_pid_file(pid_file: Path) -> None:
    """Remove a PID file whose process has exited, or whose PID now belongs to another program."""
    if not pid_file.exists():
        return
    comm = Path(f"/proc/{pid_file.read_text().strip()}/comm")
    if not comm.exists() or comm.read_text().strip() not in ("dockerd", "containerd"):
        pid_file.unlink()


def _block_stray_routes(shell: Shell, settings: Settings) -> None:
    """Mark the pod and Service subnets as unreachable on the host, so that packets leaking from a node stop here."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return
    for subnet in (settings.service_subnet, settings.pod_subnet):
        if not shell.try_output(["ip", "route", "show", subnet]):
            shell.try_output(["ip", "route", "add", "unreachable", subnet])
