"""Runs the life-cycle test's named and aged sequences. They need Docker and the images, but no cluster."""

import subprocess
import sys

import pytest

from e2e.conftest import ROOT
from e2e.lifecycle.sequences import AGED, NAMED

pytestmark = [
    pytest.mark.full,
    pytest.mark.backup,
    pytest.mark.only_on("kind"),
]

TIMEOUT_S, AGED_TIMEOUT_S = 1800, 1200


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Replace the fixture of the same name in conftest.py, which needs the cluster."""


def run(option: str, name: str, timeout_s: float) -> None:
    command = [sys.executable, "-m", "e2e.lifecycle", "--no-shrink", option, name]
    process = subprocess.Popen(command, cwd=ROOT)
    try:
        assert process.wait(timeout_s) == 0, f"see the output, and the logs in build/lifecycle/{name}"
    finally:
        # `docker run` passes SIGTERM on to the container, which would outlive a SIGKILL.
        process.terminate()
        process.wait(60)


@pytest.mark.restore
@pytest.mark.site
@pytest.mark.parametrize("name", NAMED)
def test_the_sequence_passes(name: str) -> None:
    run("--named", name, TIMEOUT_S)


@pytest.mark.parametrize("name", AGED)
def test_an_aged_installation_keeps_its_backups(name: str) -> None:
    run("--aged", name, AGED_TIMEOUT_S)
