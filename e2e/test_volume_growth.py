"""With `storage.max_size`, volumes grow by themselves while clients write, and only for data.

Each test has a deployment of its own, whose volumes, steps and waits are scaled down.
"""

from __future__ import annotations

import base64
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from e2e.conftest import LOGS, Measured
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl, Refused
from e2e.support.other_deployment import OtherDeployment, uninstall, wait_deleted
from e2e.support.prometheus import NEEDS_APT, prometheus_binary
from e2e.support.resizer import patch
from e2e.support.tmpfs_class import TmpfsClass, tmpfs_class
from e2e.support.waiting import eventually
from ha.backup.report import backup_status
from ha.postgres.growth.grower import POLL_S
from kube_flask.base.settings import Settings
from kube_flask.base.volumes import claim_of, number
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.synth.alerts import rules
from kube_flask.synth.settings.load import load

pytestmark = [pytest.mark.full, pytest.mark.storage, pytest.mark.only_on("kind"), NEEDS_APT]

NAMESPACE = "growing"
WAIT_S = 5
SCALED_DOWN = f"""
import runpy, synth.constructs.volume_growth as growth, synth.settings.postgres as postgres
postgres.MIN_STORAGE, growth.MIN_STEP_BYTES, growth.WAIT_S = "1Mi", 64 << 20, {WAIT_S}
runpy.run_module("synth", run_name="__main__")
"""
DECIDED_S = 2 * POLL_S + WAIT_S
"""An agent that is going to act has done so after this time."""
SIZES = ("1088Mi", "1664Mi", "2496Mi", "2560Mi")
"""The initial size, and the sizes after each step. The last is the ceiling.

The reserve file (48 MB) and the switchover threshold (128 MB) cannot be scaled down. They must fit into the last 30 %
of the first size, with the 110 MB that the load writes during two polls and a resize.
"""
RESTORE_SIZES = ("896Mi", "1344Mi", "2Gi")
"""The same for the test of restores, which has no standby to switch over to."""
SETS = (
    "databases.shop=",
    f"storage.class_name={NAMESPACE}",
    f"storage.size={SIZES[0]}",
    # The files of a tmpfs volume count as the container's memory.
    "postgres.resources.memory_limit=6Gi",
    "backup.kind=volume",
    "backup.size=32Mi",
    "backup.max_size=1Gi",
    "postgres.parameters.max_wal_size=64MB",
    "postgres.parameters.min_wal_size=32MB",
    "postgres.parameters.wal_keep_size=32MB",
    # On so small a volume, the agent would terminate a session before its temporary files reach the threshold.
    "postgres.parameters.temp_file_limit=-1",
)
TABLE = "CREATE TABLE pages (body text) WITH (fillfactor = 10)"
INSERT = (
    f"INSERT INTO pages SELECT concat({', '.join(['gen_random_uuid()'] * 14)}) FROM generate_series(1, {{}})"
)
ROWS_PER_MB = 128
"""Each row takes a page of its own, so the table grows much faster than the WAL, which costs little CPU."""
FIRST_MB, WRITES, WRITE_ROWS = 550, 480, 320
"""The data before the load, and the load: 2.5 MB twice a second, until the last size is over 70 % full."""
VOTERS = [f"data-postgres-{n}" for n in range(3)]
METRICS = """
from ha.base.settings import Settings
from ha.net.http import call
settings = Settings.load()
for one in settings.members:
    print(call("GET", settings, one.host, "metrics", 10).text)
"""


