"""Point-in-time recovery across two failovers into a second cluster, and point-in-time recovery in place.

The tests need backups. `make up` enables them; other clusters need them in their settings.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from e2e.conftest import Measured
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, status, wait_healthy
from e2e.support.waiting import eventually
from ha.backup.report import backup_status
from kube_flask.base.settings import Settings
from kube_flask.chaos.experiment import SHARE_TESTED, load
from kube_flask.chaos.restore_experiment import (
    CLOCK,
    EXPERIMENT,
    POINT,
    RESTORED_S,
    RestoredCluster,
    run_restore,
)
from kube_flask.chaos.targets.kind import KindTarget

BACKED_UP_S = 420

pytestmark = [pytest.mark.full, pytest.mark.backup, pytest.mark.restore, pytest.mark.only_on("kind")]


@pytest.fixture(autouse=True)
def _has_backups(target: KindTarget, kubectl: Kubectl) -> None:
    if "backup" not in json.loads(kubectl.get("configmap", "ha")["data"]["ha.json"]):
        pytest.skip("backups are disabled on this cluster; `make up` creates one with backups")


@pytest.mark.parametrize("statement", [POINT, CLOCK], ids=["to a restore point", "to a time"])
def test_a_restore_contains_exactly_the_writes_before_the_recovery_target(
    target: KindTarget, settings: Settings, measured: Measured, tmp_path: Path, statement: str
) -> None:
    experiment = load(str(EXPERIMENT)).slowed(SHARE_TESTED)
    with RestoredCluster(settings, tmp_path / "twin.log", target.control.kube.secret, statement) as twin:
        verdict = run_restore(target, experiment, tmp_path / "history.jsonl", twin)
    measured("restored_s", round(verdict.figures["restored_s"], 1))
    assert verdict.valid, verdict.invalid_because
    assert verdict.figures["restored_rows"] > 0
    assert list(verdict.findings) == []


def test_an_in_place_restore_recovers_a_dropped_table(target: KindTarget, kubectl: Kubectl) -> None:
    """Restores twice, to show that a restored cluster can be restored again. ALTER SYSTEM values must survive."""
    psql(kubectl, primary(target).name, "DROP TABLE IF EXISTS precious")
    psql(kubectl, primary(target).name, "CREATE TABLE precious AS SELECT 42 AS a")
    psql(kubectl, primary(target).name, "ALTER SYSTEM SET work_mem = '5MB'")
    statement = "SELECT setting FROM kube_flask.parameters WHERE name = 'work_mem'"
    eventually(
        lambda: psql(kubectl, primary(target).name, statement, database="repmgr"),
        lambda seen: seen == ["5MB"],
        within=60,
    )
    for _ in range(2):
        _drop_and_restore(target, kubectl)
        assert psql(kubectl, primary(target).name, "SHOW work_mem") == ["5MB"]
    kubectl("exec", "postgres-0", "--container=postgres", "--", "ha", "restore", "--done", "--yes")
    primary_name = primary(target).name
    psql(
        kubectl, primary_name, "DROP TABLE precious", "ALTER SYSTEM RESET work_mem", "SELECT pg_reload_conf()"
    )


def _drop_and_restore(target: KindTarget, kubectl: Kubectl) -> None:
    # A freshly restored cluster can be restored again only after its first backup.
    eventually(
        lambda: backup_status(status(kubectl, "postgres-0")["nodes"]),
        lambda backups: backups is not None and backups["last"] is not None,
        within=BACKED_UP_S,
    )
    primary_name = primary(target).name
    [at] = psql(kubectl, primary_name, CLOCK)
    psql(kubectl, primary_name, "DROP TABLE precious")
    # Restore immediately, while the last seconds of WAL are not archived yet.
    command = f"echo kube-flask | ha restore --at {at} 2>&1 || true"
    output = kubectl("exec", "postgres-0", "--container=postgres", "--", "sh", "-c", command)
    assert "ha restore: started" in output
    eventually(
        lambda: psql(kubectl, "postgres-0", "SELECT a FROM precious"),
        lambda seen: seen == ["42"],
        within=RESTORED_S,
    )
    wait_healthy(target)
