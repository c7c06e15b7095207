"""Every backup of an earlier release restores after an upgrade, and the status reports the old repository's state."""

import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from chaos.deadlines import DEADLINES
from chaos.restore_experiment import RESTORED_S
from cluster.settings import Settings
from cluster.shell import Shell
from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import IN_FIRST_POD, OtherDeployment, uninstall, wait_deleted
from e2e.support.release import COMMIT, SIXTH, images_of, load_release, stop_pods
from e2e.support.waiting import eventually
from ha.backup.report import backup_status

pytestmark = [pytest.mark.full, pytest.mark.upgrade, pytest.mark.only_on("kind")]

NAMESPACE = "upgraded-backups"
SETS = ("postgres.nodes=1", "databases.shop=", "backup.kind=volume")
NOW = """SELECT to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"""


@dataclass(frozen=True)
class Target:
    """A recovery target just after the backup `label`, and the rows that the table had then."""

    lineage: str
    label: str
    at: str
    rows: str


class Installation:
    """An installation with one instance and a table of numbers."""

    def __init__(self, deployment: OtherDeployment) -> None:
        self.deployment = deployment

    def ha(self, *words: str, answer: str = NAMESPACE) -> str:
        """Run `ha`, and answer its question for a confirmation."""
        pod = f"--namespace={NAMESPACE}", "exec", "--stdin", *IN_FIRST_POD[1:]
        done = subprocess.run(
            [*self.deployment.kubectl.program, *pod, "ha", *words],
            input=f"{answer}\n",
            capture_output=True,
            text=True,
            timeout=RESTORED_S,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def sql(self, statement: str) -> str:
        return self.deployment.psql("postgres-0", statement)

    def rows(self) -> str:
        return self.sql("SELECT array_agg(n ORDER BY n) FROM numbers")

    def settled(self) -> Any:
        """Wait until the installation is healthy, has a backup and makes none. Return the state of the backups."""
        self.deployment.healthy_primary()
        return eventually(
            lambda: backup_status(self.deployment.report()["nodes"]),
            lambda backups: bool(backups and backups["last"] and not backups["running"]),
            within=DEADLINES.healthy,
        )

    def back_up(self, number: int, *options: str, point: str = "") -> Target:
        """Make a backup with a new row, and return a restore point or a time that also has a row from the WAL."""
        self.settled()
        self.sql(f"INSERT INTO numbers VALUES ({number})")
        self.ha("backup", "--wait", *options)
        backups = self.settled()
        # The end of a backup is rounded up to the second.
        self.sql(f"SELECT pg_sleep_until(to_timestamp({backups['last']}))")
        self.sql(f"INSERT INTO numbers VALUES ({number + 1})")
        at = self.sql(f"SELECT '{point}' FROM pg_create_restore_point('{point}')" if point else NOW)
        target = Target(backups["lineage"], backups["request"]["detail"], at, self.rows())
        self.sql(f"INSERT INTO numbers VALUES ({number + 2})")
        return target

    def restore(self, target: Target, answer: str = NAMESPACE) -> None:
        """Restore in place, and check which backup was used and which rows are there."""
        self.ha("restore", f"--at={target.at}", f"--lineage={target.lineage}", answer=answer)
        self.settled()
        used = re.findall(r"decision restore (\S+) of (\S+)", self.deployment("logs", "postgres-0"))
        assert (used[-1], self.rows()) == ((target.label, target.lineage), target.rows)
        self.ha("restore", "--done")


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """This test does not use the shared platform."""


@pytest.fixture
def released(settings: Settings, kubectl: Kubectl, tmp_path: Path, commit: str) -> Iterator[Installation]:
    """The release of that commit, from its own synth and images."""
    release = load_release(Shell(settings.logs / "upgrade.log"), settings, commit)
    tags = [f"images.tag.{name}={one.partition(':')[2]}" for name, one in images_of(release, commit).items()]
    deployment = OtherDeployment(settings, kubectl, tmp_path, NAMESPACE)
    try:
        deployment.synth(*SETS, *tags, root=release.root)
        deployment("apply", "--server-side", deployment.files)
        yield Installation(deployment)
    finally:
        uninstall(kubectl, NAMESPACE)
        wait_deleted(kubectl, NAMESPACE)


@pytest.mark.parametrize("commit", [COMMIT, SIXTH], ids=["latest", "sixth"])
def test_every_backup_of_the_release_restores_after_the_upgrade(released: Installation, commit: str) -> None:
    deployment = released.deployment
    released.settled()
    eventually(
        lambda: deployment.as_client("CREATE TABLE numbers (n int)"), "".__eq__, within=DEADLINES.healthy
    )
    # The restore point has several later backups, and the second lineage begins with the release's own restore.
    targets = [released.back_up(10, "--full", point="first"), released.back_up(20)]
    deployment("delete", "pod/postgres-0")
    targets += [released.back_up(30), released.back_up(40, "--full")]
    # Releases up to 0.16.0 ask for the cluster's name.
    released.restore(targets[1], "kube-flask")
    targets.append(released.back_up(50, point="second"))

    if commit != COMMIT:
        stop_pods(deployment)
    deployment.apply(*SETS)
    for name in ("statefulset/backup", "statefulset/postgres"):
        deployment("rollout", "status", name, f"--timeout={DEADLINES.healthy:.0f}s")
    assert "release-" not in deployment(
        "get", "pod/postgres-0", "--output=jsonpath={.spec.containers[*].image}"
    )
    targets.append(released.back_up(60))
    # The upgraded agent continues the lineage, and bases its incremental backup on the release's full one.
    old, new = targets[-2:]
    assert (new.lineage, new.label.partition("_")[0]) == (old.lineage, old.label.partition("_")[0])
    backups = released.settled()
    assert (backups["error"], backups["broken"], backups["window"]["short"]) == ("", False, False)
    assert backups["space"]["size"] > 0

    tested = deployment.restore_test()
    assert tested.returncode == 0, tested.stdout + tested.stderr
    for target in targets:
        released.restore(target)

    released.sql("CREATE UNLOGGED TABLE drafts ()")
    deployment(*IN_FIRST_POD, "mkdir", "/var/lib/postgresql/fast")
    released.sql("CREATE TABLESPACE fast LOCATION '/var/lib/postgresql/fast'")
    named = "unlogged tables in the database 'shop'", "the tablespace 'fast'"
    eventually(
        lambda: released.ha("status"),
        lambda text: all(one in text for one in named),
        within=DEADLINES.healthy,
    )
