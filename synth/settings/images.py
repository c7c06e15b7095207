"""The settings of the container images."""

from __future__ import annotations

import re
from dataclasses import field
from typing import Annotated, ClassVar, Literal

from kube_flask.synth.settings.value_types import Text, group, name, require
from kube_flask.synth.settings.versions import tag_suffix

__all__ = ["RELEASE", "Images", "Tags", "is_for_other_major"]

RELEASE = "0.17.0"
"""The image tag used in dist/. It must equal the version in pyproject.toml; a test checks that."""
TAG = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}(@sha256:[0-9a-f]{64})?")
GENERATED = re.compile(r"\d+\.\d+\.\d+(?P<major>-pg\d+)?(-packages-[0-9a-f]{12})?(-\d{12})?(@.*)?")
"""Matches the tags that `kube-flask images` chooses: a release, the major version, a content hash and a timestamp."""
REGISTRY = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?(:[0-9]+)?(/[a-z0-9]+([._-]+[a-z0-9]+)*)*")
Tag = Annotated[
    str, Text(TAG, "an image tag: letters, digits, '.', '_' and '-', optionally followed by @sha256:...")
]


@group
class Tags:
    """The tag of each image. `images.tag: X` sets all three; `kube-flask up` on kind uses content hashes."""

    SHORTHAND: ClassVar[tuple[str, ...]] = ("todo", "postgres", "pgpool")
    todo: Tag = RELEASE
    """Tag of the demo application's image. `images.tag: X` sets all three tags. To pin a digest, write `TAG@sha256:...`
    for each image separately. Give each build a new tag, or nodes keep the old image."""
    postgres: Tag = RELEASE
    """Tag of the PostgreSQL image. With a `postgres.version` N other than the default, the release's tag becomes
    `RELEASE-pgN`."""
    pgpool: Tag = RELEASE
    """Tag of the pooler image (pgpool and PgBouncer)."""

    def __post_init__(self) -> None:
        image_by_digest: dict[str, str] = {}
        for image in self.SHORTHAND:
            if digest := getattr(self, image).partition("@")[2]:
                why = (
                    "gives several images the same digest, but a digest names one image; write each image's own in "
                    "images.tag.todo, images.tag.postgres and images.tag.pgpool"
                )
                require(image_by_digest.setdefault(digest, image) == image, image, why)

    def of(self, image: str, major: int) -> str:
        """Return the tag of an image for this major version of PostgreSQL."""
        tag: str = getattr(self, image)
        return tag + tag_suffix(major) if (image, tag) == ("postgres", RELEASE) else tag


def is_for_other_major(tag: str, major: int) -> bool:
    """Return whether `kube-flask images` chose this tag of the postgres image for another major version."""
    found = GENERATED.fullmatch(tag)
    return found is not None and (found["major"] or "") != tag_suffix(major)


@group
class Images:
    """The three container images: `REGISTRY/todo:TAG`, `REGISTRY/postgres:TAG` and `REGISTRY/pgpool:TAG`."""

    registry: Annotated[str, Text(REGISTRY, "host[:port]/path in lower case, without a tag")] = "kube-flask"
    """The registry and path to pull from. The default is not a real registry: the images must be on the nodes."""
    tag: Tags = field(default_factory=Tags)
    pull_policy: Literal["IfNotPresent", "Always", "Never"] = "IfNotPresent"
    """The `imagePullPolicy` of all containers. With `IfNotPresent`, a pod can restart while the registry is down.
    With the default registry, `IfNotPresent` becomes `Never`, so that a node does not pull a missing image from Docker
    Hub.
    """
    pull_secret: Annotated[str, name("a Secret", optional=True)] = ""
    """Name of a Secret of type dockerconfigjson for a private registry."""
    platform: Literal["", "linux/amd64", "linux/arm64"] = ""
    """The architecture of the Kubernetes nodes, for which `kube-flask images` builds.
    If empty, images for a registry are built for linux/amd64, and images for kind for this machine.
    """

    @property
    def pulled(self) -> str:
        """The effective `imagePullPolicy` of all containers."""
        has_no_registry = self.registry == Images.registry and self.pull_policy == "IfNotPresent"
        return "Never" if has_no_registry else self.pull_policy
