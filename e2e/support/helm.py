"""The Helm command in each supported major version, from conda-forge."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest

from cluster.offline import conda
from cluster.settings import Settings
from cluster.shell import Shell

__all__ = ["VERSIONS", "program"]

VERSIONS = {3: "3.19", 4: "4.2"}


def program(settings: Settings, major: int = 3) -> Path:
    """Return `helm`, which is alone in its folder, after downloading it if the cache lacks it."""
    helm = settings.cache / f"helm-{VERSIONS[major]}" / "helm"
    if not helm.exists():
        if not conda.available():
            pytest.skip("downloads Helm with micromamba")
        helm.parent.mkdir(parents=True, exist_ok=True)
        create = "micromamba", "create", "--yes", "--quiet", "--no-deps", "--override-channels"
        with tempfile.TemporaryDirectory(prefix="helm-draft-", dir=settings.cache) as scratch:
            folders = f"--root-prefix={scratch}", f"--prefix={scratch}/env"
            Shell(settings.logs / "helm.log").require_output(
                [*create, *folders, "--channel=conda-forge", f"kubernetes-helm={VERSIONS[major]}"],
                timeout_s=conda.DOWNLOAD_TIMEOUT_S,
            )
            Path(scratch, "env", "bin", "helm").rename(helm)
    return helm
