"""`kube-flask grow --class` moves a named installation with a read replica and a backup volume, while a client writes.

The tests share that installation, and run in this order. Both StorageClasses retain their volumes.
"""

import json
import re
import signal
import subprocess
import time
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import pytest

from e2e.support.class_change import grow, read_until, running
from e2e.support.other_deployment import OtherDeployment, uninstall
from e2e.support.sites import Site
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.commands.grow.storage_class.decisions import MAX_BACKLOG

pytestmark = [pytest.mark.full, pytest.mark.storage, pytest.mark.only_on("kind")]

NAMESPACE, NAME = "other-class", "a"
OLD, NEW, BROKEN = "test-old", "test-new", "test-broken"
SETS = ("databases.shop=", "backup.kind=volume", "postgres.readers=1")
VOTING = [f"{NAME}-postgres-{ordinal}" for ordinal in range(3)]
INSTANCES = [*VOTING, f"{NAME}-postgres-reader-0"]
BACKUP_CLAIM = f"store-{NAME}-backup-0"
WRITER = """
until psql -qc 'CREATE TABLE IF NOT EXISTS orders (n int)'; do sleep 1; done
for n in $(seq 100000); do
  psql -qc "INSERT INTO orders VALUES ($n)" && echo "acknowledged $n $(date +%s.%N)"
  sleep 0.3
done
"""
SHORT_TRIAL = (
    "import sys; from kube_flask.__main__ import main; from kube_flask.commands.grow.storage_class import trial; "
    "trial.TIMEOUT_S = 20; sys.exit(main())"
)


@pytest.fixture(autouse=True)
def _leaves_it_healthy():
    """Replace the fixture of the same name in conftest.py: these tests leave the default installation alone."""


def items(deployment: OtherDeployment, kind: str) -> dict[str, Any]:
    found = json.loads(deployment("get", kind, "--output=json"))["items"]
    return {one["metadata"]["name"]: one for one in found}


def claims(deployment: OtherDeployment) -> dict[str, tuple[str, str]]:
    return {
        name: (one["spec"]["storageClassName"], one["spec"]["resources"]["requests"]["storage"])
        for name, one in items(deployment, "pvc").items()
    }


def identities(deployment: OtherDeployment, *kinds: str) -> dict[str, tuple[str, bool]]:
    """Return the UID of each object, and whether it is being deleted."""
    return {
        f"{kind}/{name}": (one["metadata"]["uid"], "deletionTimestamp" in one["metadata"])
        for kind in kinds
        for name, one in items(deployment, kind).items()
    }


@dataclass
class Shop:
    """The installation and its client."""

    deployment: OtherDeployment

    def run(self, pod: str, *words: str) -> str:
        return self.deployment("exec", pod, "--container=postgres", "--", *words)

    def sql(self, pod: str, statement: str) -> str:
        return self.deployment.psql(pod, statement)

    def primary(self) -> Any:
        """Wait until the cluster is healthy, and return the primary's status."""
        report = eventually(
            lambda: json.loads(self.run(VOTING[0], "ha", "status", "--json")),
            lambda report: len(report["nodes"]) == len(INSTANCES),
            within=2 * DEADLINES.healthy,
        )
        return next(node for node in report["nodes"] if node["role"] == "primary")

    def start_writer(self) -> None:
        image = items(self.deployment, "pods")[VOTING[0]]["spec"]["containers"][0]["image"]
        [secret] = (name for name in items(self.deployment, "secrets") if name.endswith("db-shop"))
        container = {"name": "writer", "image": image, "command": ["sh", "-c", WRITER]}
        container["envFrom"] = [{"secretRef": {"name": secret}}]
        overrides = json.dumps({"spec": {"containers": [container]}})
        self.deployment("run", "writer", f"--image={image}", f"--overrides={overrides}")
        self.deployment("wait", "pod/writer", "--for=condition=Ready")

    def acknowledged(self) -> dict[int, float]:
        """Wait for another write, and return the time of each acknowledged one."""

        def read() -> dict[int, float]:
            lines = re.findall(r"acknowledged (\d+) (\S+)", self.deployment("logs", "writer"))
            return {int(n): float(at) for n, at in lines}

        before = len(read())
        return eventually(read, lambda writes: len(writes) > before, within=DEADLINES.served)

    def assert_nothing_is_lost(self) -> dict[int, float]:
        writes = self.acknowledged()
        for pod in INSTANCES:
            eventually(
                lambda pod=pod: writes.keys() - set(map(int, self.sql(pod, "TABLE orders").split())),
                lambda lost: not lost,
                within=DEADLINES.served,
            )
        return writes

    def deploy(self, *sets: str) -> None:
        done = self.deployment.deploy(*SETS, *sets)
        assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture(scope="module")
