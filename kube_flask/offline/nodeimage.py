"""The image of a kind node: pulled, or built from Debian packages, conda-forge packages and Go modules."""

import os
import shutil
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from kube_flask.base import docker, paths, versions
from kube_flask.base.content import content_key
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.offline import base, conda, gobuild, parallel, releases
from kube_flask.offline.releases import Release
from kube_flask.offline.sources import Source
from kube_flask.typed import typed

REGISTRY = "registry.k8s.io"
CONTEXT = "node-context"
"""The folder in the cache that holds the build context during a build."""
COMMANDS = {
    "bin": ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"),
    "machine": ("kubeadm", "kubelet", "kubectl"),
}
"""The Kubernetes commands in each folder of the build context: for the system pods, and for the node itself."""
LONG_BUILD_NOTICE = (
    "Compiling Kubernetes takes 10 minutes or more, and happens only once. While you wait, read how failover "
    "works in the manual, or list all settings with `kube-flask settings`."
)


def system_images(release: Release) -> dict[str, str]:
    """Map each image that kubeadm and the node's manifests need to the Dockerfile target that provides it."""
    kube = {f"{REGISTRY}/{name}:v{release.version}": "system" for name in COMMANDS["bin"]}
    return kube | {
        f"{REGISTRY}/etcd:{release.etcd_tag}": "system",
        f"{REGISTRY}/podnet:local": "system",
        f"{REGISTRY}/local-path-provisioner:local": "system",
        f"{REGISTRY}/pause:{versions.PAUSE_TAG}": "pause",
        f"{REGISTRY}/coredns/coredns:{versions.COREDNS_TAG}": "coredns",
    }


def candidates(source: Source) -> list[Release]:
    """Return the releases that this machine may build, in order of preference; none if the image is pulled.

    Raises:
        StepFailed: the requested Kubernetes version is not available.

    """
    requested = os.environ.get(releases.VARIABLE, "")
    return releases.choose(requested, building=source.kind == "build", has_micromamba=conda.available())


def references(shell: Shell, settings: Settings, source: Source) -> list[str]:
    """Return the up-to-date node images that a cluster may use, in order of preference. They need not exist."""
    built = [_reference(shell, settings, source, release) for release in candidates(source)]
    return built or [versions.NODE_PULLED]


def name(shell: Shell, settings: Settings, source: Source) -> str:
    """Return the node image for a new cluster: the first of `references` that exists locally, else the first."""
    images = references(shell, settings, source)
    return next((image for image in images if docker.image_id(shell, image)), images[0])


def _reference(shell: Shell, settings: Settings, source: Source, release: Release) -> str:
    """Return the reference of a locally built image: its Kubernetes version and the hash of all its inputs."""
    programs = [gobuild.key_of(program) for program in release.programs]
    base_id = docker.image_id(shell, base.name(source)) or ""
    inputs = [*programs, base_id, *release.debian_packages, *system_images(release)]
    key = content_key([paths.PACKAGE / "offline" / "node"], *inputs, root=paths.IMPORT_ROOT)
    return f"kube-flask/node:v{release.version}-{key}"


def ensure(
    shell: Shell, settings: Settings, source: Source, meanwhile: Mapping[str, parallel.Job] | None = None
) -> str:
    """Pull or build the node image unless it exists locally. A build runs the jobs in `meanwhile` at the same time.

    Raises:
        StepFailed: the pull, the build or one of the jobs failed.

    """
    wanted = candidates(source)
    if not wanted:
        return _pull(shell)
    for release in wanted:
        image = _reference(shell, settings, source, release)
        if docker.image_id(shell, image):
            return f"{image} is present"
        try:
            _start_context(shell, settings, release)
            break
        except StepFailed as failure:
            if release is wanted[-1]:
                raise
            shell.announce(f"{failure}; using Kubernetes {wanted[-1].version}, compiled from source, instead")
    if not release.prebuilt and not gobuild.is_built(settings, gobuild.KUBERNETES_COMMANDS):
        shell.announce(typed(LONG_BUILD_NOTICE))
    build = partial(_build, settings, release, image, base.name(source))
    parallel.run(shell, {"build": build, **(meanwhile or {})})
    return f"built {image}"


def _build(settings: Settings, release: Release, image: str, base_image: str, shell: Shell) -> None:
    context = settings.cache / CONTEXT
    args = {
        "BASE": base_image,
        "VERSION": f"v{release.version}",
        "PACKAGES": " ".join(release.debian_packages),
    }
    jobs: dict[str, parallel.Job] = {
        "go": lambda sh: _compile(sh, settings, context, release),
        "debian": lambda sh: _install_packages(sh, settings, release, args),
    }
    parallel.run(shell, jobs)
    _assemble(shell, context, image, release, args)


def _pull(shell: Shell) -> str:
    image = versions.NODE_PULLED
    if docker.image_id(shell, image):
        return f"{image.partition('@')[0]} is present"
    shell.run(["docker", "pull", image], advice="kube-flask up --images build")
    return f"pulled {image}"


def _start_context(shell: Shell, settings: Settings, release: Release) -> None:
    """Create the build context with everything that needs no compiling. Raises StepFailed if the download fails."""
    context = settings.cache / CONTEXT
    if context.exists():
        shutil.rmtree(context)
    shutil.copytree(paths.PACKAGE / "offline" / "node", context)
    for folder in COMMANDS:
        (context / folder).mkdir()
    if release.prebuilt:
        files = [context / folder / command for folder, commands in COMMANDS.items() for command in commands]
        conda.download_kubernetes(shell, settings.cache / "conda", release.version, files)


def _compile(shell: Shell, settings: Settings, context: Path, release: Release) -> None:
    """Compile the release's Go programs and add them to the build context.

    The binaries are copied and not linked, because with links Docker would reuse the file from an earlier build.
    """
    for program in release.programs:
        binary = gobuild.ensure(shell, settings, program)
        if program is not gobuild.KUBERNETES_COMMANDS:
            shutil.copy2(binary, context / "bin")
            continue
        for folder, commands in COMMANDS.items():
            shutil.copy2(binary, context / folder)
            for command in commands:
                (context / folder / command).symlink_to(binary.name)


def _stage(target: str, release: Release) -> str:
    return f"kube-flask/node-{target}:v{release.version}"


def _install_packages(shell: Shell, settings: Settings, release: Release, args: Mapping[str, str]) -> None:
    """Build the stages that only install Debian packages, so that `_assemble` finds them in Docker's cache."""
    shell.say("installing the node's Debian packages")
    for target in ("machine-packages", "system-packages"):
        context = paths.PACKAGE / "offline" / "node"
        docker.build(shell, context, _stage(target, release), target=target, args=args)


def _assemble(shell: Shell, context: Path, image: str, release: Release, args: Mapping[str, str]) -> None:
    shell.say("building the node image")
    images = system_images(release)
    for target in dict.fromkeys(images.values()):
        docker.build(shell, context, _stage(target, release), target=target, args=args)
    for reference, target in images.items():
        shell.run(["docker", "tag", _stage(target, release), reference])
    shell.run(["docker", "save", "--output", context / "system.tar", *images])
    shell.run(["docker", "image", "rm", *images])
    docker.build(shell, context, image, target="node", args=args)
    shutil.rmtree(context)
    # The intermediate stage that held the image archive takes 1.5 GB and is never reused.
    shell.run(["docker", "image", "prune", "--force", "--filter", "label=kube-flask.stage=seed"])
