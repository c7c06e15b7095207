"""Follows docs/how-to/disaster-recovery.md after a major upgrade, from an S3 server that is not ours.

The test deletes the kind cluster. It leaves a new one behind, with the default installation.
"""

import base64
import re
import secrets
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.clients.page import sections
from e2e.support.documented import APPLY_STEPS, ROOT, CommandRunner
from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import OtherDeployment
from e2e.support.seaweedfs import Bucket, seaweedfs
from e2e.support.upgraded_deployment import DATABASE, NEW, OLD, UpgradedDeployment
from e2e.support.version_images import REPOSITORY, load_version_images, version_tag
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.images import builder
from kube_flask.kind import load_images
from kube_flask.offline import conda

pytestmark = [
    pytest.mark.full,
    pytest.mark.restore,
    pytest.mark.only_on("kind"),
    pytest.mark.skipif(not conda.available(), reason="SeaweedFS comes from conda-forge, with micromamba"),
]

NAMESPACE = "kube-flask-disaster"
RESTORE, SECRETS, WAIT = sections(ROOT / "docs" / "how-to" / "disaster-recovery.md")[
    "Restore into a new cluster"
]
[PASSPHRASE] = re.findall(r"generic (\S+) --from-file=password=", SECRETS.text)
APPLY = "\n".join((*APPLY_STEPS, WAIT.text))
CREDENTIALS = "store-keys"
ROWS = "SELECT note FROM history ORDER BY id"


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Replace the fixture of the same name in conftest.py, which would keep using the deleted cluster."""


@dataclass(frozen=True)
class Operator:
    """Types the manual's commands in `folder`, which holds all that is kept outside the cluster."""

    settings: Settings
    folder: Path
    bucket: Bucket

    def type(self, block: str) -> str:
        """Run a block of commands, and return the output."""
        replaced = {
            "-n kube-flask ": f"-n {NAMESPACE} ",
            "namespace kube-flask\n": f"namespace {NAMESPACE}\n",
            "kubectl ": f"kubectl --context={self.settings.context} ",
            "kube-flask status": f"kube-flask status --context={self.settings.context}",
            "kube-flask synth": "kube-flask synth --preset single-node",
            "--from-file=access-key-id": "--from-file=ca.crt --from-file=access-key-id",
        }
        runner = CommandRunner({"KUBECONFIG": str(self.settings.kubeconfig)}, replaced, self.folder)
        return "".join(runner.run([f"set -eo pipefail\n{block}"]).values())

    def write_settings(self, major: int, tag: str, **more: Any) -> None:
        """Write my.yaml."""
        backup = {"kind": "s3", "bucket": self.bucket.name, "endpoint": self.bucket.endpoint}
        wanted = {
            "namespace": NAMESPACE,
            "todo": {"enabled": False},
            "databases": {DATABASE: {}},
            "backup": backup | {"credentials": CREDENTIALS, "passphrase_secret": PASSPHRASE},
            "postgres": {"version": major},
            "images": {"tag": builder.loaded_tags(self.settings) | {"postgres": tag}},
        }
        (self.folder / "my.yaml").write_text(yaml.safe_dump(wanted | more))


@pytest.fixture
def shell(tmp_path: Path) -> Shell:
    return Shell(tmp_path / "log")


@pytest.fixture
def operator(settings: Settings, shell: Shell, tmp_path: Path) -> Iterator[Operator]:
    image = f"{REPOSITORY}:{version_tag(settings, shell, OLD)}"
    with seaweedfs(settings, shell, image, "kind", tmp_path) as bucket:
        for key, value in bucket.credentials.items():
            (tmp_path / key).write_text(value)
        yield Operator(settings, tmp_path, bucket)


@pytest.fixture
def platform(operator: Operator, settings: Settings, kubectl: Kubectl) -> Iterator[UpgradedDeployment]:
    made = UpgradedDeployment(OtherDeployment(settings, kubectl, operator.folder, NAMESPACE), "", "", "")
    try:
        yield made
    finally:
        try:
            made.remove()
        finally:
            CommandRunner().run([" ".join([settings.words("up"), *settings.synth])])


def write(platform: UpgradedDeployment, note: str) -> None:
    primary = platform.wait_healthy()[0]["name"]
    create = "CREATE TABLE IF NOT EXISTS history (id serial, note text)"
    platform.sql(primary, f"SET ROLE {DATABASE}", create, f"INSERT INTO history (note) VALUES ('{note}')")


def install_and_upgrade(operator: Operator, platform: UpgradedDeployment, old_tag: str, new_tag: str) -> str:
    """Write on both versions, and wait until the repository has all rows. Return the new version's lineage."""
    operator.write_settings(OLD, old_tag)
    (operator.folder / "passphrase.txt").write_text(f"{secrets.token_urlsafe()}\n")
    operator.type(SECRETS.text)
    # The status may still report the first backup as missing.
    install = APPLY.rpartition("until")[0]
    operator.type(install)
    write(platform, "before the upgrade")
    operator.write_settings(NEW, new_tag)
    operator.type(install)
    platform.make_upgradable()
    done = platform.ha("upgrade", "--yes")
    assert done.returncode == 0, done.stdout + done.stderr
    write(platform, "after the upgrade")
    lineage = platform.wait_for_backup()
    write(platform, "after the last backup")
    assert platform.ha("backups").returncode == 0
    return lineage


def restore(operator: Operator, platform: UpgradedDeployment, tag: str, lineage: str) -> None:
    """Follow the page, which names no lineage, and assert that the restore has taken this one."""
    operator.write_settings(NEW, tag, **yaml.safe_load(RESTORE.text))
    operator.type(SECRETS.text)
    operator.type(APPLY)
    assert [node["major"] for node in platform.wait_healthy()] == [NEW] * 3
    assert lineage in platform.deployment("logs", "postgres-0", "--container=postgres")
    uri = platform.deployment("get", "secret", f"db-{DATABASE}", "--output=jsonpath={.data.uri}")
    read = platform.run("postgres-0", "psql", "-At", base64.b64decode(uri).decode(), f"--command={ROWS}")
    written = ["before the upgrade", "after the upgrade", "after the last backup"]
    assert read.stdout.splitlines() == written, read.stderr
    assert platform.ha("backup", "--wait").returncode == 0
    assert f"continues {lineage}" in platform.ha("backups").stdout


def test_a_new_cluster_has_the_writes_from_after_an_upgrade(
    operator: Operator, platform: UpgradedDeployment, settings: Settings, shell: Shell
) -> None:
    old_tag, new_tag = load_version_images(settings, shell)
    lineage = install_and_upgrade(operator, platform, old_tag, new_tag)
    CommandRunner().run([f"{settings.words('down')} --yes", f"{settings.words('up')} --until images"])
    load_images.load(shell, settings, [f"{REPOSITORY}:{new_tag}"])
    restore(operator, platform, new_tag, lineage)
