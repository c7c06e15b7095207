"""A reinstall on empty volumes beside the installation's backups: it waits, and then restores the current lineage."""

import pytest

from e2e.support.other_deployment import OtherDeployment
from e2e.support.upgraded_deployment import SETTINGS, UpgradedDeployment
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.backup, pytest.mark.restore, pytest.mark.only_on("kind")]

NAMESPACE = "kube-flask-reinstall"
CLAIMS = [f"data-postgres-{ordinal}" for ordinal in range(3)]


@pytest.fixture
def platform(settings, kubectl, tmp_path):
    made = UpgradedDeployment(OtherDeployment(settings, kubectl, tmp_path, NAMESPACE), "", "", "")
    try:
        made.deployment.apply(*SETTINGS)
        yield made
    finally:
        made.remove()


def write_and_archive(platform, statement):
    platform.wait_for_backup()
    platform.sql(platform.wait_healthy()[0]["name"], statement)
    assert platform.ha("backups").returncode == 0


def reinstall(platform, *sets):
    """Delete the instances with their volumes, but not the backups, and apply the manifests again."""
    deployment = platform.deployment
    deployment("delete", "statefulset", "postgres", "--wait=false")
    deployment("delete", "pvc", *CLAIMS, "--wait=false")
    eventually(
        lambda: deployment("get", "pvc", *CLAIMS, "--ignore-not-found", "--output=name"),
        lambda left: not left.strip(),
        within=DEADLINES.healthy,
    )
    deployment.apply(*SETTINGS, *sets)


def test_a_reinstall_waits_and_nobody_names_a_lineage(platform):
    write_and_archive(platform, "CREATE TABLE precious AS SELECT 1 AS a")
    reinstall(platform)
    eventually(
        lambda: platform.ha("status", "--json").stdout,
        lambda status: "the backup repository has backups" in status,
        within=DEADLINES.healthy,
    )
    done = platform.ha("restore", "--at=latest", "--yes")
    assert done.returncode == 0, done.stdout + done.stderr

    # Only the second lineage has this row.
    write_and_archive(platform, "INSERT INTO precious VALUES (2)")
    reinstall(platform, "restore.lineage=current")
    assert platform.sql(platform.wait_healthy()[0]["name"], "SELECT a FROM precious ORDER BY a") == ["1", "2"]