def classes(kubectl, tmp_path_factory):
    file = tmp_path_factory.mktemp("classes") / "classes.json"
    provisioners = {OLD: "rancher.io/local-path", NEW: "rancher.io/local-path", BROKEN: "example.com/none"}
    made = [
        {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name}}
        | {"provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer", "reclaimPolicy": "Retain"}
        | {"allowVolumeExpansion": name == OLD}
        for name, provisioner in provisioners.items()
    ]
    file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": made}))
    kubectl("apply", f"--filename={file}")
    yield
    delete = json.dumps({"spec": {"persistentVolumeReclaimPolicy": "Delete"}})
    for volume in kubectl.get("persistentvolumes"):
        if volume["spec"].get("storageClassName") in provisioners:
            with suppress(subprocess.CalledProcessError):
                kubectl("patch", "persistentvolume", volume["metadata"]["name"], f"--patch={delete}")
    kubectl("delete", f"--filename={file}")


@pytest.fixture(scope="class")
def shop(settings, kubectl, classes, tmp_path_factory):
    deployment = OtherDeployment(settings, kubectl, tmp_path_factory.mktemp("shop"), NAMESPACE, NAME)
    try:
        made = Shop(deployment)
        made.deploy(f"storage.class_name={OLD}")
        made.primary()
        made.start_writer()
        yield made
    finally:
        uninstall(kubectl, NAMESPACE, NAME)


