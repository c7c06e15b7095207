"""A restore in place under a writer is undone without the loss of an acknowledged write."""

from __future__ import annotations

import json
import re
import subprocess

import pytest

from e2e.conftest import Measured
from e2e.support.kubectl import Kubectl
from e2e.support.platform import pgpool_endpoints, primary, psql, status, wait_healthy
from e2e.support.waiting import eventually
from e2e.support.writers import Writers
from ha.backup.report import backup_status
from kube_flask.chaos.restore_experiment import CLOCK, RESTORED_S
from kube_flask.chaos.targets.kind import KindTarget

BACKED_UP_S = 420
WRITERS, EVERY_S = 4, 0.05

pytestmark = [pytest.mark.full, pytest.mark.restore, pytest.mark.only_on("kind")]


@pytest.fixture(autouse=True)
def _has_a_backup(target: KindTarget, kubectl: Kubectl) -> None:
    if "backup" not in json.loads(kubectl.get("configmap", "ha")["data"]["ha.json"]):
        pytest.skip("backups are disabled on this cluster; `make up` creates one with backups")
    eventually(
        lambda: backup_status(status(kubectl, "postgres-0")["nodes"]),
        lambda backups: backups is not None and backups["last"] is not None,
        within=BACKED_UP_S,
    )


def confirmed(kubectl: Kubectl, command: str) -> str:
    """Run a command in a PostgreSQL pod with the namespace as its input, and return its output."""
    words = [
        *kubectl.program,
        "exec",
        "--stdin",
        "postgres-0",
        "--container=postgres",
        "--",
        "sh",
        "-c",
        command,
    ]
    ran = subprocess.run(
        words, input="kube-flask\n", capture_output=True, text=True, timeout=RESTORED_S, check=False
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


def restore(target: KindTarget, kubectl: Kubectl, command: str) -> str:
    output = confirmed(kubectl, command)
    eventually(lambda: status(kubectl, "postgres-0"), lambda seen: seen["healthy"], within=RESTORED_S)
    wait_healthy(target)
    return output


def test_an_undo_brings_back_every_acknowledged_write(
    target: KindTarget, kubectl: Kubectl, measured: Measured
) -> None:
    with Writers(target) as writers:
        [at] = psql(kubectl, primary(target).name, CLOCK)
        # These sessions write until the stop closes them, and do not reconnect to the restored data.
        writers.sessions("ledger", pgpool_endpoints(target), WRITERS, EVERY_S)
        writers.wait_for_each()
        output = restore(target, kubectl, f"ha restore --at {at}")
        assert len(writers.failed()) == WRITERS
        assert writers.stored() == set()
        [undo] = re.findall(r"To undo it: kube-flask restore --in-place (.*) --namespace", output)
        restore(target, kubectl, f"ha restore {undo}")
        measured("acknowledged", len(writers.attempts()) - WRITERS)
        assert writers.lost() == set()
    listed = re.findall(
        r"(postgres-\d) +pgdata\.before\S* +[\d,]+ MB", confirmed(kubectl, "ha restore --done")
    )
    assert listed.count("postgres-0") >= 2
    assert "nothing to delete" in confirmed(kubectl, "ha restore --done")
