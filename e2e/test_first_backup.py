"""`deploy` fails with the repository's error if the first backup cannot begin, and succeeds once that is corrected."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import OtherDeployment, uninstall
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.deploy, pytest.mark.only_on("kind")]

NAMESPACE = "kube-flask-first-backup"
VOLUME = "postgres.nodes=1", "backup.kind=volume"
ABSENT = *VOLUME, f"backup.namespace={NAMESPACE}", "backup.service=absent-backup"
SOON = ("--timeout=180",)


@pytest.fixture
def other(settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[OtherDeployment]:
    yield OtherDeployment(settings, kubectl, tmp_path, NAMESPACE)
    uninstall(kubectl, NAMESPACE)


def refusal(other: OtherDeployment) -> str:
    # With backup.namespace, the user supplies the passphrase of that volume.
    if not other("get", "namespace", NAMESPACE, "--ignore-not-found"):
        other("create", "namespace", NAMESPACE)
    other("create", "secret", "generic", "kube-flask-backup", "--from-literal=password=of-the-absent-volume")
    done = other.deploy(*ABSENT, options=SOON)
    text = " ".join((done.stdout + done.stderr).split())
    assert done.returncode == 1, text
    assert f"the backup repository (volume at absent-backup.{NAMESPACE}.svc" in text
    assert "cannot be reached" in text
    return text


def test_a_first_start_names_the_repository(other: OtherDeployment) -> None:
    assert "the volumes are empty" in refusal(other)


def test_enabling_backups_succeeds_only_once_one_has_begun(other: OtherDeployment) -> None:
    assert (done := other.deploy("postgres.nodes=1")).returncode == 0, done.stdout
    assert "the first backup cannot begin" in refusal(other)
    assert (done := other.deploy(*VOLUME)).returncode == 0, done.stdout
    [backup] = [node["backup"] for node in other.report()["nodes"]]
    assert backup["running"] or backup["last"]
    assert "does not survive this Kubernetes cluster" in other.status().stdout


def test_a_restart_during_an_outage_only_warns_if_backups_exist(other: OtherDeployment) -> None:
    assert (done := other.deploy(*VOLUME)).returncode == 0, done.stdout
    eventually(
        lambda: [node["backup"] for node in other.report()["nodes"]],
        lambda seen: seen[0] and seen[0]["exists"],
        within=DEADLINES.healthy,
    )
    # The pod stays ready, but every request fails.
    other("exec", "backup-0", "--", "chmod", "0", "/var/lib/postgresql/store")
    other("delete", "pod/postgres-0")
    done = other.deploy(*VOLUME, options=SOON)
    text = " ".join((done.stdout + done.stderr).split())
    assert done.returncode == 0, text
    assert "backups exist, but no new ones are made" in text