class Growing(OtherDeployment):
    """A deployment with scaled-down volumes."""

    def synth(self, *sets: str, options: Sequence[str] = ()) -> None:
        done = self._run(
            sys.executable, "-c", SCALED_DOWN, *self._options((*SETS, *sets)), cwd=self.settings.root
        )
        assert done.returncode == 0, done.stderr

    def inside(self, pod: str, *command: str) -> str:
        return self("exec", pod, "--container=postgres", "--", *command)

    def start(self, pod: str, *command: str) -> subprocess.Popen[str]:
        """Start a command in a pod, with pipes to its input and from its output."""
        words = [*self.kubectl.program, f"--namespace={NAMESPACE}", "exec", "-i", pod, "-c", "postgres", "--"]
        pipe = subprocess.PIPE
        return subprocess.Popen(
            [*words, *command], stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True
        )

    def items(self, *what: str) -> Any:
        return self.kubectl.get(*what, f"--namespace={NAMESPACE}")

    def sizes(self) -> dict[str, tuple[str, str]]:
        """Return the request and the capacity of each data volume."""
        claims = map(claim_of, self.items("pvc"))
        return {one.name: (one.asked, one.capacity) for one in claims if one.name.startswith("data-")}

    def steps(self, claim: str) -> list[str]:
        """Return the sizes that the claim's Events announce."""
        events = self.items("events", f"--field-selector=reason=VolumeGrowing,involvedObject.name={claim}")
        return sorted((re.findall(r" to (\w+),", one["message"])[0] for one in events), key=number)

    def instance_pods(self) -> set[tuple[str, int]]:
        pods = self.items("pods", "--selector=app.kubernetes.io/name=postgres")
        return {
            (one["metadata"]["uid"], one["status"]["containerStatuses"][0]["restartCount"]) for one in pods
        }

    def await_warning(self, text: str, times: int = 3) -> None:
        def count() -> int:
            return sum(text in warning for warning in self.report()["warnings"])

        eventually(count, lambda seen: seen == times, within=DEADLINES.healthy)

    def add_data(self, mb: int) -> None:
        for _ in range(mb // 50):
            self.as_client(INSERT.format(50 * ROWS_PER_MB))


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Override the health check: these tests do not touch the platform."""


@pytest.fixture
def driver(kubectl: Kubectl) -> Iterator[TmpfsClass]:
    with tmpfs_class(kubectl, NAMESPACE) as made:
        yield made


@pytest.fixture
def db(settings: Settings, kubectl: Kubectl, driver: TmpfsClass, tmp_path: Path) -> Iterator[Growing]:
    deployment = Growing(settings, kubectl, tmp_path, NAMESPACE)
    try:
        yield deployment
        LOGS.mkdir(parents=True, exist_ok=True)
        logs = deployment("logs", NOT_JOB_PODS, "--prefix", "--tail=2000", "--ignore-errors")
        (LOGS / f"{tmp_path.name}.log").write_text(logs)
    finally:
        uninstall(kubectl, NAMESPACE)
        wait_deleted(kubectl, NAMESPACE)


def assert_alert_fires_for(db: Growing, claims: Sequence[str]) -> None:
    """Evaluate the rules on the agents' present metrics."""
    samples = re.findall(
        r'^(kube_flask_volume_\w+)\{(claim=".+")\} (\S+)$',
        db.inside("postgres-0", "python3", "-c", METRICS),
        re.M,
    )
    assert samples
    given = [
        {"series": f'{name}{{namespace="{NAMESPACE}", {labels}}}', "values": f"{float(value):.0f}x10"}
        for name, labels, value in samples
    ]
    check = {
        "expr": 'group by (claim) (ALERTS{alertname="VolumeAtMaxSize", alertstate="firing"})',
        "eval_time": "5m",
        "exp_samples": [{"labels": f'{{claim="{one}"}}', "value": 1} for one in claims],
    }
    tests = [{"interval": "1m", "input_series": given, "promql_expr_test": [check]}]
    (db.folder / "rules.yml").write_text(
        json.dumps(rules(load(sets=[f"namespace={NAMESPACE}", "backup.kind=none"])))
    )
    (db.folder / "tests.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": tests}))
    command = [prometheus_binary().with_name("promtool"), "test", "rules", db.folder / "tests.yml"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def dry_run_as(account: str) -> tuple[str, ...]:
    return f"--namespace={NAMESPACE}", f"--as=system:serviceaccount:{NAMESPACE}:{account}", "--dry-run=server"


def why_denied(db: Growing, account: str, claim: str, change: dict[str, Any], size: str) -> str:
    """Return why an agent may not request a size together with another change, or ""."""
    spec = {**change.get("spec", {}), "resources": {"requests": {"storage": size}}}
    try:
        patch(db.kubectl, "pvc", claim, change | {"spec": spec}, *dry_run_as(account))
    except Refused as refused:
        return str(refused.stderr)
    return ""


def check_rights(db: Growing) -> None:
    data, store = VOTERS[0], "store-backup-0"
    assert why_denied(db, "postgres", data, {}, SIZES[-1]) == why_denied(db, "backup", store, {}, "1Gi") == ""
    for change, size in (
        ({}, "2561Mi"),
        ({}, SIZES[0]),
        ({"metadata": {"labels": {"a": "b"}}}, "2Gi"),
        ({"metadata": {"annotations": {"a": "b"}}}, "2Gi"),
        ({"metadata": {"finalizers": None}}, "2Gi"),
        (
            {"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "a", "uid": "b"}]}},
            "2Gi",
        ),
        ({"spec": {"volumeAttributesClassName": "fast"}}, "2Gi"),
    ):
        assert f"up to storage.max_size ({SIZES[-1]})" in why_denied(db, "postgres", data, change, size), (
            change
        )
    assert "up to backup.max_size (1Gi)" in why_denied(db, "backup", store, {}, "1025Mi")
    for account, claim in (("postgres", store), ("postgres", "uploads"), ("backup", data), ("pgpool", data)):
        assert 'resource "persistentvolumeclaims"' in why_denied(db, account, claim, {}, "1Gi")
    for verb, *rest in (("delete",), ("patch", "--subresource=status", "--type=merge", "--patch={}")):
        with pytest.raises(Refused) as refused:
            db(verb, "pvc", data, *rest, *dry_run_as("postgres"))
        assert 'resource "persistentvolumeclaims' in refused.value.stderr


@contextmanager
def filled_with_other_things(db: Growing, primary: str) -> Iterator[None]:
    """Fill one volume with a slot's WAL, one with set-aside data, and one with temporary files."""
    first, second = sorted({"postgres-0", "postgres-1", "postgres-2"} - {primary})
    db.inside(primary, "psql", "-c", "SELECT pg_create_physical_replication_slot('abandoned', true)")
    segment = "-c", "SELECT pg_logical_emit_message(true, '', '')", "-c", "SELECT pg_switch_wal()"
    for _ in range(4):
        db.inside(primary, "psql", *segment * 3, "-c", "CHECKPOINT")
        for standby in (first, second):
            db.inside(standby, "psql", "-c", "CHECKPOINT")
    aside = "/var/lib/postgresql/pgdata.before"
    db.inside(first, "sh", "-c", f"mkdir -p {aside}/base && fallocate --length 150M {aside}/base/1")
    with db.start(second, "psql") as session:
        assert session.stdout
        cursor = "DECLARE held CURSOR WITH HOLD FOR SELECT repeat(n::text, 200) FROM generate_series(100001, 225000) n;"
        print(cursor, file=session.stdin, flush=True)
        assert session.stdout.readline() == "DECLARE CURSOR\n"
        yield
    db.inside(first, "rm", "-r", aside)
    db.inside(primary, "psql", "-c", "SELECT pg_drop_replication_slot('abandoned')", "-c", "CHECKPOINT")


def check_only_data_counts(db: Growing, primary: str) -> None:
    with filled_with_other_things(db, primary):
        time.sleep(DECIDED_S)
        used = [1 - node["free_bytes"] / node["size_bytes"] for node in db.report()["nodes"]]
        assert min(used) > 0.7, used
    assert db.sizes() == dict.fromkeys(VOTERS, (SIZES[0], SIZES[0]))


def check_growth_under_load(db: Growing, measured: Measured) -> None:
    url = base64.b64decode(db.items("secret", "db-shop")["data"]["LIBPQ_URL"]).decode()
    with db.start("postgres-0", "psql", "--set=ON_ERROR_STOP=1", url) as writer:
        script = f"\\timing on\n{INSERT.format(WRITE_ROWS)} \\watch interval=0.5 count={WRITES}\n"
        output, _ = writer.communicate(script, timeout=WRITES)
    assert output.count(f"INSERT 0 {WRITE_ROWS}\n") == WRITES, output[-1000:]
    measured("slowest_write_ms", max(map(float, re.findall(r"Time: ([\d.]+) ms", output))))
    db.await_warning(f"cannot grow beyond {SIZES[-1]}")
    assert db.sizes() == dict.fromkeys(VOTERS, (SIZES[-1], SIZES[-1]))
    assert [db.steps(claim) for claim in VOTERS] == [list(SIZES[1:])] * 3
    assert db.steps("store-backup-0")[:1] == ["128Mi"]
    status = " ".join(db.inside("postgres-0", "sh", "-c", "ha status || true").split())
    assert f"volume growth: {SIZES[-1]} of at most {SIZES[-1]} (storage.max_size); " in status
    assert " of at most 1Gi (backup.max_size)" in status


def check_no_drift(db: Growing) -> None:
    command = [*db.kubectl.program, f"--namespace={NAMESPACE}", "diff", "--server-side", db.files]
    env = os.environ | {"KUBECTL_EXTERNAL_DIFF": str(db.settings.root / "e2e" / "diff_without_status.sh")}
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, ""), done.stderr


def check_stuck_resize(db: Growing, driver: TmpfsClass) -> str:
    """Raise the ceiling while the driver is stuck. Return the size after it has resumed."""
    driver.is_stuck, size = True, "3840Mi"
    db.apply("storage.max_size=8Gi")
    db.await_warning(f"still waits for its resize to {size}")
    assert db.sizes() == dict.fromkeys(VOTERS, (size, SIZES[-1]))
    assert [db.steps(claim) for claim in VOTERS] == [[*SIZES[1:], size]] * 3
    driver.is_stuck = False
    db.await_warning("the volume data-", times=0)
    return size


def check_new_volumes_match(db: Growing, standby: str, size: str) -> None:
    """Neither the replacement of a deleted claim nor a new read replica fits the data at first."""
    old = db.items("pvc", f"data-{standby}")["metadata"]["uid"]
    db("delete", f"pvc/data-{standby}", f"pod/{standby}", "--wait=false")
    db.apply("storage.max_size=8Gi", "postgres.readers=1")
    count = "SELECT count(*) FROM pages"
    rows = FIRST_MB * ROWS_PER_MB + WRITES * WRITE_ROWS
    eventually(
        lambda: db.items("pvc", f"data-{standby}")["metadata"]["uid"],
        lambda uid: uid != old,
        within=DEADLINES.healthy,
    )
    for pod in (standby, "postgres-reader-0"):
        ask = partial(db.inside, pod, "psql", "-At", "--dbname=shop", "-c", count)
        eventually(ask, lambda seen: seen == f"{rows}\n", within=DEADLINES.healthy)
    assert db.sizes() == dict.fromkeys([*VOTERS, "data-postgres-reader-0"], (size, size))


def test_volumes_grow_under_load_up_to_the_ceiling(
    db: Growing, driver: TmpfsClass, measured: Measured
) -> None:
    db.apply(f"storage.max_size={SIZES[-1]}")
    primary, pods = db.healthy_primary(), db.instance_pods()
    db.await_warning("cannot grow, although storage.max_size is set")
    patch(db.kubectl, "storageclass", NAMESPACE, {"allowVolumeExpansion": True})
    eventually(lambda: db.as_client(TABLE), lambda _: True, within=DEADLINES.healthy)
    db.add_data(FIRST_MB)
    check_rights(db)
    check_only_data_counts(db, primary)
    assert_alert_fires_for(db, [])

    check_growth_under_load(db, measured)
    assert_alert_fires_for(db, VOTERS)
    check_no_drift(db)
    size = check_stuck_resize(db, driver)
    assert (db.healthy_primary(), db.instance_pods()) == (primary, pods)
    check_new_volumes_match(db, "postgres-1" if primary == "postgres-2" else "postgres-2", size)


def test_restores_get_space_and_the_setting_can_be_lowered_and_removed(db: Growing) -> None:
    def await_rows() -> None:
        count = "SELECT count(*) FROM pages"
        eventually(
            lambda: db.as_client(count), lambda seen: seen == str(900 * ROWS_PER_MB), within=DEADLINES.healthy
        )

    single = "postgres.nodes=1", f"storage.size={RESTORE_SIZES[0]}", "backup.size=512Mi"
    patch(db.kubectl, "storageclass", NAMESPACE, {"allowVolumeExpansion": True})
    db.apply(*single, "storage.max_size=4Gi")
    db.healthy_primary()
    eventually(lambda: db.as_client(TABLE), lambda _: True, within=DEADLINES.healthy)
    for mb, size in ((600, RESTORE_SIZES[1]), (300, RESTORE_SIZES[2])):
        db.add_data(mb)
        eventually(
            db.sizes, lambda seen, size=size: seen[VOTERS[0]] == (size, size), within=DEADLINES.healthy
        )
    db.inside("postgres-0", "fallocate", "--length=300M", "/var/lib/postgresql/dump")
    with db.start("postgres-0", "ha", "backup", "--full", "--wait") as backup:
        assert backup.wait(DEADLINES.healthy) == 0, backup.communicate()

    # A restore in place keeps the old data, and both copies do not fit.
    with db.start("postgres-0", "ha", "restore", "--at", "latest", "--yes") as restore:
        output, _ = restore.communicate(timeout=DEADLINES.healthy)
    assert restore.returncode == 0, output
    assert re.search("The volumes first grow to 3Gi.*enlarging.*stopping", output, re.S), output
    await_rows()
    assert db.steps(VOTERS[0]) == [*RESTORE_SIZES[1:3], "3Gi"]

    # A new volume is smaller than the backup.
    status = eventually(
        lambda: backup_status(db.report()["nodes"]),
        lambda seen: bool(seen and seen["last"]),
        within=DEADLINES.healthy,
    )
    restored = *single, f"restore.lineage={status['lineage']}"
    db("delete", "statefulset/postgres", f"pvc/{VOTERS[0]}")
    db.apply(*restored, "storage.max_size=4Gi")
    await_rows()
    sizes, pods = db.sizes(), db.instance_pods()
    assert number(RESTORE_SIZES[1]) < number(sizes[VOTERS[0]][1]) < number(RESTORE_SIZES[2])

    db.apply(*restored, "storage.max_size=1Gi")
    db.await_warning("but a replacement would get at most 1Gi", times=1)
    db.apply(*restored)
    db.await_warning("storage.max_size", times=0)
    assert 'resource "persistentvolumeclaims"' in why_denied(db, "postgres", VOTERS[0], {}, "2Gi")
    assert (db.sizes(), db.instance_pods()) == (sizes, pods)
