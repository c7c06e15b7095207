"""The steps, each with the checks that must hold after it."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from e2e.bitnami.migration import Migration
from e2e.bitnami.old_release import INSTANCES, SECRET, SERVICE
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["add", "assert_failover_is_on", "delete", "remove", "switch"]

FAILOVER_IS_ON = """
psql -qAtc 'SELECT repmgr.repmgrd_is_paused()'
grep -c kube-flask /opt/bitnami/repmgr/conf/repmgr.conf || true
"""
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
    assert_failover_is_on(migration)


def assert_failover_is_on(migration: Migration) -> None:
    """Assert that no old instance has a paused repmgrd, or kube-flask's lines in its configuration."""
    for pod in migration.old.pods:
        assert migration.old.kubectl(*migration.old.in_instance(pod, FAILOVER_IS_ON)).split() == ["f", "0"]


def remove(migration: Migration) -> None:
    """Remove the old chart. The old instances keep running for the way back."""
    with _keeping_the_applications_names(migration, "remove"):
        migration.follow("3")
    migration.assert_old_instances_undisturbed(migration.steps["add"][0])


def delete(migration: Migration) -> None:
    """Delete the old instances and their volumes."""
    with _keeping_the_applications_names(migration, "delete"):
        migration.follow("4")
    assert INSTANCES not in migration.old("get", "pods,persistentvolumeclaims", "--output=name")


@contextmanager
def _keeping_the_applications_names(migration: Migration, step: str) -> Iterator[None]:
    """Run a step until its pods are gone. The Service's address, the password and all rows must remain."""
    old = migration.old

    def names() -> tuple[str, str]:
        address = old("get", "service", SERVICE, "--output=jsonpath={.spec.clusterIP}")
        return address, old("get", "secret", SECRET, "--output=jsonpath={.data.password}")

    before = names()
    with migration.step(step):
        yield
        eventually(lambda: old("get", "pods", ENDING).strip(), "".__eq__, within=DEADLINES.drained)
    assert names() == before
    migration.assert_nothing_lost("new")
