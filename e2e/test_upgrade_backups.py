"""Every backup of an earlier release restores after an upgrade, and the status reports the old repository's state."""

import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import IN_FIRST_POD, OtherDeployment, uninstall, wait_deleted
from e2e.support.release import COMMIT, SIXTH, images_of, load_release, stop_pods
from e2e.support.shared_bucket import create_credentials, shared_bucket
from e2e.support.waiting import eventually
from ha.backup.report import backup_status
from ha.postgres.data_directory import ARCHIVE_SLOT
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.restore_experiment import RESTORED_S

pytestmark = [pytest.mark.full, pytest.mark.upgrade, pytest.mark.only_on("kind")]

NAMESPACE = "upgraded-backups"
SETS = ("postgres.nodes=1", "databases.shop=")
VOLUME = "backup.kind=volume"
SLOTS = "SELECT slot_name FROM pg_replication_slots"
NOW = """SELECT to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"""


@dataclass(frozen=True)
class Target:
    """A recovery target just after the backup `label`, and the rows that the table had then."""

    lineage: str
    label: str
    at: str
    rows: str


@dataclass(frozen=True)
class Installation:
    """An installation with one instance and a table of numbers, and the release that it begins with."""

    deployment: OtherDeployment
    release: Path
    release_tags: list[str]

    def install(self, *sets: str) -> None:
        """Install the release, and create the table."""
        self.apply_release(*sets)
        create = partial(self.deployment.as_client, "CREATE TABLE numbers (n int)")
        eventually(create, "".__eq__, within=DEADLINES.healthy)

    def apply_release(self, *sets: str) -> None:
        self.deployment.synth(*SETS, *sets, *self.release_tags, root=self.release)
        assert "release-" in self._roll_out()

    def upgrade(self, *sets: str) -> None:
        self.deployment.synth(*SETS, *sets)
        assert "release-" not in self._roll_out()

    def _roll_out(self) -> str:
        """Apply the manifests, wait until they run, and return the instance's image."""
        deployment = self.deployment
        deployment("apply", "--server-side", deployment.files)
        for name in deployment("get", "statefulsets", "--output=name").split():
            deployment("rollout", "status", name, f"--timeout={DEADLINES.healthy:.0f}s")
        deployment.healthy_primary()
        return deployment("get", "pod/postgres-0", "--output=jsonpath={.spec.containers[*].image}")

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
def commit() -> str:
    return COMMIT


@pytest.fixture
def released(settings: Settings, kubectl: Kubectl, tmp_path: Path, commit: str) -> Iterator[Installation]:
    """An empty namespace, with the sources and images of the release of that commit."""
    release = load_release(Shell(settings.logs / "upgrade.log"), settings, commit)
    tags = [f"images.tag.{name}={one.partition(':')[2]}" for name, one in images_of(release, commit).items()]
    try:
        kubectl("create", "namespace", NAMESPACE)
        yield Installation(OtherDeployment(settings, kubectl, tmp_path, NAMESPACE), release.root, tags)
    finally:
        uninstall(kubectl, NAMESPACE)
        wait_deleted(kubectl, NAMESPACE)


def test_a_bucket_keeps_its_passphrase_and_its_backups(released: Installation, kubectl: Kubectl) -> None:
    with shared_bucket(kubectl) as bucket:
        create_credentials(kubectl, released.deployment)
        released.install(*bucket)
        target = released.back_up(10)
        with pytest.raises(AssertionError, match=r"(?s)backup\.passphrase_secret.*kube-flask-backup"):
            released.upgrade(*bucket)
        released.upgrade(*bucket, "backup.passphrase_secret=kube-flask-backup")
        assert released.back_up(20).lineage == target.lineage
        released.restore(target)


def test_an_installation_without_backups_gets_them_and_rolls_back(released: Installation) -> None:
    released.install("backup.kind=none")
    released.sql("INSERT INTO numbers VALUES (1)")
    released.upgrade("backup.kind=none")
    assert released.deployment("get", "statefulsets", "--output=name").split() == [
        "statefulset.apps/postgres"
    ]

    released.upgrade(VOLUME)
    target = released.back_up(10)
    released.sql("DROP TABLE numbers")
    released.restore(target)
    assert (target.rows, released.sql(SLOTS)) == ("{1,10,11}", ARCHIVE_SLOT)

    released.apply_release(VOLUME)
    eventually(lambda: released.sql(SLOTS), "".__eq__, within=DEADLINES.healthy)
    assert released.back_up(20).rows == "{1,10,11,20,21}"


@pytest.mark.parametrize("commit", [COMMIT, SIXTH], ids=["latest", "sixth"])
def test_every_backup_of_the_release_restores_after_the_upgrade(released: Installation, commit: str) -> None:
    deployment = released.deployment
    released.install(VOLUME)
    # The restore point has several later backups, and the second lineage begins with the release's own restore.
    targets = [released.back_up(10, "--full", point="first"), released.back_up(20)]
    deployment("delete", "pod/postgres-0")
    targets += [released.back_up(30), released.back_up(40, "--full")]
    # Releases up to 0.16.0 ask for the cluster's name.
    released.restore(targets[1], "kube-flask")
    targets.append(released.back_up(50, point="second"))

    if commit != COMMIT:
        stop_pods(deployment)
    released.upgrade(VOLUME)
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