class TestActiveInstallation:
    def test_refusals_change_nothing(self, shop):
        deployment = shop.deployment
        standby = next(name for name in VOTING if name != shop.primary()["name"])
        before = identities(deployment, "pvc", "statefulsets")

        assert "there is no StorageClass missing" in grow(deployment, "--class=missing", exits=1)
        assert "cannot shrink" in grow(deployment, "5Gi", f"--class={NEW}", exits=1)
        output = grow(deployment, f"--class={BROKEN}", exits=1, program=("-c", SHORT_TRIAL))
        assert "cannot be bound" in output
        assert "example.com/none" in output

        shop.run(standby, "mkdir", "/var/lib/postgresql/pgdata.before")
        assert f"{standby} has set aside pgdata.before" in grow(deployment, f"--class={NEW}", exits=1)
        shop.run(standby, "rmdir", "/var/lib/postgresql/pgdata.before")

        shop.sql(standby, "SELECT pg_wal_replay_pause()")
        assert "the cluster is not healthy" in grow(deployment, f"--class={NEW}", exits=1)
        shop.sql(standby, "SELECT pg_wal_replay_resume()")

        assert identities(deployment, "pvc", "statefulsets") == before

    def test_the_old_class_undoes_a_move_that_was_killed_early(self, shop):
        deployment = shop.deployment
        shop.primary()
        before, stateful_sets = identities(deployment, "pvc"), items(deployment, "statefulsets")
        with running(deployment, f"--class={NEW}") as command:
            read_until(command, "0 of 3 trial volumes")
        with running(deployment, f"--class={NEW}") as command:
            read_until(command, f"deleting the StatefulSet {NAME}-postgres briefly")
        deployment("delete", "statefulset", f"{NAME}-postgres", "--cascade=orphan", "--ignore-not-found")

        assert "no new volume is needed" in grow(deployment, f"--class={OLD}")
        assert identities(deployment, "pvc") == before
        assert {name: one["spec"] for name, one in items(deployment, "statefulsets").items()} == {
            name: one["spec"] for name, one in stateful_sets.items()
        }

    def test_an_interrupted_move_resumes_and_switches_over_once(self, shop, kubectl, measured):
        deployment, first, began = shop.deployment, shop.primary(), time.monotonic()
        standbys = [name for name in VOTING if name != first["name"]]
        grown = json.dumps({"spec": {"resources": {"requests": {"storage": "11Gi"}}}})
        deployment("patch", "pvc", f"data-{standbys[1]}", f"--patch={grown}")
        old, pods = items(deployment, "pvc"), identities(deployment, "pods")
        since = max(shop.acknowledged())

        # Kill the command between the deletions of a claim and its pod.
        claim, pod = f"pvc/data-{standbys[1]}", f"pods/{standbys[1]}"
        with running(deployment, f"--class={NEW}") as command:
            read_until(command, f"moving {standbys[1]}")
        deployment("delete", claim, "--wait=false")
        assert identities(deployment, "pods")[pod] == pods[pod]

        # While the other standby is not healthy, that pod keeps its volume.
        shop.sql(standbys[0], "SELECT pg_wal_replay_pause()")
        with running(deployment, f"--class={NEW}") as command:
            read_until(command, f"{standbys[0]} has paused WAL replay")
            time.sleep(15)
            assert identities(deployment, "pods")[pod] == pods[pod]
            shop.sql(standbys[0], "SELECT pg_wal_replay_resume()")
            read_until(command, "switching over")
            time.sleep(2)
            command.send_signal(signal.SIGINT)
            assert "run the same command again to resume" in read_until(command)
        output = grow(deployment, f"--class={NEW}")
        measured("duration_s", round(time.monotonic() - began))

        assert shop.primary()["timeline"] == first["timeline"] + 1
        writes = shop.assert_nothing_is_lost()
        times = [at for n, at in writes.items() if n >= since]
        measured("longest_gap_s", round(max(b - a for a, b in pairwise(times)), 1))
        measured("acknowledged", len(times))
        assert set(range(since, max(writes))) <= writes.keys(), "a write has failed"
        assert claims(deployment) == {
            **{f"data-{name}": (NEW, "11Gi") for name in INSTANCES},
            BACKUP_CLAIM: (OLD, old[BACKUP_CLAIM]["spec"]["resources"]["requests"]["storage"]),
        }
        assert (
            items(deployment, "pvc")[BACKUP_CLAIM]["metadata"]["uid"] == old[BACKUP_CLAIM]["metadata"]["uid"]
        )
        assert identities(deployment, "pods")[f"pods/{NAME}-backup-0"] == pods[f"pods/{NAME}-backup-0"]
        assert not [name for name in items(deployment, "configmaps") if name.endswith("-grow")]
        assert f"storage: {{class_name: {NEW}, size: 10Gi}}" in output
        assert all(old[f"data-{name}"]["spec"]["volumeName"] in output for name in INSTANCES)
        eventually(
            lambda: [one for one in kubectl.get("pv") if one["spec"].get("storageClassName") == NEW],
            lambda volumes: len(volumes) == len(INSTANCES),
            within=DEADLINES.healthy,
        )

        before = identities(deployment, "pvc", "statefulsets")
        refused = deployment.deploy(*SETS, f"storage.class_name={OLD}")
        assert refused.returncode == 1
        assert f"set storage.class_name back to {NEW}" in refused.stdout + refused.stderr
        deployment.apply(*SETS, f"storage.class_name={NEW}")
        shop.deploy(f"storage.class_name={NEW}")
        assert identities(deployment, "pvc", "statefulsets") == before

    def test_a_move_to_larger_volumes_survives_crashes_of_the_primary(self, shop):
        deployment, first = shop.deployment, shop.primary()["name"]
        crash = Site(deployment, "", "", "").crash
        other = OLD if claims(deployment)[f"data-{first}"][0] == NEW else NEW
        with running(deployment, "12Gi", f"--class={other}") as command:
            read_until(command, f"moving {INSTANCES[-1]}")
            read_until(command, f"the (pod|claim of) {INSTANCES[-1]} is")
            crash([first])
            [standby] = re.findall(r"moving (\S+):", read_until(command, r"moving \S+:"))
            others = (name for name in VOTING if name != standby)
            [second] = (
                name for name in others if shop.sql(name, "SELECT pg_is_in_recovery()").strip() == "f"
            )
            assert second != first
            # This crash hits while the standby has neither data nor a vote record.
            read_until(command, f"the (pod|claim of) {standby} is")
            crash([second])
            output = read_until(command)
            assert command.wait() == 0
        shop.assert_nothing_is_lost()
        assert {claims(deployment)[f"data-{name}"] for name in INSTANCES} == {(other, "12Gi")}
        assert f"storage: {{class_name: {other}, size: 12Gi}}" in output
        shop.deploy(f"storage.class_name={other}", "storage.size=12Gi")

    def test_wal_that_only_the_instances_have_stops_a_move(self, shop):
        deployment, primary = shop.deployment, shop.primary()["name"]
        other = OLD if claims(deployment)[f"data-{primary}"][0] == NEW else NEW
        deployment("scale", "statefulset", f"{NAME}-backup", "--replicas=0")
        deployment("wait", f"pod/{NAME}-backup-0", "--for=delete", "--timeout=50s")
        for _ in range(MAX_BACKLOG + 1):
            shop.sql(primary, "INSERT INTO orders VALUES (0); SELECT pg_switch_wal()")
        eventually(
            shop.primary, lambda status: status["backup"]["backlog"] >= MAX_BACKLOG, within=DEADLINES.served
        )
        assert "WAL is waiting to be archived" in grow(deployment, f"--class={other}", exits=1)


def test_a_single_instance_is_refused(settings, kubectl, classes, tmp_path):
    deployment = OtherDeployment(settings, kubectl, tmp_path, f"{NAMESPACE}-single")
    try:
        assert deployment.deploy("postgres.nodes=1").returncode == 0
        before = identities(deployment, "pvc", "statefulsets")
        [message] = grow(deployment, f"--class={NEW}", exits=1).splitlines()
        assert message.startswith("a single instance cannot be moved")
        assert identities(deployment, "pvc", "statefulsets") == before
    finally:
        uninstall(kubectl, deployment.namespace)
