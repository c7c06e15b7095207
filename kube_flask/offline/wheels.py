"""Downloads the images' Python packages on the host: without a registry, builds have no HTTPS access either."""

import sys
from pathlib import Path

from kube_flask.base import docker
from kube_flask.base.content import Stamp, content_key
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell

REQUIREMENTS = ("app/requirements.txt", "ha/requirements.txt")
IMAGE_PYTHON = "3.13"
"""Debian trixie's python3."""
ARCHITECTURES = {"x86_64": "x86_64", "amd64": "x86_64", "aarch64": "aarch64", "arm64": "aarch64"}
GLIBC_TAGS = ("manylinux_2_34", "manylinux_2_28", "manylinux_2_17", "manylinux2014")


def platforms(machine: str) -> list[str]:
    """Return the pip platform tags for images of this architecture."""
    return [f"{tag}_{ARCHITECTURES[machine]}" for tag in GLIBC_TAGS]


def ensure(shell: Shell, settings: Settings) -> None:
    """Make `wheels/` contain exactly the packages that the requirements files pin.

    Raises:
        StepFailed: the download failed, or the architecture is unsupported.

    """
    folder, draft = settings.workspace / "wheels", settings.workspace / "build" / "wheels"
    stamp = Stamp(settings.workspace / "build" / "wheels.key")
    fitting = platforms(docker.architecture())
    wanted = content_key([settings.root / r for r in REQUIREMENTS], *fitting, root=settings.root)
    if stamp.matches(f"{wanted}\n{_listing(folder)}"):
        return
    shell.say("downloading the images' Python packages")
    stamp.clear()
    folder.mkdir(parents=True, exist_ok=True)
    for old in (*folder.glob("*.whl"), *draft.glob("*.whl")):
        old.unlink()
    only = ["--only-binary=:all:", "--python-version", IMAGE_PYTHON]
    only += [word for name in fitting for word in ("--platform", name)]
    for requirements in REQUIREMENTS:
        pip: list[str | Path] = [sys.executable, "-m", "pip", "download", "--quiet", "--dest", draft]
        shell.run(
            [*pip, *only, "--requirement", settings.root / requirements],
            advice="check that PyPI is reachable",
        )
    for wheel in draft.glob("*.whl"):
        wheel.rename(folder / wheel.name)
    stamp.write(f"{wanted}\n{_listing(folder)}")


def _listing(folder: Path) -> str:
    return "\n".join(sorted(w.name for w in folder.glob("*.whl")))
