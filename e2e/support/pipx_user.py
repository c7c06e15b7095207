"""A user who has installed the wheel with pipx, and works in a folder of their own."""

from __future__ import annotations

import json
import os
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path

from e2e.support.documented import ROOT
from e2e.support.manual_session import Newcomer
from kube_flask.base import tools
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.synth.settings import RELEASE

__all__ = ["install", "install_release"]

PIPX = tools.Tool("pipx", "pipx", "pipx")


def install(settings: Settings, base: Path) -> Newcomer:
    """Build the wheel of the last commit and install it in a new home, which has kubectl and a kubeconfig."""
    home, folder = base / "home", base / "shop"
    programs, cache = home / ".local" / "bin", home / ".cache" / "kube-flask"
    for path in (programs, cache, home / ".kube", folder):
        path.mkdir(parents=True)
    tools.require(Shell(base / "pipx.log"), PIPX)
    shutil.copy(settings.kubeconfig, home / ".kube" / "config")
    (programs / "kubectl").symlink_to(settings.kubectl[0])
    # Use the same base image and ways to the package index as this machine.
    shutil.copy(settings.cache / "source", cache)
    network = {name: value for name, value in os.environ.items() if name.startswith(("PIP_", "SSL_"))}
    network.setdefault("PIP_CACHE_DIR", str(Path.home() / ".cache" / "pip"))
    path = f"{programs}{os.pathsep}{os.environ['PATH']}"
    user = Newcomer({"PATH": path, "HOME": str(home), **network}, folder=folder)
    user.run(
        [
            f"git clone --quiet {ROOT} ~/source",
            f"{sys.executable} -m pip wheel --quiet --no-deps --wheel-dir ~/wheel ~/source",
            "pipx install --python python3.15 ~/wheel/*.whl",
        ]
    )
    return user


def install_release(user: Newcomer, registry: str, digests: Mapping[str, str]) -> None:
    """Replace the package with the wheel that the release workflow builds after it has pushed these images."""
    build = Path(user.environment["HOME"], "source", "build")
    build.mkdir(exist_ok=True)
    for image, digest in digests.items():
        (build / f"{image}.json").write_text(json.dumps({"containerimage.digest": digest}))
    variables = f"PYTHON={sys.executable} REGISTRY={registry} VERSION={RELEASE}"
    user.run(
        [
            f"{variables} bash ~/source/.github/workflows/publish.sh manifests",
            f"pipx runpip kube-flask install --force-reinstall --no-deps {build}/release/*.whl",
        ]
    )
