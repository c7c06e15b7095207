"""Moves an application from PostgreSQL 15 under writers, with the commands of docs/how-to/move.md.

The tests share one source and one small deployment, and each begins a new move between them.
"""

import re
import statistics
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import yaml

from e2e.clients.declared import namespace
from e2e.conftest import Measured
from e2e.support.kubectl import Kubectl
from e2e.support.move import NAMESPACE, PAGE, WEB, Migration
from e2e.support.other_deployment import OtherDeployment
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.move, pytest.mark.only_on("kind")]

_, DECLARE, PASSWORDS, WAIT, POINT, SWITCH, CLEAN_UP = (one for one in PAGE if one[0].isdigit())
SOURCE_PASSWORD = "of: the superuser"
COPY_STEPS = ("published", "slot created", "subscribed", "compared")
UNCOMMITTED_STEP, COMMITTED_STEP = "source closed", "target opened"
"""A step on each side of the switch's commit point. ha/move/tests/test_move_with_servers.py kills after every one."""
MIN_SWITCHES = 20
"""The bound on the clients' wait is on a median, which a single switch cannot show."""
CAN_LOG_IN = "SELECT rolcanlogin FROM pg_roles WHERE rolname = 'shop'"
IS_READY = "{.items[0].status.containerStatuses[0].ready}"
LEFTOVERS = """
SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' UNION ALL SELECT pubname FROM pg_publication
UNION ALL SELECT subname FROM pg_subscription UNION ALL SELECT rolname FROM pg_roles WHERE rolname ~ '^kube_flask.*move'
"""
BULK_TABLES, BULK_ROWS = 4, 1_750_000
BULK = """
CREATE TABLE bulk_{0} AS SELECT n::bigint AS id, n % 1000 AS customer, now() - n * interval '1 s' AS at,
    n / 100.0 AS price, repeat(md5(n::text), 6) AS note FROM generate_series(1, {1}) n;
ALTER TABLE bulk_{0} ADD PRIMARY KEY (id), OWNER TO shop; CREATE INDEX ON bulk_{0} (customer, at)
"""


@pytest.fixture(scope="module")
def migration(
    settings: Settings, kubectl: Kubectl, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Migration]:
    """Follow the manual up to the switch."""
    made = Migration(settings, kubectl, tmp_path_factory.mktemp("move"))
    with namespace(kubectl, WEB), namespace(kubectl, NAMESPACE):
        made.deploy_source()
        assert made.source_sql("SHOW server_version").startswith("15.")
        for heading in (DECLARE, PASSWORDS):
            made.follow(heading)
        assert re.search(r"next +kube-flask move .*switch", made.follow(WAIT))
        made.follow(POINT)
        yield made


def ready(migration: Migration) -> None:
    """Wait until the application writes to the source through PgBouncer, and a switch is possible."""
    if migration.status()["phase"] == "switched":
        migration.there("scale", "deployment/shop", "--replicas=0")
        migration.there("wait", "--for=delete", "pod", "--selector=app=shop")
        migration.ha("move", "reopen")
        migration.target_sql("SET default_transaction_read_only = off", "DROP TABLE lines, orders, customers")
        migration.ha("move", "start", "--wait")
        migration.there("scale", "deployment/shop", "--replicas=1")
    migration.wait_for(lambda status: status["ready"] and not status["direct_clients"])
    await_orders(migration)


def await_orders(migration: Migration) -> list[dict[str, Any]]:
    """Wait until the application has placed more orders, and return all its attempts."""
    known = len(migration.orders())
    return eventually(
        migration.orders, lambda now: len(now) > known + 8 and not now[-1]["error"], within=DEADLINES.healthy
    )


def assert_served_by(
    migration: Migration, serving: Callable[..., str], other: Callable[..., str]
) -> list[Any]:
    """Assert that only one side is open, and has each acknowledged order once. Return the application's attempts."""
    orders = await_orders(migration)
    assert (serving(CAN_LOG_IN), other(CAN_LOG_IN, database="postgres")) == ("t", "f")
    stored = Counter(serving("SELECT token FROM orders").split())
    assert [one for one in orders if not one["error"] and stored[one["token"]] != 1] == []
    assert serving("SELECT sum(orders) = (SELECT count(*) FROM orders) FROM customers") == "t"
    return orders


def switch(migration: Migration) -> float:
    """Switch without any error for the application, and return its longest wait."""
    ready(migration)
    known = len(migration.orders())
    assert "were equal at the switch" in migration.follow(SWITCH)
    orders = assert_served_by(migration, migration.target_sql, migration.source_sql)[known:]
    assert [one for one in orders if one["error"]] == []
    return max(one["took_s"] for one in orders)


def test_an_application_moves_without_an_error(migration: Migration, measured: Measured) -> None:
    measured("longest_wait_s", round(switch(migration), 2))
    assert migration.source_sql(LEFTOVERS) == migration.target_sql(LEFTOVERS) == ""
    assert migration.target_sql("SELECT has_table_privilege('report', 'orders', 'SELECT')") == "t"
    assert "true" in migration.there("get", "pods", "--selector=role=data", f"--output=jsonpath={IS_READY}")
    pods = "--selector=app.kubernetes.io/name in (postgres, pgpool)"
    logs = migration.here("logs", pods, "--all-containers", "--tail=-1")
    assert "move step" in logs
    assert SOURCE_PASSWORD not in logs + migration.ha("move", "--json") + migration.ha("status", "--json")
    files = "sh", "-c", 'grep -rlaF "$0" /var/lib/postgresql /run/postgresql; true', SOURCE_PASSWORD[4:]
    assert migration.inside(NAMESPACE, migration.primary(), *files) == ""
    migration.ha("backup", "--wait")


