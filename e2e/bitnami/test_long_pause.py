"""A pause that outlasts the usual limits of a hold, and one in which kube-flask's primary is deleted."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from e2e.bitnami.conftest import Prepare
from e2e.bitnami.migration import Migration
from e2e.bitnami.steps import add
from e2e.support.other_deployment import OtherDeployment
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.move, pytest.mark.only_on("kind")]

COPY_S = 75
"""Longer than PgBouncer lets a query or a login wait, and than the chart's probes need to find an instance unready."""
SLOW = "CREATE TABLE slow (seconds int CHECK (session_user !~ 'loader' OR pg_sleep(seconds)::text = ''))"
POOLED_WRITE = """psql -h pgpool-rw -p 6432 -c "INSERT INTO writes (token) VALUES ('pooled')" """


def await_copy(migration: Migration) -> None:
    eventually(
        migration.status,
        lambda status: status["paused_s"] and "rows" in status["step"],
        within=DEADLINES.drained,
    )


def test_clients_outlast_a_long_pause_and_the_loss_of_the_primary_in_it(prepare: Prepare) -> None:
    migration = prepare(2)
    migration.install("pause", SLOW)
    add(migration)
    old = migration.old
    primary = OtherDeployment(
        migration.settings, old.kubectl, migration.work, old.namespace
    ).healthy_primary()
    ha_move = f"kubectl -n {old.namespace} exec postgres-0 -c postgres -- ha move"
    old.sql(f"INSERT INTO slow VALUES ({COPY_S})")
    with migration.step("lost-primary"):
        [commands] = migration.blocks("2")
        migration.run(commands.rpartition("&&")[0])
        await_copy(migration)
        old("delete", "pod", primary, "--grace-period=0", "--force")
    migration.assert_nothing_lost("old")
    migration.assert_no_login_failed("lost-primary")
    old.sql("UPDATE slow SET seconds = 0")
    old("rollout", "status", "statefulset/postgres", "--timeout=50s")
    assert "the primary has changed" in migration.run(f"{ha_move} --wait", exits=1)

    old.sql(f"UPDATE slow SET seconds = {COPY_S}")
    began = time.time()
    with migration.step("switch"), ThreadPoolExecutor() as threads:
        switching = threads.submit(migration.run, f"{ha_move} switch")
        await_copy(migration)
        migration.run(f"kubectl -n {old.namespace} exec {migration.application.pods[-1]} -- {POOLED_WRITE}")
        assert "were equal at the switch" in switching.result()
    assert migration.figures()["switch"]["downtime_s"] > COPY_S
    assert migration.new_sql("SELECT count(*) FROM writes WHERE token = 'pooled'") == "1"
    migration.assert_nothing_lost("new")
    migration.assert_no_login_failed("switch")
    assert [pod for at, pod in migration.watcher.unready if at > began] == []
    migration.assert_old_instances_undisturbed(migration.steps["add"][0])
