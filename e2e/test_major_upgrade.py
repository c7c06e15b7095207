"""`ha upgrade` under writers: checks, downtime, kills and power cuts, a failover, and restores of both versions.

The tests share one deployment beside the test platform. After an upgrade they restore the old version's backups.
"""

import statistics
import subprocess
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial

import pytest

from e2e.support.other_deployment import OtherDeployment
from e2e.support.upgraded_deployment import NEW, OLD, PooledWriters, UpgradedDeployment, expected_wait_s
from e2e.support.version_images import load_version_images
from e2e.support.waiting import eventually
from kube_flask.base.shell import Shell
from kube_flask.chaos.clients.scheduling import at_once
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.faults import disks
from kube_flask.chaos.targets.kind import controlled
from kube_flask.installation.containers import LOCAL_LOGIN

pytestmark = [pytest.mark.full, pytest.mark.major_upgrade, pytest.mark.only_on("kind")]

NAMESPACE = "kube-flask-major"
DATA = (
    "CREATE EXTENSION vector",
    "ALTER SYSTEM SET work_mem = '9MB'",
    "SELECT pg_reload_conf()",
    "SET ROLE shop",
    "CREATE TABLE still (id serial PRIMARY KEY, note text, place vector(2))",
    "INSERT INTO still (note, place) SELECT repeat(md5(i::text), i % 200), ARRAY[i, 1] FROM generate_series(1, 2000) i",
    "CREATE INDEX ON still USING hnsw (place vector_l2_ops)",
    'CREATE INDEX sorted_by_icu ON still (left(note, 9) COLLATE "en-x-icu")',
    "CREATE TABLE words AS SELECT U&'\\0264a' COLLATE pg_c_utf8 AS word",
    "CREATE INDEX in_new_unicode ON words (upper(word))",
    "CREATE UNLOGGED TABLE cache (id serial PRIMARY KEY)",
    "SELECT lo_from_bytea(4242, 'a large object')",
)
REBUILT = "SET enable_seqscan = off; SELECT count(*) FROM words WHERE upper(word) = U&'\\A7CBA'"
"""The indexed letter has an upper case only in the Unicode version of PostgreSQL 18."""
CHANGE = "UPDATE still SET note = clock_timestamp() WHERE id % 7 = 0"
"""No later write touches this table, so a standby that was linked too early would differ for good."""
CONTENT = "SELECT md5(string_agg(still::text, '' ORDER BY id)), lo_get(4242), current_setting('work_mem') FROM still"
NEAREST = "SET enable_seqscan = off; SELECT id FROM still ORDER BY place <-> '[7, 1]' LIMIT 1"
TABLES = """
SELECT format('CREATE TABLE IF NOT EXISTS t%s (id serial PRIMARY KEY, note text)', i) FROM generate_series(1, {}) i
\\gexec
"""
AWAIT_RESTORE = 'until found=$(grep -lsx pg_restore /proc/*/comm); test -n "$found"; do sleep 0.02; done'
KILL_PG_UPGRADE = f"{AWAIT_RESTORE}; kill -9 $(grep -lsx pg_upgrade /proc/*/comm | cut -d/ -f3)"
WIDE_STEPS = "failpoints.hold_in_upgrade=3"


@pytest.fixture(scope="module")
def deployed(settings, kubectl, target, tmp_path_factory):
    folder = tmp_path_factory.mktemp("major")
    tags = load_version_images(settings, Shell(folder / "log"))
    deployment = OtherDeployment(settings, kubectl, folder, NAMESPACE, out="manifests")
    platform = UpgradedDeployment(deployment, target.access.entry.host, *tags)
    try:
        platform.install()
        platform.wait_for_backup()
        platform.sql(platform.wait_healthy()[0]["name"], *DATA, TABLES.format(100))
        yield platform
    finally:
        platform.remove()


@pytest.fixture
def platform(deployed):
    """The deployment with data of the old version."""
    deployed.return_to_old_version()
    return deployed


def table_files(platform):
    """Return the inode of a table's file on each instance. A clone would change it."""
    names = [node["name"] for node in platform.wait_healthy()]
    [path] = platform.sql(names[0], "SELECT pg_relation_filepath('still')")
    return {name: platform.run(name, "stat", "--format=%i", f"pgdata/{path}").stdout for name in names}


def assert_same_everywhere(platform, content):
    for node in platform.wait_healthy():
        assert platform.sql(node["name"], CONTENT) == content, node["name"]
        assert platform.sql(node["name"], NEAREST) == ["7"]


