"""Corrupt pages are repaired without an operator if an intact copy exists. Otherwise nothing is changed."""

import json
from collections.abc import Iterator
from functools import partial

import pytest

from e2e.support.command_line import output_of
from e2e.support.kubectl import Kubectl, Refused, since_now
from e2e.support.platform import primary, psql, status, wait_healthy, wait_new_primary
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.faults.pages import DATABASE, DROP, PREPARE, READ, ROWS, overwrite
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.storage]


@pytest.fixture
def table_file(target: KindTarget, kubectl: Kubectl) -> Iterator[str]:
    """Create the table, wait until every instance has written it to disk, and yield its path in PGDATA."""
    name = primary(target).name
    psql(kubectl, name, DROP, f"CREATE DATABASE {DATABASE}")
    try:
        file, lsn = psql(
            kubectl,
            name,
            *PREPARE,
            "SELECT pg_relation_filepath('pages')",
            "SELECT pg_current_wal_lsn()",
            database=DATABASE,
        )
        for standby in set(target.facts().members) - {name}:
            replayed = partial(psql, kubectl, standby, f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'")
            eventually(replayed, lambda seen: seen == ["t"], within=DEADLINES.served)
            psql(kubectl, standby, "CHECKPOINT")
        yield file
    finally:
        psql(kubectl, primary(target).name, DROP)


def overwrite_page(kubectl: Kubectl, file: str, *instances: str) -> None:
    """Damage pages in the ways that pg_basebackup does not notice."""
    for name in instances:
        psql(kubectl, name, overwrite(file, ["header", "zeroes"]))


def corrupt(kubectl: Kubectl, file: str, primary_name: str, *standbys: str) -> None:
    """Overwrite a page on these instances. Only the primary's is read, so the scan must find the others."""
    overwrite_page(kubectl, file, *standbys, primary_name)
    with pytest.raises(Refused, match="invalid page"):
        psql(kubectl, primary_name, READ, database=DATABASE)


def test_a_standby_with_unread_damage_is_recloned_and_not_promoted(
    target: KindTarget, kubectl: Kubectl, table_file: str
) -> None:
    old = primary(target)
    damaged, intact = sorted(set(target.facts().members) - {old.name})
    since = since_now()
    corrupt(kubectl, table_file, old.name, damaged)
    assert wait_new_primary(target, old, within=DEADLINES.served).name == intact
    for name in (old.name, damaged):
        logs = partial(kubectl, "logs", name, "--container=postgres", since)
        eventually(logs, lambda seen: "decision clone: corrupt pages" in seen, within=DEADLINES.healthy)
    eventually(lambda: status(kubectl, intact)["why"], lambda why: not why, within=DEADLINES.healthy)
    for name in target.facts().members:
        assert psql(kubectl, name, READ, database=DATABASE) == [str(ROWS)], name


@pytest.mark.only_on("kind")
def test_a_lost_volume_is_cloned_from_the_backup_if_both_other_instances_are_damaged(
    target: KindTarget, kubectl: Kubectl, table_file: str
) -> None:
    if "backup" not in json.loads(kubectl.get("configmap", "ha")["data"]["ha.json"]):
        pytest.skip("backups are disabled on this cluster; `make up` creates one with backups")
    old, members = primary(target), target.facts().members
    damaged, lost = sorted(set(members) - {old.name})
    since = since_now()

    def wait_for_log(name: str, text: str) -> None:
        logs = partial(kubectl, "logs", name, "--container=postgres", since)
        eventually(logs, lambda seen: text in seen, within=DEADLINES.healthy)

    output_of([*kubectl.program, "exec", old.name, "--container=postgres", "--", "ha", "backup", "--wait"])
    psql(kubectl, old.name, "CREATE TABLE after_backup AS SELECT 42", database=DATABASE)
    # No client reads the page, because the primary would switch over to the third instance while that is intact.
    overwrite_page(kubectl, table_file, damaged, old.name)
    kubectl("delete", "pvc", f"data-{lost}", "--wait=false")
    kubectl("delete", "pod", lost)
    wait_for_log(lost, "decision clone from the backup")
    assert wait_new_primary(target, old, within=DEADLINES.healthy).name == lost
    for name in (old.name, damaged):
        wait_for_log(name, "decision clone: corrupt pages")
    wait_healthy(target)
    for name in members:
        assert psql(kubectl, name, READ, "TABLE after_backup", database=DATABASE) == [str(ROWS), "42"], name


def test_without_an_intact_copy_nothing_changes_and_the_restore_command_is_named(
    target: KindTarget, kubectl: Kubectl, table_file: str
) -> None:
    old, members = primary(target), target.facts().members
    corrupt(kubectl, table_file, old.name, *(set(members) - {old.name}))
    eventually(
        lambda: kubectl(
            "exec", old.name, "--container=postgres", "--", "sh", "-c", "ha status | tr -s ' \\n' ' '"
        ),
        lambda seen: (
            seen.count(f"in {DATABASE}.public.pages") >= len(members)
            and "kube-flask restore --in-place --at" in seen
        ),
        within=DEADLINES.served,
    )
    assert (primary(target).name, primary(target).timeline) == (old.name, old.timeline)
    psql(kubectl, old.name, "DROP TABLE pages", database=DATABASE)
    eventually(lambda: status(kubectl, old.name)["why"], lambda why: not why, within=DEADLINES.served)
