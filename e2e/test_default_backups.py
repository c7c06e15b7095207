"""An installation gets backups without asking, and their restore test does not disturb a full cluster."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import OtherDeployment, uninstall, wait_deleted
from e2e.support.release import COMMIT, images_of, load_release
from e2e.support.waiting import eventually
from ha.backup.report import backup_status
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.commands.restore.partial_restore import scratch_job

pytestmark = [pytest.mark.full, pytest.mark.backup, pytest.mark.only_on("kind")]

NAMESPACE = "default-backups"
SETS = ("postgres.nodes=1", "databases.shop=")
DEFAULT = "backup.kind=volume"
"""OtherDeployment turns backups off, so this restores the default."""
SEAT = "example.org/seat"
"""A resource of which the cluster has one, so that it is full whatever the machine's size."""


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """These tests do not use the shared platform."""


@pytest.fixture
def deployment(settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[OtherDeployment]:
    yield OtherDeployment(settings, kubectl, tmp_path, NAMESPACE)
    uninstall(kubectl, NAMESPACE)
    wait_deleted(kubectl, NAMESPACE)


@pytest.fixture
def _one_seat(kubectl: Kubectl, settings: Settings) -> Iterator[None]:
    def set_seats(count: str | None) -> None:
        status = {part: {SEAT: count} for part in ("capacity", "allocatable")}
        node = f"node/{settings.workload_nodes[0]}"
        kubectl(
            "patch", node, "--subresource=status", "--type=merge", f"--patch={json.dumps({'status': status})}"
        )

    set_seats("1")
    yield
    set_seats(None)


def create_seated(deployment: OtherDeployment, name: str, priority_class: str | None = None) -> None:
    """Create a Job with the restore test's pod that needs the seat, and only sleeps."""
    job = scratch_job(json.loads(deployment("get", "cronjob/restore-test", "--output=json")), name)
    pod = job["spec"]["template"]["spec"]
    pod["containers"][0]["resources"]["limits"][SEAT] = "1"
    if priority_class is not None:
        pod["priorityClassName"] = priority_class
    (file := deployment.folder / f"{name}.json").write_text(json.dumps(job))
    deployment("create", f"--filename={file}")


def wait_for_pod(deployment: OtherDeployment, job: str, state: str) -> None:
    def states() -> list[Any]:
        fields = "{.items[*].status.phase} {.items[*].status.conditions[*].reason}"
        return deployment("get", "pods", f"--selector=job-name={job}", f"--output=jsonpath={fields}").split()

    eventually(states, lambda seen: state in seen, within=DEADLINES.healthy)


@pytest.mark.usefixtures("_one_seat")
def test_the_restore_test_gives_way_on_a_full_cluster(deployment: OtherDeployment) -> None:
    done = deployment.deploy(*SETS, DEFAULT)
    assert done.returncode == 0, done.stdout + done.stderr
    create_seated(deployment, "first-test")
    wait_for_pod(deployment, "first-test", "Running")
    create_seated(deployment, "application", priority_class="")
    wait_for_pod(deployment, "application", "Running")

    create_seated(deployment, "second-test")
    wait_for_pod(deployment, "second-test", "Unschedulable")
    status = eventually(deployment.status, lambda seen: seen.returncode == 0, within=DEADLINES.healthy)
    assert "the restore test waits for capacity" in status.stdout
    wait_for_pod(deployment, "application", "Running")


def test_a_release_without_backups_gets_them_with_the_upgrade(
    deployment: OtherDeployment, settings: Settings
) -> None:
    release = load_release(Shell(settings.logs / "upgrade.log"), settings)
    tags = [f"images.tag.{name}={one.partition(':')[2]}" for name, one in images_of(release, COMMIT).items()]
    deployment.synth(*SETS, *tags, root=release.root)
    deployment("apply", "--server-side", deployment.files)
    deployment.healthy_primary()
    create = "CREATE TABLE IF NOT EXISTS orders AS SELECT 'a lamp' AS item"
    eventually(lambda: deployment.as_client(create), "".__eq__, within=DEADLINES.healthy)

    done = deployment.deploy(*SETS, DEFAULT)
    assert done.returncode == 0, done.stdout + done.stderr
    eventually(
        lambda: backup_status(deployment.report()["nodes"]) or {},
        lambda backups: backups.get("last_full"),
        within=DEADLINES.healthy,
    )
    tested = deployment.restore_test()
    assert tested.returncode == 0, tested.stdout + tested.stderr
    assert deployment.as_client("TABLE orders") == "a lamp"