def upgrade_under_writers(platform):
    """Upgrade, assert that clients only waited and nothing was cloned, and return the output and the writers."""
    with PooledWriters(platform) as writers:
        primary, files = platform.make_upgradable(), table_files(platform)
        content = platform.sql(primary, CHANGE, CONTENT)
        writers.keep_sessions(4, 0.2)
        writers.log_in_for_each_row(1, 1.0)
        done = platform.ha("upgrade", typed=f"{platform.deployment.namespace}\n")
        assert done.returncode == 0, done.stdout + done.stderr
        writers.wait_for_each()
    assert platform.wait_healthy()[0]["major"] == NEW
    assert (writers.failed(), writers.lost()) == ([], set())
    assert table_files(platform) == files
    assert_same_everywhere(platform, content)
    return done.stdout, writers


def interrupt_upgrade(platform, step, victims, fault):
    """Apply the fault to the victims' containers at this step. Assert that nothing is lost, and return the version."""
    platform.roll_out(WIDE_STEPS)
    with PooledWriters(platform) as writers:
        primary = platform.make_upgradable()
        names = [primary] if victims == "primary" else [node["name"] for node in platform.wait_healthy()]
        content, containers = platform.sql(primary, CHANGE, CONTENT), platform.containers(names)
        writers.log_in_for_each_row(2, 0.5)
        command = platform.command("exec", primary, "--container=postgres", "--", "ha", "upgrade", "--yes")
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as upgrade:
            assert any(step in line for line in upgrade.stdout), "the upgrade did not reach this step"
            if "pg_upgrade" in step:
                # The failpoint's delay comes first. Kill pg_upgrade while it restores the schema.
                assert platform.run(primary, "timeout", "60", "sh", "-c", AWAIT_RESTORE).returncode == 0
            fault(containers)
        ended_on = platform.wait_healthy()[0]["major"]
        acknowledged = len(writers.stored())
        eventually(writers.stored, lambda rows: len(rows) > acknowledged, within=DEADLINES.healthy)
    assert writers.lost() == set()
    assert_same_everywhere(platform, content)
    assert platform.sql(platform.wait_healthy()[0]["name"], REBUILT) == [str(int(ended_on == NEW))]
    return ended_on


def test_the_new_image_runs_the_old_data_until_the_upgrade(platform):
    assert "raise postgres.version" in platform.ha("upgrade", "--check").stderr
    platform.roll_out()
    assert platform.wait_healthy()[0]["major"] == OLD
    assert "run `kube-flask upgrade" in platform.ha("status").stdout


@pytest.mark.parametrize(
    ("create", "drop", "message"),
    [
        ("CREATE TABLE odd (p regproc)", "DROP TABLE odd", "public.odd.p"),
        # pg_upgrade --check passes with this view, although PostgreSQL 18 has removed the column.
        ("CREATE VIEW odd AS SELECT wal_write FROM pg_stat_wal", "DROP VIEW odd", "does not load into"),
        (
            "SET ROLE shop; CREATE FUNCTION odd() RETURNS int IMMUTABLE RETURN 1;"
            "CREATE TABLE odd (a int GENERATED ALWAYS AS (odd()) STORED)",
            "DROP TABLE odd; DROP FUNCTION odd",
            "--trust-functions",
        ),
        (
            "CREATE SUBSCRIPTION odd CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE)",
            "DROP SUBSCRIPTION odd",
            "subscriptions are not carried over (odd)",
        ),
    ],
    ids=["regproc", "removed column", "generated column", "subscription"],
)
def test_a_refused_upgrade_stops_nothing(platform, create, drop, message):
    platform.roll_out()
    before = platform.wait_healthy()[0]
    platform.sql(before["name"], create)
    try:
        platform.make_upgradable()
        done = platform.ha("upgrade", "--yes")
    finally:
        platform.sql(before["name"], drop)
    assert (done.returncode, message in done.stderr) == (1, True), done.stderr
    assert platform.wait_healthy()[0]["leads"] == before["leads"]


def test_an_upgrade_then_a_failover_and_restores_of_both_versions(platform, measured):
    platform.roll_out()
    output, writers = upgrade_under_writers(platform)
    measured("longest_wait_s", writers.longest_wait_s())
    assert f"--lineage {platform.old_lineage}" in output
    new_lineage, primary = platform.wait_for_backup(), platform.wait_healthy()[0]["name"]
    assert "pg_upgrade warns: " in output
    assert "in the database shop: public.in_new_unicode" in output
    assert platform.sql(primary, "SELECT count(*) FROM pg_index WHERE NOT indisvalid") == ["0"]
    assert platform.sql(primary, REBUILT) == ["1"]
    assert new_lineage != platform.old_lineage

    platform.kill(platform.containers([primary]))
    successor = platform.wait_healthy()[0]["name"]
    assert successor != primary
    check = (
        "pg_amcheck",
        *LOCAL_LOGIN,
        "--maintenance-db=postgres",
        "--all",
        "--install-missing",
        "--heapallindexed",
    )
    assert platform.run(successor, *check).returncode == 0
    assert platform.sql(successor, "INSERT INTO cache DEFAULT VALUES RETURNING 1") == ["1"]
    content = platform.sql(successor, CONTENT)

    assert f"continues {platform.old_lineage}" in platform.ha("backups").stdout
    declined = platform.ha("restore", "--at=latest", f"--lineage={platform.old_lineage}", typed="no\n")
    assert (declined.returncode, "is SUPERSEDED" in declined.stdout) == (1, True), declined.stdout
    assert platform.restore(new_lineage)[0]["major"] == NEW
    assert writers.lost() == set()
    assert platform.restore(platform.old_lineage)[0]["major"] == OLD
    assert_same_everywhere(platform, content)
    paused = max(writers.attempts(), key=lambda one: one.waited).began
    assert {one.row for one in writers.attempts() if one.ended < paused} <= writers.stored()


