"""Gives each test a namespace and a folder of its own, so that several runs can share a cluster."""

import os
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from e2e.bitnami.migration import KEEP, Migration
from e2e.bitnami.old_release import Chart, OldRelease
from e2e.conftest import BUILD
from e2e.support import helm
from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import uninstall
from kube_flask.base.settings import Settings
from kube_flask.images import builder

Prepare = Callable[..., Migration]


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Replaces the check of the platform that the other tests share, which these tests do not use."""


@pytest.fixture
def chart(pytestconfig: pytest.Config) -> Chart:
    options = [
        pytestconfig.getoption(f"old_{name}") for name in ("chart", "postgresql_image", "pgpool_image")
    ]
    if not all(options):
        pytest.skip("needs --old-chart, --old-postgresql-image and --old-pgpool-image")
    return Chart(*options)


@pytest.fixture
def prepare(
    chart: Chart, settings: Settings, kubectl: Kubectl, request: pytest.FixtureRequest
) -> Iterator[Prepare]:
    """A function that returns a migration, of which nothing is installed yet."""
    namespace = f"bitnami-{time.strftime('%H%M')}-{secrets.token_hex(2)}"
    folder = BUILD / "bitnami" / namespace
    folder.mkdir(parents=True)
    print(f"namespace {namespace}, folder {folder}")

    def make(
        instances: int, *, is_dependency: bool = False, user: str = "shop", helm_major: int = 4
    ) -> Migration:
        old = OldRelease(kubectl, namespace, chart, instances, is_dependency, user)
        program = helm.program(settings, helm_major)
        made = Migration(settings, old, folder, program, builder.loaded_tags(settings), stack)
        made.result |= {"test": request.node.name, "helm": helm.VERSIONS[helm_major], "instances": instances}
        stack.callback(made.save)
        return made

    with ExitStack() as stack:
        if not os.environ.get(KEEP):
            stack.callback(uninstall, kubectl, namespace)
        yield make
