"""Builds Patroni's image, and installs Patroni on the kind cluster for the duration of the benchmark."""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from jinja2 import StrictUndefined, Template

from kube_flask.base import docker
from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.chaos.bench.platforms import PATRONI_PORTS, SERVICE_PORT, KubeFlask, Patroni
from kube_flask.chaos.bench.session import wait_healthy
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.kube import Kube
from kube_flask.chaos.progress import Progress, while_healing
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.clients import prepare
from kube_flask.kind import load_images

NAMESPACE = "kube-flask-bench"
FOLDER = Path(__file__).parent
REMOVE_S = 120


@dataclass(frozen=True)
class Image:
    """The benchmark's image, and the version of Patroni in it."""

    name: str
    version: str


@dataclass(frozen=True)
class Sizing:
    """The settings that Patroni's instances copy from kube-flask's."""

    cpu: str
    shared_buffers: str


def build_image(settings: Settings, base: str, progress: Progress) -> Image:
    """Build the image on top of `base` unless it exists, and load it into the nodes. Raises TargetError."""
    digest = hashlib.sha256(base.encode() + (FOLDER / "Dockerfile").read_bytes()).hexdigest()
    name, shell = f"{NAMESPACE}/patroni:{digest[:12]}", Shell(settings.logs / "bench-image.log")
    progress.step(f"building and loading {name}; log: {shell.log}")
    try:
        if not docker.image_id(shell, name):
            docker.build(shell, FOLDER, name, target="bench", args={"BASE": base})
        load_images.load(shell, settings, [name])
        version = shell.require_output(["docker", "run", "--rm", "--entrypoint=patroni", name, "--version"])
    except StepFailed as error:
        raise TargetError(f"Patroni's image cannot be prepared: {error}; see {shell.log}.") from error
    return Image(name, version.split()[-1])


def manifests(image: str, password: str, sizing: Sizing) -> str:
    """Return Patroni's manifests."""
    template: Template = Template((FOLDER / "patroni.yaml.j2").read_text(), undefined=StrictUndefined)
    return template.render(
        namespace=NAMESPACE,
        image=image,
        password=password,
        cpu=sizing.cpu,
        shared_buffers=sizing.shared_buffers,
        service_port=SERVICE_PORT,
        ports=PATRONI_PORTS,
    )


@contextmanager
def installed(
    settings: Settings, ours: KubeFlask, image: Image, sizing: Sizing, progress: Progress
) -> Iterator[Patroni]:
    """Run a new, healthy Patroni cluster during the block. Raises TargetError and RunError."""
    kubectl, password = (
        Kubectl(settings.kubectl, namespace=NAMESPACE, new_session=True),
        secrets.token_hex(16),
    )
    progress.step(f"installing Patroni {image.version} in the namespace {NAMESPACE}")
    try:
        try:
            # A benchmark that was killed leaves its namespace behind.
            _remove(kubectl)
            kubectl.run("apply", "--filename=-", stdin=manifests(image.name, password, sizing))
        except KubectlError as error:
            raise TargetError(f"Patroni cannot be installed: {error.reason}.") from error
        with Kube(settings.kubeconfig, settings.context, NAMESPACE) as kube:
            control = replace(ours.control, kube=kube)
            patroni = Patroni(control, ours.access.entry.host, password, image.version, ours.application)
            wait_healthy([patroni], progress)
            prepare(patroni.clients, DEADLINES.served)
            yield patroni
    finally:
        with while_healing(progress.note):
            progress.step("removing Patroni")
            try:
                _remove(kubectl)
            except KubectlError as error:
                progress.note(f"{error.reason}; next: `kubectl delete namespace {NAMESPACE}`")


def _remove(kubectl: Kubectl) -> None:
    # Stop the pods first. A Patroni that has lost its permissions cannot release its lock, and exits slowly.
    kubectl.run(
        "delete", "statefulset", "patroni", "--ignore-not-found", "--cascade=foreground", timeout_s=REMOVE_S
    )
    kubectl.run("delete", "namespace", NAMESPACE, "--ignore-not-found", timeout_s=REMOVE_S)