def test_clients_only_wait_if_pg_upgrade_fails(platform):
    platform.roll_out()
    with PooledWriters(platform) as writers, ThreadPoolExecutor() as threads:
        primary = platform.make_upgradable()
        content = platform.sql(primary, CHANGE, CONTENT)
        writers.keep_sessions(4, 0.2)
        threads.submit(platform.run, primary, "timeout", "300", "sh", "-c", KILL_PG_UPGRADE)
        done = platform.ha("upgrade", "--yes")
        writers.wait_for_each()
    assert (done.returncode, "pg_upgrade: killed by signal 9" in done.stderr) == (1, True), done.stderr
    assert platform.wait_healthy()[0]["major"] == OLD
    assert (writers.failed(), writers.lost()) == ([], set())
    assert_same_everywhere(platform, content)


@pytest.mark.parametrize(
    ("step", "victims", "major"),
    [
        ("waiting for the standbys to replay", "all", OLD),
        ("running pg_upgrade --link", "primary", OLD),
        ("archiving the new catalogs", "all", OLD),
        ("starting PostgreSQL", "primary", OLD),
        # From here on, the order in which the instances return decides.
        ("waiting for a standby to link", "primary", None),
    ],
)
def test_a_kill_leaves_one_version_and_every_acknowledged_write(platform, measured, step, victims, major):
    """The power cuts below kill all instances at the other steps."""
    measured("version", ended_on := interrupt_upgrade(platform, step, victims, platform.kill))
    assert major in (None, ended_on)


def test_clients_wait_for_longer_than_in_a_failover(platform):
    platform.roll_out("failpoints.hold_in_upgrade=7")
    _, writers = upgrade_under_writers(platform)
    assert writers.longest_wait_s() > 35


@pytest.mark.parametrize("tables", [100, 1000])
def test_the_downtime_of_ten_upgrades(platform, measured, tables):
    platform.roll_out()
    platform.sql(platform.wait_healthy()[0]["name"], TABLES.format(tables))
    waits, estimates = [], []
    for _ in range(10):
        platform.return_to_old_version()
        output, writers = upgrade_under_writers(platform)
        waits.append(round(writers.longest_wait_s(), 1))
        estimates.append(expected_wait_s(output))
        print(output, waits)
    measured("waits_s", waits)
    measured("median_s", statistics.median(waits))
    measured("estimates_s", estimates)


@pytest.fixture(scope="module")
def power_cut(deployed, settings):
    """A function that kills the given containers, and discards what their volumes have not flushed."""
    deployed.roll_out(WIDE_STEPS)
    with controlled(replace(settings, namespace=NAMESPACE)) as control:
        volumes = disks.attach(control, [node["name"] for node in deployed.wait_healthy()])

        def cut(containers):
            at_once([partial(volume.do, control, "shut_down") for volume in volumes])
            deployed.kill(containers)
            disks.heal_disks(control)

        yield cut
        disks.detach(control)


@pytest.mark.parametrize(
    ("step", "major"),
    [
        ("running pg_upgrade --link", OLD),
        ("replacing the data directory", OLD),
        ("starting PostgreSQL", None),
        ("waiting for a standby to link", None),
        ("archiving the last WAL", NEW),
    ],
)
def test_a_power_cut_leaves_one_version_and_every_acknowledged_write(
    platform, power_cut, measured, step, major
):
    measured("version", ended_on := interrupt_upgrade(platform, step, "all", power_cut))
    assert major in (None, ended_on)


def test_five_instances_and_a_read_replica_are_linked(platform):
    platform.roll_out("postgres.nodes=5", "postgres.readers=1")
    assert len(platform.wait_healthy()) == 6
    upgrade_under_writers(platform)
    files = table_files(platform)
    platform.wait_for_backup()
    assert table_files(platform) == files, "the new lineage made the read replica clone itself"
    assert platform.ha("switchover").returncode == 0
    assert table_files(platform) == files, "the next primary made the read replica clone itself"
