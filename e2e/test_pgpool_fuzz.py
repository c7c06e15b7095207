"""Fuzz pgpool's login, and drain its sessions, under AddressSanitizer and UndefinedBehaviorSanitizer.

The test needs Docker but no cluster: PostgreSQL, pgpool and the fuzzer share one container without a network.
"""

import subprocess
import uuid
from pathlib import Path

import pytest

from e2e.pgpool_sandbox.servers import INSTANCES
from e2e.support.sanitizer_image import sanitizer_image
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell

pytestmark = [pytest.mark.full, pytest.mark.pooler, pytest.mark.only_on("kind")]
SEED, CASES = 1, 10_000
TIMEOUT_S = 1800


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Replace the fixture of the same name in conftest.py, which needs the cluster."""


@pytest.mark.parametrize(
    "program",
    [
        ["e2e.pgpool_sandbox", f"--seed={SEED}", f"--cases={CASES}"],
        ["e2e.pgpool_sandbox.drains"],
        ["e2e.pgpool_sandbox.outages"],
        ["e2e.pgpool_sandbox.split_sessions"],
        ["e2e.pgpool_sandbox.superusers"],
        ["e2e.pgpool_sandbox.vanished_clients"],
    ],
    ids=[
        "malformed logins",
        "drains and waiting logins",
        "outages",
        "read/write-split sessions",
        "superusers",
        "vanished clients",
    ],
)
def test_the_sandbox_passes_without_a_sanitizer_report(
    settings: Settings, tmp_path: Path, program: list[str]
) -> None:
    shell, name = Shell(tmp_path / "log"), f"pgpool-fuzz-{uuid.uuid4().hex[:8]}"
    options = [
        f"--name={name}",
        "--network=none",
        "--cpu-shares=2",
        "--entrypoint=python3",
        f"--volume={settings.root / 'e2e'}:/opt/kube-flask/src/e2e:ro",
        f"--volume={settings.root / 'ha/tests'}:/opt/kube-flask/src/ha/tests:ro",
        *(f"--add-host={host}:{address}" for host, address in INSTANCES.items()),
    ]
    with sanitizer_image(shell, settings, "pgpool-sandbox") as image:
        command = ["docker", "run", *options, image, "-m", *program]
        try:
            run = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        finally:
            shell.try_output(["docker", "rm", "--force", name])
    print(run.stdout)
    assert run.returncode == 0, run.stdout + run.stderr
