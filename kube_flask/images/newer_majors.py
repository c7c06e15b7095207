"""Adds the major versions of PostgreSQL that Debian does not package to the postgres image, one layer each."""

import os
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Literal

lazy import requests

from kube_flask.base import docker
from kube_flask.base.content import Stamp
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.versions import version_tuple
from kube_flask.images import package_cache, packages
from kube_flask.offline import base, conda
from kube_flask.offline.sources import PROBE_TIMEOUT_S, Source
from kube_flask.synth.settings.versions import DEFAULT, MAJORS, in_image, major_of

Origin = Literal["PGDG", "conda-forge"]
PGDG = "http://apt.postgresql.org/pub/repos/apt"
TEST_SOURCE = "KUBE_FLASK_ALLOW_TEST_POSTGRESQL"
"""The environment variable that lets a machine without access to PGDG use conda-forge, if it is 1."""
CONDA_EXTENSIONS = {"postgresql-{}-pgvector": "pgvector"}
"""conda-forge's names for Debian's packages. `{}` stands for the major version."""


@cache
def pgdg_reachable() -> bool:
    """Return whether the PostgreSQL project's apt repository responds."""
    try:
        return requests.head(f"{PGDG}/dists/trixie-pgdg/InRelease", timeout=PROBE_TIMEOUT_S).ok
    except requests.RequestException:
        return False


def origin(source: Source) -> Origin:
    """Return where the newer versions come from.

    Only a request allows a fallback: an outage of PGDG must not change the collation library of an image.
    """
    may_fall_back = source.kind != "pull" and os.environ.get(TEST_SOURCE) == "1"
    return "conda-forge" if may_fall_back and not pgdg_reachable() else "PGDG"


def dockerfile(origin: Origin) -> Path:
    """Return the Dockerfile that adds one major version."""
    return Path(__file__).with_name("major") / f"{origin.lower()}.Dockerfile"


def intermediate(major: int) -> str:
    """Return the local name of the image to which the version after `major` is added."""
    return f"kube-flask/postgres-layers:{major}"


def require_available(settings: Settings, source: Source) -> None:
    """Raise StepFailed if this machine cannot get the version or one of its extra packages."""
    if source.kind == "pull" or pgdg_reachable():
        return
    if origin(source) == "PGDG" or not conda.available():
        raise StepFailed(
            f"PostgreSQL {settings.major} comes from {PGDG}, which is not reachable",
            f"allow access to it. Only for tests, install micromamba and set {TEST_SOURCE}=1, which takes "
            "conda-forge's build; its ICU may sort text differently",
        )
    _conda_extensions(settings, settings.major)


def add(shell: Shell, settings: Settings, source: Source, reference: str) -> None:
    """Build `reference` from the image `intermediate(DEFAULT)`.

    Raises:
        StepFailed: a download or a build failed.

    """
    majors, chosen = in_image(settings.major), origin(source)
    file = dockerfile(chosen)
    for previous, major in pairwise(majors):
        shell.say(f"adding PostgreSQL {major} from {chosen}")
        args = {"POSTGRES": intermediate(previous), "MAJOR": str(major)}
        if chosen == "PGDG":
            context = file.parent
            args |= packages.build_args(settings, packages.TARGET, major)
        else:
            context = _conda_environment(shell, settings, major)
            args |= {"BASE": base.name(source), packages.UPDATED: package_cache.latest(settings)}
        name = reference if major == settings.major else intermediate(major)
        docker.build(shell, context, name, target=packages.TARGET, args=args, dockerfile=file)


def _conda_extensions(settings: Settings, major: int) -> list[str]:
    """Return conda-forge's names of the extra packages. Those without a major version are in Debian's layers."""
    names = {debian.format(major): name for debian, name in CONDA_EXTENSIONS.items()}
    wanted = [package for package in packages.of_major(settings, major) if major_of(package)]
    if missing := [package for package in wanted if package not in names]:
        raise StepFailed(
            f"{', '.join(missing)} must come from {PGDG}, which is not reachable",
            f"allow access to it; without it, postgres.packages can have only {', '.join(names)}",
        )
    return sorted(names[package] for package in wanted)


def _conda_environment(shell: Shell, settings: Settings, major: int) -> Path:
    """Return the cached download of a major version. It is downloaded again whenever Debian's packages are."""
    extensions, architecture = _conda_extensions(settings, major), docker.architecture()
    folder = settings.cache / "-".join(["postgresql", str(major), architecture, *extensions])
    stamp, updated = Stamp(folder.with_suffix(".updated")), package_cache.latest(settings)
    if not folder.is_dir() or (updated and not stamp.matches(updated)):
        conda.download_postgres(shell, folder, major, extensions, architecture)
        stamp.write(updated)
    return folder


def report(shell: Shell, image: str, major: int, origin: Origin) -> None:
    """Print the versions in the image, and warn if the newest major has an older release than Debian's.

    Raises:
        StepFailed: a version does not run.

    """
    run = ["docker", "run", "--rm", "--network=none", "--entrypoint"]
    debian, newest = (
        version_tuple(
            shell.require_output([*run, f"/usr/lib/postgresql/{one}/bin/postgres", image, "--version"])
        )
        for one in (DEFAULT, major)
    )
    old, new = (".".join(map(str, version)) for version in (debian, newest))
    shell.announce(f"{image} has PostgreSQL {new} from {origin}, and {old} from Debian")
    if newest[1] + MAJORS[major].minors_behind < debian[1]:
        shell.announce(
            f"warning: PostgreSQL {new} was released before {old}, and lacks its security fixes. "
            f"For production, run `kube-flask images --update` on a machine that can reach {PGDG}"
        )