def test_a_password_rotation_is_refused(migration: Migration, settings: Settings) -> None:
    deployment = OtherDeployment(settings, migration.kubectl, migration.folder, NAMESPACE)
    for done in (deployment.rotate(), deployment.rotate("--role=shop")):
        assert (done.returncode, "remove `move`" in done.stdout + done.stderr) == (1, True), done


def test_stop_leaves_the_application_on_the_source(migration: Migration) -> None:
    ready(migration)
    known = len(migration.orders())
    migration.ha("move", "stop", "--yes")
    assert migration.source_sql(LEFTOVERS) == migration.target_sql(LEFTOVERS, database="postgres") == ""
    is_empty = "SELECT to_regclass('orders') IS NULL"
    eventually(lambda: migration.target_sql(is_empty), "t".__eq__, within=DEADLINES.healthy)
    migration.ha("move", "start", "--wait")
    orders = assert_served_by(migration, migration.source_sql, migration.target_sql)
    assert [one for one in orders[known:] if one["error"]] == []


def test_the_move_follows_a_failover_of_the_source(migration: Migration) -> None:
    ready(migration)
    before = migration.status()["source"]
    migration.fail_over_source()
    migration.wait_for(lambda status: status["ready"] and status["source"] != before)
    assert_served_by(migration, migration.source_sql, migration.target_sql)
    switch(migration)


def test_clients_wait_under_a_second(
    migration: Migration, measured: Measured, pytestconfig: pytest.Config
) -> None:
    switches = max(MIN_SWITCHES, pytestconfig.getoption("runs"))
    waits = sorted(round(switch(migration), 2) for _ in range(switches))
    measured("longest_waits_s", waits)
    assert statistics.median(waits) < 1


@pytest.fixture(scope="module")
def slow_steps(migration: Migration) -> None:
    """Make the primary wait after each step, so that a kill hits the gap before the next one."""
    migration.follow(DECLARE, failpoints={"move_slow_steps": 2})


@pytest.mark.usefixtures("slow_steps")
@pytest.mark.parametrize("step", [*COPY_STEPS, UNCOMMITTED_STEP, COMMITTED_STEP])
def test_no_write_is_lost_when_the_primary_is_killed(
    migration: Migration, step: str, measured: Measured
) -> None:
    ready(migration)
    known = len(migration.orders())
    with migration.killed_after(step) as other:
        exec_ha = *migration.kubectl.program, f"--namespace={NAMESPACE}", "exec", other, "--", "ha", "move"
        command = subprocess.Popen([*exec_ha, "start" if step in COPY_STEPS else "switch"])
    command.wait(DEADLINES.healthy)
    if step == COMMITTED_STEP:
        migration.wait_for(lambda status: status["finished"])
        orders = assert_served_by(migration, migration.target_sql, migration.source_sql)
        assert migration.source_sql(LEFTOVERS) == ""
    else:
        migration.wait_for(lambda status: status["ready"])
        orders = assert_served_by(migration, migration.source_sql, migration.target_sql)
    measured("errors", sum(bool(one["error"]) for one in orders[known:]))


def test_the_copy_is_no_slower_than_a_dump(migration: Migration, measured: Measured) -> None:
    ready(migration)
    migration.ha("move", "stop", "--yes")
    tables = [BULK.format(number, BULK_ROWS) for number in range(BULK_TABLES)]
    migration.source_sql(*tables, "VACUUM (ANALYZE, PARALLEL 0)", "CHECKPOINT")
    measured("size_mb", int(migration.source_sql("SELECT pg_database_size('shop') >> 20")))
    migration.target_sql("CREATE DATABASE dumped", database="postgres")
    source = f"host=old-postgresql-ha-postgresql-headless.{WEB} user=postgres dbname=shop"
    dump = (
        'set -o pipefail; PGPASSWORD=$1 pg_dump "$0" -Fc --compress=0 | pg_restore --no-owner --dbname=dumped'
    )
    primary, began = migration.primary(), time.monotonic()
    migration.inside(NAMESPACE, primary, "bash", "-c", dump, source, SOURCE_PASSWORD)
    measured("dump_s", dump_s := round(time.monotonic() - began, 1))
    migration.target_sql("DROP DATABASE dumped", "CHECKPOINT", database="postgres")
    began = time.monotonic()
    migration.ha("move", "start", "--wait")
    measured("ready_s", round(time.monotonic() - began, 1))
    measured("copy_s", copy_s := round(migration.status()["copy_s"], 1))
    assert copy_s <= dump_s


def test_the_application_keeps_working_when_the_setting_is_removed(migration: Migration) -> None:
    if migration.status()["phase"] != "switched":
        switch(migration)
    wanted = yaml.safe_load((migration.folder / "my.yaml").read_text())
    migration.write_settings({key: value for key, value in wanted.items() if key != "move"})
    migration.follow(CLEAN_UP)
    for one in ("statefulset/postgres", "deployment/pgpool"):
        eventually(lambda one=one: migration.here("rollout", "status", one), bool, within=600)
    assert_served_by(migration, migration.target_sql, migration.source_sql)
