"""Each way back in migration/steps.md, under an application that writes all the time."""

import re

import pytest

from e2e.bitnami.conftest import Prepare
from e2e.bitnami.migration import Migration
from e2e.bitnami.old_release import SECRET, SERVICE
from e2e.bitnami.steps import add, remove, switch
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.move, pytest.mark.only_on("kind")]

ENDING = "--output=jsonpath={.items[*].metadata.deletionTimestamp}"
LEFTOVERS = (
    "SELECT rolname FROM pg_roles WHERE rolname ~ '^kube_flask' UNION SELECT pubname FROM pg_publication"
)


def go_back(migration: Migration, step: int) -> None:
    """Follow a way back, which must keep the Secrets and every row, fail no login, and restart no old instance."""
    old, name = migration.old, f"back-from-{step}"
    passwords = "get", "secret", SECRET, SERVICE, "--output=jsonpath={.items[*].data}"
    before = old(*passwords)
    with migration.step(name):
        *first, last = migration.blocks(f"Way back from step {step}")
        for block in first:
            migration.run(block)
            migration.application.start(old.user, old.user)
        migration.run(last)
        eventually(lambda: old("get", "pods", ENDING).strip(), "".__eq__, within=DEADLINES.drained)
    assert old(*passwords) == before
    migration.assert_nothing_lost("new" if step == 3 else "old")
    migration.assert_old_instances_undisturbed(migration.steps["add"][0])
    migration.assert_no_login_failed(name)


def assert_as_installed(migration: Migration) -> None:
    assert "postgres-0" not in migration.old("get", "pods", "--output=name")
    assert migration.old.sql(LEFTOVERS) == ""
    assert migration.old.sql("SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'") == ""


def test_back_from_step_1(prepare: Prepare) -> None:
    migration = prepare(2, helm_major=3)
    migration.install("pause")
    add(migration)
    go_back(migration, 1)
    assert_as_installed(migration)


def test_back_before_the_switch(prepare: Prepare) -> None:
    migration = prepare(2)
    migration.install("online")
    add(migration)
    [block] = migration.blocks("2")
    with migration.step("stop-pgpool"):
        # The move cannot switch without the restart.
        migration.run(re.sub(r"kube-flask move restart(.*)(?s:.*)", r"kube-flask move\1", block))
    go_back(migration, 2)
    assert migration.status()["phase"] == "stopped"
    go_back(migration, 1)
    assert_as_installed(migration)


@pytest.mark.parametrize(("way", "user"), [("online", "shop"), ("pause", "postgres")])
def test_back_from_step_3(prepare: Prepare, way: str, user: str) -> None:
    is_online = way == "online"
    migration = prepare(2, user=user, is_dependency=is_online, helm_major=4 if is_online else 3)
    migration.install(way, fails_over=is_online)
    add(migration)
    switch(migration)
    remove(migration)
    migration.assert_no_login_failed("switch", "remove")
    go_back(migration, 3)
    go_back(migration, 2)
    go_back(migration, 1)
    assert_as_installed(migration)
