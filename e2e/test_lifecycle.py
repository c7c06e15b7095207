"""Runs the life-cycle test's sequences of known faults. They need Docker and the images, but no cluster."""

import subprocess
import sys

import pytest

from e2e.conftest import ROOT
from e2e.lifecycle.sequences import NAMED

pytestmark = [
    pytest.mark.full,
    pytest.mark.backup,
    pytest.mark.restore,
    pytest.mark.site,
    pytest.mark.only_on("kind"),
]

TIMEOUT_S = 1800


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Replace the fixture of the same name in conftest.py, which needs the cluster."""


@pytest.mark.parametrize("name", NAMED)
def test_the_sequence_passes(name: str) -> None:
    command = [sys.executable, "-m", "e2e.lifecycle", "--no-shrink", "--named", name]
    process = subprocess.Popen(command, cwd=ROOT)
    try:
        assert process.wait(TIMEOUT_S) == 0, f"see the output, and the logs in build/lifecycle/{name}"
    finally:
        # `docker run` passes SIGTERM on to the container, which would outlive a SIGKILL.
        process.terminate()
        process.wait(60)
