"""Settings of one `kube-flask` cluster command, read once from the command line and the environment.

synth is the project's cdk8s app, which generates the Kubernetes manifests.
"""

import fcntl
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal, get_args

from kube_flask.base import paths
from kube_flask.synth.settings import versions

ImageSource = Literal["auto", "pull", "build"]
IMAGE_SOURCES: tuple[ImageSource, ...] = get_args(ImageSource)
Preset = Literal["kind", "single-node"]
PRESETS: tuple[Preset, ...] = get_args(Preset)
"""The presets (named sets of defaults for synth, the manifest generator) for which `up` can create a kind cluster."""


@dataclass(frozen=True)
class Settings:
    """Describes the Kubernetes cluster and what to deploy on it. All paths are absolute."""

    root: Path
    """The folder with the images' sources and dist/. Write only to `workspace`."""
    cache: Path
    """Directory for state that persists between runs: built programs, kubeconfigs, manifests and logs."""
    images: ImageSource = "auto"
    """Whether the node and base images are pulled or built."""
    until: str | None = None
    """The name of the last step to run; None runs all."""
    preset: Preset = "kind"
    """The synth preset for the manifests. Use `for_preset` to also set the fields that depend on it."""
    synth: tuple[str, ...] = ()
    """Extra command-line options for synth, such as `--set timing=safe`."""
    files: tuple[Path, ...] = ()
    """The user's settings files for synth. Later files override earlier ones."""
    packages: tuple[str, ...] = ()
    """Extra Debian packages for the postgres image, from the setting `postgres.packages`."""
    major: int = versions.DEFAULT
    """The major version of PostgreSQL that the postgres image is built for, from the setting `postgres.version`."""
    updated: str = ""
    """Timestamp of `images --update`: it invalidates Docker's cached Debian packages and goes into the image tags."""
    names: tuple[str, ...] = ()
    """Image names from the user's settings. If empty, the names in dist/ are used."""
    platform: str = ""
    """The setting `images.platform`, such as linux/arm64. Only `images` uses it: kind runs this machine's images."""
    name: str = "kube-flask"
    """Name of the kind cluster. The kubectl context is this name with the prefix `kind-`."""
    namespace: str = "kube-flask"
    workers: int = 3
    """One worker per PostgreSQL instance, because of their anti-affinity. With 0, the control plane runs all pods."""
    host_port: int = 8080
    """Port of the todo application on 127.0.0.1."""
    node_port: int = 30080
    """NodePort of the todo application; must match the manifests."""
    service_subnet: str = "10.96.0.0/16"
    pod_subnet: str = "10.244.0.0/16"
    ready_timeout_s: int = 420
    """How long to wait after the apply until a todo can be written and read back."""

    @property
    def workspace(self) -> Path:
        """The folder that gets build/, wheels/ and results/: the checkout, or the cache for an installed package."""
        return self.cache if self.root.is_relative_to(paths.PACKAGE) else self.root

    @property
    def state(self) -> Path:
        """Directory for the state that belongs to this cluster only."""
        return self.cache if self.preset == "kind" else self.cache / self.name

    @property
    def kubeconfig(self) -> Path:
        """The kubeconfig that contains only this cluster."""
        return self.state / "kubeconfig"

    @property
    def context(self) -> str:
        """The kubectl context that kind creates."""
        return f"kind-{self.name}"

    @property
    def logs(self) -> Path:
        """Directory with one log file per step of the latest run."""
        return self.cache / "logs"

    @property
    def url(self) -> str:
        """URL of the todo application on this machine."""
        return f"http://127.0.0.1:{self.host_port}"

    @property
    def recreate_commands(self) -> str:
        """The commands that delete and recreate this cluster, for use in advice."""
        return f"{self.words('down')}, then {self.words('up')}"

    @property
    def kubectl(self) -> tuple[str, ...]:
        """The command prefix for the project's pinned kubectl, with this cluster's kubeconfig and context."""
        return (str(paths.kubectl()), f"--kubeconfig={self.kubeconfig}", f"--context={self.context}")

    @property
    def namespaced_kubectl(self) -> tuple[str, ...]:
        """Like `kubectl`, with the namespace that kube-flask is installed in."""
        return (*self.kubectl, "--namespace", self.namespace)

    @property
    def nodes(self) -> tuple[str, ...]:
        """Names of the cluster's Docker containers, control plane first."""
        workers = ("-worker" + (str(i) if i > 1 else "") for i in range(1, self.workers + 1))
        return (f"{self.name}-control-plane", *(self.name + w for w in workers))

    def words(self, command: str) -> str:
        """Return the `kube-flask` command line that runs `command` on this cluster."""
        return f"kube-flask {command}" + ("" if self.preset == "kind" else f" --preset {self.preset}")

    @property
    def workload_nodes(self) -> tuple[str, ...]:
        """The nodes that can run workloads: the control plane is tainted unless it is the only node."""
        return self.nodes[1:] or self.nodes


def default_settings() -> Settings:
    """Return the settings of a command that has no options for them."""
    return Settings(root=paths.ROOT, cache=cache_dir(os.environ))


def for_preset(settings: Settings, preset: Preset) -> Settings:
    """Return the settings for a preset's kind cluster, which has its own name and state directory.

    All presets use the same host port: two of these clusters would not fit on one machine anyway.
    """
    if preset == "kind":
        return settings
    return replace(settings, preset=preset, name=f"{settings.name}-{preset}", workers=0)


@contextmanager
def exclusive_lock(settings: Settings) -> Iterator[None]:
    """Lock the cache directory, so that only one `up`, `down` or image build uses it at a time.

    Raises:
        SystemExit: another process holds the lock.

    """
    settings.cache.mkdir(parents=True, exist_ok=True)
    with (settings.cache / "lock").open("a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("another `kube-flask` command is running on this machine; wait for it to finish")
        yield


def cache_dir(environment: Mapping[str, str]) -> Path:
    """Return `$XDG_CACHE_HOME/kube-flask`, by default `~/.cache/kube-flask`."""
    base = environment.get("XDG_CACHE_HOME")
    return (Path(base) if base else Path.home() / ".cache") / "kube-flask"
