"""The image of a kind node: pulled, or built from Debian packages and Go modules."""

import shutil
from pathlib import Path

from cluster import docker, versions
from cluster.content import content_key
from cluster.offline import base, gobuild
from cluster.offline.sources import Source
from cluster.settings import Settings
from cluster.shell import Shell
from kube_flask.typed import typed

REGISTRY = "registry.k8s.io"
SYSTEM_COMMANDS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy")
MACHINE_COMMANDS = ("kubeadm", "kubelet", "kubectl")
LONG_BUILD_NOTICE = (
    "Compiling Kubernetes takes 10 minutes or more, and happens only once. While you wait, read how failover "
    "works in the manual, or list all settings with `kube-flask settings`."
)


def system_images() -> dict[str, str]:
    """Map each image that kubeadm and the node's manifests need to the Dockerfile target that provides it."""
    kube = {f"{REGISTRY}/{name}:v{versions.KUBERNETES}": "system" for name in SYSTEM_COMMANDS}
    return kube | {
        f"{REGISTRY}/etcd:{versions.ETCD_TAG}": "system",
        f"{REGISTRY}/podnet:local": "system",
        f"{REGISTRY}/local-path-provisioner:local": "system",
        f"{REGISTRY}/pause:{versions.PAUSE_TAG}": "pause",
        f"{REGISTRY}/coredns/coredns:{versions.COREDNS_TAG}": "coredns",
    }


def name(shell: Shell, settings: Settings, source: Source) -> str:
    """Return the node image's reference. A locally built image is tagged with the hash of all its inputs."""
    if source.kind == "pull":
        return versions.NODE_PULLED
    programs = [gobuild.key_of(p, settings.root) for p in gobuild.NODE_PROGRAMS]
    base_id = docker.image_id(shell, base.name(source)) or ""
    key = content_key([settings.root / "cluster" / "node"], *programs, base_id, root=settings.root)
    return f"kube-flask/node:v{versions.KUBERNETES}-{key}"


def ensure(shell: Shell, settings: Settings, source: Source) -> str:
    """Pull or build the node image unless it exists locally.

    Raises:
        StepFailed: the pull or the build failed.

    """
    image = name(shell, settings, source)
    if docker.image_id(shell, image):
        return f"{image.partition('@')[0]} is present"
    if source.kind == "pull":
        shell.run(["docker", "pull", image], advice="kube-flask up --images build")
        return f"pulled {image}"
    if not gobuild.is_built(settings, gobuild.NODE_PROGRAMS[0]):
        shell.announce(typed(LONG_BUILD_NOTICE))
    for program in gobuild.NODE_PROGRAMS:
        gobuild.ensure(shell, settings, program)
    shell.say("building the node image")
    _build(shell, settings, image, base.name(source))
    return f"built {image}"


def _build(shell: Shell, settings: Settings, image: str, base_image: str) -> None:
    context = settings.cache / "node-context"
    _create_context(context, settings)
    args = {"BASE": base_image, "VERSION": f"v{versions.KUBERNETES}"}
    for target in ("system", "pause", "coredns"):
        docker.build(shell, context, f"kube-flask/node-{target}", target=target, args=args)
    images = system_images()
    for reference, target in images.items():
        shell.run(["docker", "tag", f"kube-flask/node-{target}", reference])
    shell.run(["docker", "save", "--output", context / "system.tar", *images])
    shell.run(["docker", "image", "rm", *images])
    docker.build(shell, context, image, target="node", args=args)
    shutil.rmtree(context)
    # The intermediate stage that held the image archive takes 1.5 GB and is never reused.
    shell.run(["docker", "image", "prune", "--force", "--filter", "label=kube-flask.stage=seed"])


def _create_context(context: Path, settings: Settings) -> None:
    """Create the node image's build context.

    The binaries are copied and not linked, because with links Docker would reuse the file from an earlier build.
    """
    if context.exists():
        shutil.rmtree(context)
    shutil.copytree(settings.root / "cluster" / "node", context)
    binaries = settings.cache / "bin"
    for folder, commands in (("bin", SYSTEM_COMMANDS), ("machine", MACHINE_COMMANDS)):
        (context / folder).mkdir()
        shutil.copy2(binaries / "kubernetes", context / folder)
        for command in commands:
            (context / folder / command).symlink_to("kubernetes")
    for program in gobuild.NODE_PROGRAMS[1:]:
        shutil.copy2(binaries / program.binary, context / "bin")
