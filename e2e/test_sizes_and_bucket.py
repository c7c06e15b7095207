"""A new deployment with other sizes and a folder in an S3 bucket: its parameters, backups and checksum scan.

The test platform's backup repository serves as the S3 server.
"""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import OtherDeployment, uninstall
from e2e.support.shared_bucket import BUCKET_FOLDER, IN_REPOSITORY, create_credentials, shared_bucket
from e2e.support.waiting import eventually
from ha.backup.report import backup_status
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.health import STATUS

pytestmark = [pytest.mark.full, pytest.mark.backup, pytest.mark.only_on("kind")]

NAMESPACE = "kube-flask-sized"
INSTANCES = [f"postgres-{ordinal}" for ordinal in range(3)]
VOLUME = "/var/lib/postgresql"
PATH = "prod/db"
EARLY_POINT = "before-the-first-backup"
SETS = (
    "postgres.resources.memory=1Gi",
    "storage.size=100Gi",
    "postgres.parameters.autovacuum_vacuum_scale_factor=0.1",
    f"backup.path={PATH}",
    "backup.passphrase_secret=bucket-passphrase",
)
PARAMETERS = {
    "shared_buffers": "256MB",
    "max_wal_size": "2560MB",
    "min_wal_size": "640MB",
    "temp_file_limit": "30GB",
    "autovacuum_analyze_scale_factor": "0.02",
    # The derived value is 0.05.
    "autovacuum_vacuum_scale_factor": "0.1",
}
MAKE_SCAN_DUE = f"""
cd {VOLUME} && now=$(date +%s) &&
printf '{{"identity": "%s:%s000000000", "due": %s, "findings": {{}}}}' \
    $(stat -c %i pgdata/PG_VERSION) $now $((now + 3)) > checksums.json &&
touch -d @$now pgdata/PG_VERSION
"""
"""Moves the first scan from ten minutes after the start to now.

The agent reads its schedule again when the modification time of PG_VERSION changes, as it does after a clone.
"""


def shell(other: OtherDeployment, instance: str, script: str) -> str:
    return other("exec", instance, "--container=postgres", "--", "sh", "-c", script)


def instances(other: OtherDeployment) -> Any:
    return json.loads(shell(other, INSTANCES[0], STATUS) or "{}").get("nodes", [])


def wait_for_backup_status(other: OtherDeployment, key: str) -> str:
    """Wait until the primary's backup status has a value for `key`, and return the primary's name."""
    nodes = eventually(
        lambda: instances(other),
        lambda seen: bool((backup_status(seen) or {}).get(key)),
        within=DEADLINES.healthy,
    )
    return str(next(node["name"] for node in nodes if node.get("backup")))


@pytest.fixture(scope="module")
def bucket(kubectl: Kubectl) -> Iterator[tuple[str, ...]]:
    with shared_bucket(kubectl) as sets:
        yield sets


@pytest.fixture(scope="module")
def other(
    bucket: tuple[str, ...], settings: Settings, kubectl: Kubectl, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[OtherDeployment]:
    """Yield the deployment after its first backup. It gets the bucket's keys only after EARLY_POINT was created."""
    other = OtherDeployment(settings, kubectl, tmp_path_factory.mktemp("sized"), NAMESPACE)
    try:
        other.apply(*SETS, *bucket)
        other(
            "create", "secret", "generic", "bucket-passphrase", "--from-literal=password=chosen by the user"
        )
        primary = wait_for_backup_status(other, "error")
        other.sql(primary, f"SELECT to_json(pg_create_restore_point('{EARLY_POINT}'))")
        create_credentials(kubectl, other)
        # A change to a pod makes the kubelet update its mounted Secrets now, instead of within a minute.
        other("annotate", "pods", *INSTANCES, "test/credentials=created")
        wait_for_backup_status(other, "last")
        eventually(other.status, lambda done: done.returncode == 0, within=DEADLINES.healthy)
        yield other
    finally:
        uninstall(kubectl, NAMESPACE)
        eventually(
            lambda: other("get", "pods", "--output=name"), lambda pods: not pods, within=DEADLINES.healthy
        )


def test_every_instance_uses_the_derived_parameters_and_an_explicit_value_wins(
    other: OtherDeployment,
) -> None:
    names = ",".join(PARAMETERS)
    query = f"SELECT json_object_agg(name, current_setting(name)) FROM unnest('{{{names}}}'::text[]) name"
    assert {name: other.sql(name, query) for name in INSTANCES} == dict.fromkeys(INSTANCES, PARAMETERS)


def test_the_backup_and_the_wal_are_stored_under_the_path(other: OtherDeployment, kubectl: Kubectl) -> None:
    backups = backup_status(instances(other))
    assert backups
    assert (bool(backups["last_full"]), backups["error"]) == (True, "")
    files = kubectl(*IN_REPOSITORY, "find", BUCKET_FOLDER, "-type", "f", "-printf", "%P\\n").split()
    backup, archive = (f"{PATH}/{kind}/{backups['lineage']}/" for kind in ("backup", "archive"))
    assert [file for file in files if not file.startswith((backup, archive))] == []
    assert any(file.startswith(backup) and file.endswith("F/backup.manifest") for file in files), files
    assert any(file.startswith(archive) and file.endswith(".zst") for file in files), files


def test_a_restore_point_older_than_the_first_backup_is_refused_for_that_reason(
    other: OtherDeployment,
) -> None:
    output = shell(other, INSTANCES[0], f"ha restore --at {EARLY_POINT} 2>&1; echo exit code $?")
    assert f"the restore point '{EARLY_POINT}' is older than the first backup" in output
    assert output.split()[-1] == "1"


def test_the_checksum_scan_starts_without_a_request_and_completes_on_every_instance(
    other: OtherDeployment,
) -> None:
    for name in INSTANCES:
        shell(other, name, MAKE_SCAN_DUE)
    eventually(
        lambda: {node["name"]: node.get("verified_ago_s") for node in instances(other)},
        lambda ages: all(ages.get(name) is not None for name in INSTANCES),
        within=DEADLINES.healthy,
    )
    for name in INSTANCES:
        state = json.loads(shell(other, name, f"cat {VOLUME}/checksums.json"))
        assert state["read_bytes"] > other.sql(name, "SELECT pg_database_size('postgres')"), name
        assert state["due"] > state["verified"] + 600, name
        # The agent logs the result only if the scan was requested or has found damage.
        assert "files are damaged" not in other("logs", name, "--container=postgres"), name
