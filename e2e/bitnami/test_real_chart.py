"""Both ways to leave the real chart, under an application that writes all the time."""

import time

import pytest

from e2e.bitnami.conftest import Prepare
from e2e.bitnami.migration import Migration
from e2e.bitnami.steps import add, assert_failover_is_on, delete, remove, switch
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.move, pytest.mark.only_on("kind")]

PROBES_FAIL_S = 100
"""Longer than the chart's probes need to find an instance unready, or to restart it."""
SLOW_SHUTDOWN = """
(
    psql -qAtc 'SELECT pg_backend_pid()' -o /tmp/backend -c '\\o' -c '\\! kill -STOP $(cat /tmp/backend); sleep 1'
    for _ in $(seq 6000); do grep -q stopping "$PGDATA/postmaster.pid" && break; sleep 0.1; done
    sleep "$1"; kill -CONT "$(cat /tmp/backend)" && touch /tmp/was-slow
) >/dev/null 2>&1 &
"""
"""Stops a backend, for which a fast shutdown waits, and lets it go on that many seconds after the shutdown began."""
NOT_FOR_REPLICATION = (
    "CREATE TABLE without_key AS SELECT n FROM generate_series(1, 1000) n",
    "SELECT lo_from_bytea(4711, 'a large object')",
)
NOT_REPLICATED = "SELECT sum(n), encode(lo_get(4711), 'escape') FROM without_key"
PICKY = (
    "CREATE TABLE picky (n int CHECK (n > 0 OR coalesce(current_setting('picky.accepts', true), '') = 'all'))"
)
UNCOPYABLE_ROW = "SET picky.accepts = 'all'", "INSERT INTO picky VALUES (0)"


def finish(migration: Migration) -> None:
    remove(migration)
    delete(migration)
    migration.assert_no_login_failed(*migration.steps)


@pytest.mark.parametrize("installed", ["alone", "dependency"])
@pytest.mark.parametrize("instances", [2, 3])
def test_online(prepare: Prepare, instances: int, installed: str) -> None:
    is_dependency = installed == "dependency"
    migration = prepare(
        instances, is_dependency=is_dependency, helm_major=3 if is_dependency == (instances == 2) else 4
    )
    migration.install("online")
    add(migration)
    switch(migration)
    finish(migration)


def test_the_old_instances_stay_ready_after_the_switch(prepare: Prepare) -> None:
    migration = prepare(2)
    migration.install("online")
    add(migration)
    switch(migration)
    switched = time.time()
    with migration.step("stay"):
        time.sleep(PROBES_FAIL_S)
    assert [pod for at, pod in migration.watcher.unready if at > switched] == []
    migration.assert_old_instances_undisturbed(migration.steps["add"][0])
    finish(migration)


def add_with_slow_shutdown(prepare: Prepare, seconds: int) -> tuple[Migration, str]:
    migration = prepare(3)
    migration.install("online")
    add(migration)
    old, primary = migration.old, migration.old.primary()
    old.kubectl(*old.in_instance(primary, SLOW_SHUTDOWN, str(seconds)))
    return migration, primary


def test_a_slow_restart_promotes_no_standby(prepare: Prepare) -> None:
    """repmgr would promote a standby after about 6 s."""
    migration, primary = add_with_slow_shutdown(prepare, 40)
    switch(migration)
    migration.old.kubectl(*migration.old.in_instance(primary, "test -e /tmp/was-slow"))


def test_a_restart_that_outlasts_the_liveness_probe_promotes_no_standby(prepare: Prepare) -> None:
    """The kubelet restarts the primary's container, which may fail the step. Repeating it must succeed."""
    migration, primary = add_with_slow_shutdown(prepare, 2 * PROBES_FAIL_S)
    [block] = migration.blocks("2")
    with migration.step("killed"):
        migration.run(f"{block.strip()} || true")
    with migration.step("switch"):
        migration.run(block)
    assert migration.status()["phase"] == "switched"
    assert migration.watcher.primaries() == [primary]
    assert [pod for pod, _ in migration.watcher.containers].count(primary) > 1
    migration.assert_nothing_lost("new")
    assert_failover_is_on(migration)


@pytest.mark.parametrize("instances", [2, 3])
def test_pause(prepare: Prepare, instances: int) -> None:
    migration = prepare(instances, user="postgres", helm_major=3 if instances == 2 else 4)
    migration.install("pause", *NOT_FOR_REPLICATION)
    started = migration.old.sql("SELECT pg_postmaster_start_time()")
    add(migration)
    switch(migration)
    assert migration.old.sql("SELECT pg_postmaster_start_time()") == started
    assert migration.new_sql(NOT_REPLICATED) == "500500|a large object"
    finish(migration)


def test_the_old_database_serves_again_after_a_failed_copy(prepare: Prepare) -> None:
    migration = prepare(2, user="postgres")
    migration.install("pause", PICKY)
    add(migration)
    migration.old.sql(*UNCOPYABLE_ROW)
    with migration.step("failed-switch"):
        assert "picky" in migration.follow("2", exits=1)
    migration.assert_nothing_lost("old")
    migration.assert_no_login_failed("failed-switch")

    migration.old.sql("DELETE FROM picky")
    with migration.step("switch"):
        migration.run(f"kubectl -n {migration.old.namespace} exec postgres-0 -- ha move switch")
    assert migration.status()["phase"] == "switched"
    migration.assert_nothing_lost("new")
    migration.assert_old_instances_undisturbed(migration.steps["add"][0])


def test_ha_move_names_two_primaries(prepare: Prepare) -> None:
    migration = prepare(2)
    migration.install("online")
    add(migration)
    old, (_, standby) = migration.old, migration.old.pods
    ha_move = f"kubectl -n {old.namespace} exec postgres-0 -c postgres -- ha move || true"
    with migration.step("two-primaries"):
        old.sql("SELECT pg_promote()", "INSERT INTO orders (item) VALUES ('only here')", pod=standby)
        named = *old.pods, "orders"
        eventually(
            lambda: migration.run(ha_move),
            lambda text: all(one in text for one in named),
            within=DEADLINES.served,
        )
        assert len(set(migration.watcher.primaries())) == 2
        old("delete", "pod", standby, "--wait=false")
        eventually(
            lambda: old.sql("SELECT pg_is_in_recovery()", pod=standby), "t".__eq__, within=DEADLINES.healthy
        )
        eventually(
            lambda: migration.run(ha_move), lambda text: "primaries" not in text, within=DEADLINES.healthy
        )
    migration.assert_nothing_lost("old")
