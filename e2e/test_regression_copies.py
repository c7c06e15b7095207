"""PostgreSQL's regression database arrives equal after a move, partial restores and a major upgrade.

The tests need Docker but no cluster: each runs the product's code and its servers in one container without a network.
"""

import json
import subprocess
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from e2e.regression.database import HOME
from e2e.support.upgraded_deployment import NEW, OLD
from e2e.support.version_images import REPOSITORY, version_tag
from ha.base.tests.test_settings import RAW
from kube_flask.base import docker
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell

pytestmark = [
    pytest.mark.full,
    pytest.mark.major_upgrade,
    pytest.mark.move,
    pytest.mark.restore,
    pytest.mark.only_on("kind"),
]

SUITES = "kube-flask/regression"
SOURCES = "ha", "e2e", "docs"
TIMEOUT_S = 3600
Run = Callable[..., None]


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Replace the fixture of the same name in conftest.py, which needs the cluster."""


@pytest.fixture(scope="module")
def shell(tmp_path_factory: pytest.TempPathFactory) -> Shell:
    return Shell(tmp_path_factory.mktemp("regression") / "log")


@pytest.fixture(scope="module")
def run(settings: Settings, shell: Shell) -> Iterator[Run]:
    """A function that runs a module of e2e/regression in a container, on a volume with the regression database."""
    name = f"regression-{uuid.uuid4().hex[:8]}"
    options = [
        *(f"--name={name}", "--network=none", "--cpu-shares=2", "--user=postgres", "--shm-size=1g"),
        *(f"--volume={settings.root / folder}:/opt/kube-flask/src/{folder}:ro" for folder in SOURCES),
        *(f"--volume={name}:{HOME}", f"--env=HA_JSON={json.dumps(RAW)}", "--entrypoint=python3"),
    ]

    def run_module(module: str, *arguments: str, image: str = SUITES) -> None:
        command = ["docker", "run", *options, image, "-m", f"e2e.regression.{module}", *arguments]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        finally:
            shell.try_output(["docker", "rm", "--force", name])
        print(done.stdout)
        assert done.returncode == 0, done.stdout[-4000:] + done.stderr

    arguments = {"POSTGRES": f"{REPOSITORY}:{version_tag(settings, shell, OLD)}", "MAJOR": str(OLD)}
    docker.build(shell, Path(__file__).with_name("regression"), SUITES, target="suites", args=arguments)
    try:
        run_module("database")
        yield run_module
    finally:
        shell.try_output(["docker", "volume", "rm", name])


def test_a_move(run: Run) -> None:
    run("move")


def test_a_database_restore(run: Run) -> None:
    run("restores", "database")


def test_a_restore_of_each_kind_of_table(run: Run) -> None:
    run("restores", "tables")


def test_a_major_upgrade(run: Run, settings: Settings, shell: Shell) -> None:
    run("upgrade", image=f"{REPOSITORY}:{version_tag(settings, shell, NEW)}")
