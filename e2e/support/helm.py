"""The Helm command in each supported major version, from conda-forge."""

from __future__ import annotations

from pathlib import Path

from cluster.settings import Settings
from e2e.support.conda_programs import conda_programs

__all__ = ["VERSIONS", "program"]

VERSIONS = {3: "3.19", 4: "4.2"}


def program(settings: Settings, major: int = 3) -> Path:
    """Return `helm`, which is alone in its folder, after downloading it if the cache lacks it."""
    version = VERSIONS[major]
    return (
        conda_programs(settings, f"kubernetes-helm-{version}", "--no-deps", f"kubernetes-helm={version}")
        / "helm"
    )
