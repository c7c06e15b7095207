"""`kube-flask clone` makes and refreshes a copy, which writes nothing to its source's backup volume."""

import subprocess
import sys

import pytest

from e2e.support.other_deployment import OtherDeployment, uninstall
from kube_flask.chaos.deadlines import DEADLINES

POD = "postgres-0"
SETTINGS = "backup.kind=volume", "backup.size=5Gi", "databases.shop=", "postgres.nodes=1"
USER_MAPPING = (
    "CREATE FOREIGN DATA WRAPPER other; CREATE SERVER other FOREIGN DATA WRAPPER other; "
    "CREATE USER MAPPING FOR PUBLIC SERVER other"
)
PASSPHRASE = "get", "secret/kube-flask-backup", "--output=jsonpath={.data.password}"

pytestmark = [pytest.mark.full, pytest.mark.backup, pytest.mark.only_on("kind")]


@pytest.fixture
def source(settings, kubectl, tmp_path):
    deployment = OtherDeployment(settings, kubectl, tmp_path, "clone-source")
    try:
        done = deployment.deploy(*SETTINGS)
        assert done.returncode == 0, done.stdout + done.stderr
        deployment("exec", POD, "--container=postgres", "--", "ha", "backup", "--wait")
        yield deployment
    finally:
        for namespace in ("clone-staging", deployment.namespace):
            uninstall(kubectl, namespace)


def clone(source, namespace, *options):
    settings = source.settings
    cluster = f"--kubeconfig={settings.kubeconfig}", f"--context={settings.context}"
    given = [one for one in source._options(SETTINGS) if not one.startswith("--out=")]
    command = "clone", namespace, f"--namespace={source.namespace}", *cluster, *given, *options
    done = subprocess.run(
        [sys.executable, "-m", "kube_flask", *command],
        cwd=settings.root,
        input="",
        capture_output=True,
        text=True,
        timeout=3 * DEADLINES.healthy,
        check=False,
    )
    return done.returncode, done.stdout + done.stderr


def test_a_clone_is_made_and_refreshed(source, settings, kubectl, tmp_path):
    staging = OtherDeployment(settings, kubectl, tmp_path, "clone-staging")
    source.as_client("CREATE TABLE notes AS SELECT 'early' AS note")
    source.psql(POD, USER_MAPPING)
    source.psql(POD, "SELECT pg_create_restore_point('early')")
    source.as_client("INSERT INTO notes VALUES ('late')")

    code, output = clone(source, staging.namespace, "--at=early")
    assert code == 0, output
    assert staging.as_client("TABLE notes") == "early"
    staging.as_client("INSERT INTO notes VALUES ('staging')")

    # Without a confirmation, or into an installation that is no clone, nothing is replaced.
    for namespace, options, refusal in (
        (staging.namespace, (), "nothing was done"),
        (settings.namespace, ("--yes",), "is not this clone"),
    ):
        code, output = clone(source, namespace, *options)
        assert (code, refusal in output) == (1, True), output
    assert staging.as_client("TABLE notes").split() == ["early", "staging"]

    code, output = clone(source, staging.namespace, "--yes")
    assert code == 0, output
    assert staging.as_client("TABLE notes").split() == ["early", "late"]
    assert [one.psql(POD, "SELECT count(*) FROM pg_user_mapping") for one in (source, staging)] == ["1", "0"]
    assert staging(*PASSPHRASE) != source(*PASSPHRASE)
    assert "pgdata.before" not in staging(
        "exec", POD, "--container=postgres", "--", "ls", "/var/lib/postgresql"
    )
    listed = source("exec", POD, "--container=postgres", "--", "ha", "backups")
    assert (listed.count(f"of {source.namespace}/"), staging.namespace in listed) == (1, False), listed
