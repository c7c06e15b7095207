"""Builds Flux's controllers from Go modules into the cache, and finds their CustomResourceDefinitions."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.offline import gobuild

__all__ = ["CONTROLLERS", "definitions", "program"]

CONTROLLERS = ("source-controller", "helm-controller", "kustomize-controller")
UNOPTIMIZED = ("-gcflags=all=-N -l -dwarf=false", "-gcflags=std=-dwarf=false")
"""The controllers have 2,800 packages, most of them for clouds that the tests never use."""


@contextmanager
def _go(settings: Settings) -> Iterator[Shell]:
    with pytest.MonkeyPatch.context() as patch:
        # Flux needs a newer Go than the cluster's programs. This lets Go download it as a module.
        patch.setenv("GOTOOLCHAIN", "auto")
        yield Shell(settings.logs / "flux-build.log")


def program(settings: Settings, name: str) -> Path:
    """Return a controller, after building it if the cache lacks it. Raises StepFailed."""
    wanted = gobuild.Program(name, "flux", f"github.com/fluxcd/{name}", compiler=UNOPTIMIZED)
    with _go(settings) as shell:
        return gobuild.ensure(shell, settings, wanted)


def definitions(settings: Settings, name: str) -> Path:
    """Return the folder of a controller's module that has its CustomResourceDefinitions. Raises StepFailed."""
    with _go(settings) as shell:
        go: list[str | Path] = [
            gobuild.toolchain(shell),
            "-C",
            settings.root / "kube_flask" / "offline" / "go" / "flux",
        ]
        folder = shell.require_output(
            [*go, "list", "-f={{.Dir}}", f"github.com/fluxcd/{name}"], timeout_s=gobuild.FETCH_S
        )
    return Path(folder.strip(), "config", "crd", "bases")
