"""Volume snapshots and restored copies leave their source alone, and the source stays itself through a reinstall."""

import json
import subprocess

import pytest

from e2e.support.other_deployment import OtherDeployment
from e2e.support.site_repository import PASSPHRASE
from e2e.support.upgraded_deployment import SETTINGS, UpgradedDeployment
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

POD = "postgres-0"
ONE = *SETTINGS, "postgres.nodes=1"
OF_SOURCE = "backup.namespace=source"
SUBSCRIBE = (
    "CREATE SUBSCRIPTION orders CONNECTION 'host=/nowhere' PUBLICATION orders WITH (connect = false)",
    "ALTER SUBSCRIPTION orders ENABLE",
)
ATTEMPT = "could not connect to the publisher"
"""The publisher does not exist, so a subscription that runs keeps logging this."""

pytestmark = [pytest.mark.full, pytest.mark.backup, pytest.mark.only_on("kind")]


class Installation(UpgradedDeployment):
    """One instance, whose volume is a folder on its node."""

    def start(self, *sets):
        self.deployment.apply(*ONE, *sets)
        self._kubectl("rollout", "status", "statefulset/postgres", "--timeout=300s").check_returncode()
        return self.wait_for_backup()

    def stop(self):
        """Uninstall the instance with its ServiceAccount, and keep its volume."""
        self.deployment("delete", "statefulset/postgres", "serviceaccount/postgres", "--wait=false")
        left = "get", "pod", POD, "--ignore-not-found", "--output=name"
        eventually(lambda: self.deployment(*left), lambda pods: not pods, within=DEADLINES.healthy)

    def on_volume(self, script, given=b""):
        name = self.deployment("get", "pvc", f"data-{POD}", "--output=jsonpath={.spec.volumeName}")
        spec = json.loads(self.deployment("get", "pv", name, "--output=json"))["spec"]
        [node] = spec["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"]
        folder = (spec.get("hostPath") or spec["local"])["path"]
        command = ["docker", "exec", "--interactive", f"--workdir={folder}", node, "sh", "-ec", script]
        return subprocess.run(command, input=given, capture_output=True, check=True).stdout

    def snapshot(self):
        self.stop()
        return self.on_volume("tar -c .")

    def put_back(self, snapshot):
        self.stop()
        self.on_volume("find . -mindepth 1 -delete; tar -xp", snapshot)

    def write(self, note):
        self.sql(POD, f"INSERT INTO notes VALUES ('{note}')")
        assert "not archived" not in self.ha("backups").stdout

    def notes(self):
        return self.sql(POD, "TABLE notes")

    def warnings(self):
        return "\n".join(self._status()["warnings"])

    def identity(self):
        return self.wait_healthy()[0]["installation"]["id"]

    def attempts(self):
        return self.deployment("logs", POD, "--container=postgres").count(ATTEMPT)

    def assert_inert(self):
        assert self.sql(POD, "SELECT subenabled FROM pg_subscription") == ["t"]
        assert (self.attempts(), self.sql(POD, "SHOW cron.launch_active_jobs")) == (0, ["off"])

    def await_subscription(self):
        before = self.attempts()
        eventually(self.attempts, lambda now: now > before, within=DEADLINES.service)


@pytest.fixture
def installations(settings, kubectl, tmp_path):
    both = [
        Installation(OtherDeployment(settings, kubectl, tmp_path, name, out=name), "", "", "")
        for name in ("source", "copy")
    ]
    for one in both:
        one.deployment.synth(*ONE)
        one.deployment("create", "namespace", one.deployment.namespace)
        one.deployment(*PASSPHRASE)
    try:
        yield both
    finally:
        for one in reversed(both):
            one.remove()


def test_copies_and_snapshots_leave_the_original_lineage_restorable(installations):
    source, copy = installations
    first = source.start()
    identity = source.identity()
    source.sql(POD, "CREATE TABLE notes (note text)", *SUBSCRIBE)
    source.write("early")
    snapshot = source.snapshot()

    # A reinstall on the same volume goes on as before.
    assert (source.start(), source.identity()) == (first, identity)
    assert "lineage" not in source.warnings()
    source.await_subscription()
    source.write("source")

    # A restore beside the source cannot tell what it is.
    assert copy.start(OF_SOURCE, f"restore.lineage={first}") > first
    assert "restore.purpose" in copy.warnings()
    copy.assert_inert()
    refused = copy.ha("backups", f"--forget={first}", "--yes")
    assert (refused.returncode, "may be a copy" in refused.stderr) == (1, True)

    # Nor can a clone of the source's volume.
    copy.put_back(snapshot)
    assert copy.start(OF_SOURCE) > first
    assert (copy.notes(), copy.identity() == identity) == (["early"], False)
    copy.assert_inert()
    copy.write("clone")
    copy.start(OF_SOURCE, "restore.purpose=copy", "restore.run_jobs=true")
    copy.await_subscription()

    source.put_back(snapshot)
    second = source.start()
    assert second > first
    assert f"--lineage {first}" in source.warnings()
    source.write("later")
    source.restore(second)
    assert source.notes() == ["early", "later"]
    source.restore(first)
    assert (source.notes(), source.identity()) == (["early", "source"], identity)
    source.await_subscription()
