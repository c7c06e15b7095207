"""The three steps, each with the checks that must hold after it."""

import time

from chaos.deadlines import DEADLINES
from e2e.bitnami.migration import Migration
from e2e.bitnami.old_release import INSTANCES, SECRET, SERVICE
from e2e.support.waiting import eventually

__all__ = ["add", "remove", "switch"]

ENDING = "--output=jsonpath={.items[*].metadata.deletionTimestamp}"


def add(migration: Migration) -> None:
    """Add kube-flask, which must not restart PostgreSQL in the old database."""
    began, started = time.time(), migration.old.sql("SELECT pg_postmaster_start_time()")
    with migration.step("add"):
        migration.follow("1")
    migration.result["status_after_add"] = migration.status()
    assert migration.old.sql("SELECT pg_postmaster_start_time()") == started
    migration.assert_old_instances_undisturbed(began)
    migration.assert_nothing_lost("old")


def switch(migration: Migration) -> None:
    """Switch, after which the old database must get no more rows."""
    with migration.step("switch"):
        migration.follow("2")
    status = migration.result["status_after_switch"] = migration.status()
    assert status["phase"] == "switched"
    rows = migration.old.sql("SELECT count(*) FROM writes")
    migration.application.wait_steady()
    assert migration.old.sql("SELECT count(*) FROM writes") == rows
    migration.assert_old_instances_undisturbed(migration.steps["add"][0])
    migration.assert_nothing_lost("new")


def remove(migration: Migration) -> None:
    """Remove the old chart. The application's Service and password must remain."""
    old = migration.old

    def names() -> tuple[str, str]:
        address = old("get", "service", SERVICE, "--output=jsonpath={.spec.clusterIP}")
        return address, old("get", "secret", SECRET, "--output=jsonpath={.data.password}")

    before = names()
    with migration.step("remove"):
        migration.follow("3")
        eventually(lambda: old("get", "pods", ENDING).strip(), "".__eq__, within=DEADLINES.drained)
    assert INSTANCES not in old("get", "pods", "--output=name")
    eventually(names, before.__eq__, within=DEADLINES.served)
    migration.assert_nothing_lost("new")
