"""The Kubernetes releases for which a node image can be built, and the choice between them."""

from dataclasses import dataclass

from kube_flask.base import versions
from kube_flask.base.shell import StepFailed
from kube_flask.offline import gobuild

VARIABLE = "KUBE_FLASK_KUBERNETES"
"""Environment variable that selects the Kubernetes version of a new kind cluster, such as 1.37."""


@dataclass(frozen=True)
class Release:
    """A Kubernetes version, and the origin of the programs in its node image."""

    version: str
    prebuilt: bool
    """Whether the Kubernetes commands are downloaded from conda-forge."""
    programs: tuple[gobuild.Program, ...]
    """The programs that are compiled."""
    debian_packages: tuple[str, ...]
    """Additional packages for the image of the system pods."""
    etcd_tag: str

    @property
    def minor(self) -> str:
        """The version without its patch level, such as 1.34."""
        return self.version.rpartition(".")[0]


PREBUILT = Release(
    versions.KUBERNETES_PREBUILT,
    prebuilt=True,
    programs=gobuild.ADDONS,
    debian_packages=("etcd-server",),
    etcd_tag=versions.DEBIAN_ETCD_TAG,
)
COMPILED = Release(
    versions.KUBERNETES,
    prebuilt=False,
    programs=(gobuild.KUBERNETES_COMMANDS, gobuild.ETCD, *gobuild.ADDONS),
    debian_packages=(),
    etcd_tag=versions.ETCD_TAG,
)
RELEASES = (PREBUILT, COMPILED)


def choose(requested: str, *, building: bool, has_micromamba: bool) -> list[Release]:
    """Return the releases to try to build, in order; none if the node image is pulled.

    `requested` is the value of VARIABLE. A requested version has no fallback.

    Raises:
        StepFailed: the requested version is unknown, or not available on this machine.

    """
    usable = [release for release in RELEASES if building and (has_micromamba or not release.prebuilt)]
    if not requested:
        return usable
    release = next((one for one in RELEASES if requested.removeprefix("v") in (one.minor, one.version)), None)
    if release is None:
        raise StepFailed(
            f"{VARIABLE} is {requested!r}, but a node image exists only for {PREBUILT.minor} and {COMPILED.minor}",
            f"set {VARIABLE} to one of these versions, or unset it",
        )
    if release in usable:
        return [release]
    if not release.prebuilt:
        return []
    raise StepFailed(
        f"{VARIABLE} is {requested}, whose node image is built with micromamba and is never pulled",
        f"put micromamba on PATH and run kube-flask up --images build, or unset {VARIABLE}",
    )


def of_image(image: str) -> Release | None:
    """Return the release of a locally built node image, or None for any other image."""
    return next((one for one in RELEASES if image.startswith(f"kube-flask/node:v{one.version}-")), None)
