"""`kube-flask restore --test`. The tests need backups, which `make up` enables."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Iterator

import pytest

from e2e.conftest import ROOT
from e2e.support.kubectl import Kubectl
from e2e.support.platform import kube_flask_command, primary, psql
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget

COMMAND_S = 300
SCHEDULED = "scheduled-by-the-test"
RECORDED = "SELECT count(*) FROM kube_flask.restore_tests"

pytestmark = [pytest.mark.full, pytest.mark.backup, pytest.mark.only_on("kind")]


@pytest.fixture
def command(target: KindTarget, kubectl: Kubectl, settings: Settings) -> Iterator[list[str]]:
    """Yield the command line, and check afterwards that no Job, pod or claim is left."""
    if not kubectl("get", "cronjob", "restore-test", "--ignore-not-found"):
        pytest.skip("backups are disabled on this cluster; `make up` creates one with backups")

    def objects() -> set[str]:
        names = kubectl("get", "jobs,pods,persistentvolumeclaims", "--output=name").split()
        return {name for name in names if "/restore-test-" in name}

    # A fresh backup keeps the replay short.
    backup = "exec", primary(target).name, "--container=postgres", "--", "ha", "backup", "--wait"
    subprocess.run([*kubectl.program, *backup], timeout=COMMAND_S, check=True)
    before = objects()
    yield kube_flask_command(settings, "restore", "--test")
    kubectl("delete", "job", SCHEDULED, "--ignore-not-found")
    eventually(objects, lambda seen: seen <= before, within=60)


def passes(command: list[str]) -> None:
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=COMMAND_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "passed; its newest data was" in done.stdout


def test_it_passes_twice_in_a_row_and_beside_a_scheduled_test(
    command: list[str], target: KindTarget, kubectl: Kubectl
) -> None:
    def recorded() -> int:
        return int(psql(kubectl, primary(target).name, RECORDED, database="repmgr")[0])

    before = recorded()
    passes(command)
    assert recorded() == before + 1
    kubectl("create", "job", SCHEDULED, "--from=cronjob/restore-test")
    passes(command)
    eventually(recorded, lambda seen: seen == before + 3, within=COMMAND_S)


def test_ctrl_c_deletes_the_job_and_its_claim(command: list[str]) -> None:
    with subprocess.Popen(
        command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as run:
        assert run.stdout
        # The first line names the Job, and the following ones wait for its pod until that runs.
        assert "in the Job restore-test-" in run.stdout.readline()
        assert next(line for line in run.stdout if "waiting for the pod" not in line)
        run.send_signal(signal.SIGINT)
        rest, _ = run.communicate(timeout=60)
    assert (run.returncode, "Traceback" in rest) == (130, False), rest
