"""On a real PostgreSQL: removing an entry or a group never adds a right, and takes back what the agent gave."""

from dataclasses import replace

import pytest

from ha.databases import create_and_alter
from ha.databases.declared import Database, DeclaredSource, Role
from ha.databases.tests import test_role_attributes
from ha.databases.tests.test_role_attributes import DENIED, HR, declared
from ha.net.kubernetes import KubernetesApi

pytestmark = [pytest.mark.full, pytest.mark.privileges]
postgres, world = test_role_attributes.postgres, test_role_attributes.world

READERS = Role(databases=("team",), access={"team": "read"}, login=False)
REPORT = Role(
    "db-report",
    databases=("team",),
    member_of=("readers", "pg_monitor"),
    connections=7,
    replication=True,
    attributes=("CREATEDB", "CREATEROLE"),
)
RIGHTS = """
SELECT rolcreatedb, rolcreaterole, rolreplication, rolconnlimit,
    ARRAY(SELECT roleid::regrole::text FROM pg_auth_members WHERE member = r.oid ORDER BY 1)
FROM pg_roles r WHERE rolname = 'report'
"""
CONNECTS = "SELECT has_database_privilege('report', 'team', 'CONNECT')"


@pytest.fixture
def with_report(world):
    world.run("CREATE TABLE t ()", dbname="team")
    world.follow(declared(readers=READERS, report=REPORT))
    world.query("GRANT pg_checkpoint TO report")
    assert world.run("TABLE t", user="report", dbname="team") == ""
    return world


def test_a_deleted_role_keeps_only_what_an_administrator_granted(with_report):
    world = with_report
    world.follow(declared(readers=READERS))
    assert world.query(RIGHTS) == [(False, False, False, 7, ["pg_checkpoint"])]
    assert (world.query(CONNECTS), world.warnings) == ([(False,)], "")
    world.query("GRANT readers TO report; ALTER ROLE report REPLICATION")
    world.follow()
    assert world.query(RIGHTS) == [(False, False, True, 7, ["pg_checkpoint", "readers"])]
    assert world.warnings == ""


def test_a_role_that_is_declared_again_gets_everything_back(with_report):
    world, before = with_report, with_report.query(RIGHTS)
    world.follow(declared(readers=READERS))
    world.follow(declared(readers=READERS, report=REPORT))
    assert (world.query(RIGHTS), world.lets_in("report", "report", "team")) == (before, "yes")


def test_a_deleted_role_that_was_dropped_is_not_created_again(with_report):
    world = with_report
    world.query("REVOKE CONNECT ON DATABASE team FROM report; DROP ROLE report")
    world.follow(declared(readers=READERS))
    assert (world.query(RIGHTS), world.warnings) == ([], "")


def test_what_an_earlier_release_left_behind_is_reported_with_a_command_that_works(with_report):
    world, before = with_report, with_report.query(RIGHTS)
    world.query("DELETE FROM kube_flask.applied WHERE kind = 'declared'", "repmgr")
    world.follow(declared(readers=READERS))
    assert (world.query(RIGHTS), world.lets_in("report", "report", "team")) == (before, "yes")
    world.query(world.warnings.partition("run as postgres: ")[2])
    world.follow()
    assert (world.query(RIGHTS), world.warnings) == ([(False, False, False, 7, ["pg_checkpoint"])], "")
    assert world.lets_in("report", "report", "postgres") != "yes"
    world.follow(declared(readers=READERS, report=REPORT))
    assert (world.query(RIGHTS), world.lets_in("report", "report", "team")) == (before, "yes")


@pytest.mark.parametrize("is_earlier_release", [False, True])
def test_a_deleted_database_is_closed_to_the_roles_that_named_it(world, is_earlier_release):
    world.follow(declared(["hr"], hr=HR, report=Role("db-report", databases=("hr",))))
    if is_earlier_release:
        world.query("DELETE FROM kube_flask.applied WHERE kind = 'listed'", "repmgr")
    world.follow(declared(report=Role("db-report", databases=("team",))))
    if is_earlier_release:
        assert world.lets_in("report", "report", "hr") == "yes"
        world.query(world.warnings.partition("run as postgres: ")[2])
        world.follow()
    assert DENIED in world.lets_in("report", "report", "hr")
    assert (world.lets_in("hr", "hr", "hr"), world.warnings) == ("yes", "")


def test_the_rights_that_a_role_had_before_its_entry_stay(world):
    world.follow(declared(readers=READERS))
    world.query(
        'CREATE ROLE report CREATEDB REPLICATION CONNECTION LIMIT 7 IN ROLE "kube_flask.read.team";'
        "ALTER ROLE report SET kube_flask.adopt = 'report'; GRANT CONNECT ON DATABASE team TO report"
    )
    before = world.query(RIGHTS)
    world.follow(declared(readers=READERS, report=replace(REPORT, access={"team": "read"})))
    assert world.query(RIGHTS) != before
    world.follow(declared(readers=READERS))
    assert (world.query(RIGHTS), world.query(CONNECTS)) == (before, [(True,)])


def test_a_right_is_not_granted_without_its_record(world):
    world.follow(declared(report=Role("db-report")))
    world.query("ALTER TABLE kube_flask.applied ADD CHECK (kind <> 'member')", "repmgr")
    world.follow(declared(report=Role("db-report", member_of=("pg_monitor",))))
    assert "violates check constraint" in world.warnings
    assert world.query(RIGHTS) == [(False, False, False, -1, [])]


def test_access_outlasts_a_manual_change_of_the_owner_and_can_still_be_removed(world):
    report = Role("db-report", databases=("hr",), access={"hr": "write"})
    world.follow(declared(["hr"], hr=HR, report=report))
    world.run("CREATE TABLE t ()", user="hr", dbname="hr")
    world.query("CREATE ROLE migrator IN ROLE hr; ALTER DATABASE hr OWNER TO migrator")
    world.follow()
    assert world.run("DELETE FROM t", user="report", dbname="hr") == ""
    assert ("belongs to migrator" in world.warnings, "drop" in world.warnings) == (True, False)
    world.follow(declared(["hr"], hr=HR, report=Role("db-report")))
    assert world.query(RIGHTS) == [(False, False, False, -1, [])]
    assert DENIED in world.lets_in("report", "report", "hr")


def test_the_report_of_a_twin_that_an_earlier_release_left_ends_after_its_command(world):
    world.follow(declared(report=Role("db-report", member_of=("team",), twin_of="team")))
    world.query("DELETE FROM kube_flask.applied WHERE kind = 'declared'", "repmgr")
    world.follow(declared())
    assert "RESET role" in world.warnings
    world.query(world.warnings.partition("run as postgres: ")[2])
    world.follow()
    assert world.warnings == ""


def test_unreadable_settings_delete_no_entry(with_report, tmp_path):
    world, before = with_report, with_report.query(RIGHTS)
    for name in ("databases.json", "parameters.json", "ha.json"):
        (tmp_path / name).write_text("{a typing error")
    world.follow(DeclaredSource(KubernetesApi(), tmp_path / "ha.json").now)
    assert (world.query(RIGHTS), world.run("TABLE t", user="report", dbname="team")) == (before, "")
    assert "cannot be read" in world.warnings
    world.follow(declared(readers=READERS, report=REPORT))
    assert world.warnings == ""


@pytest.mark.parametrize("is_late", [False, True])
def test_the_rights_of_renamed_roles_and_databases_can_be_taken_back(world, monkeypatch, is_late):
    def settings(database, group, role, member):
        roles = {"hr": Role("db-hr", databases=(database,)), group: Role(login=False)}
        roles[role] = replace(REPORT, access={"team": "read"}, member_of=("pg_monitor",))
        roles[member] = Role("db-member", databases=(database,), member_of=(group,))
        return replace(declared(**roles), databases={**declared().databases, database: Database("hr")})

    world.say(member="member")
    world.follow(settings("old", "old_group", "old_report", "member"))
    for old, new in (("old_report", "report"), ("old_group", "readers")):
        world.query(f"ALTER ROLE {old} RENAME TO {new}; ALTER ROLE {new} SET kube_flask.adopt = '{new}'")
    world.query("ALTER DATABASE old RENAME TO hr")
    if is_late:
        # The agent creates the missing ones again, which replaces their records.
        monkeypatch.setattr(create_and_alter, "RESTORED_S", 0)
        world.follow()
    renamed = settings("hr", "readers", "report", "member")
    world.follow(renamed)
    assert world.lets_in("member", "member", "hr") == "yes"
    world.follow(replace(renamed, roles={**renamed.roles, "report": Role("db-report"), "member": Role()}))
    assert world.query(RIGHTS) == [(False, False, False, -1, [])]
    assert world.query("SELECT pg_has_role('member', 'readers', 'MEMBER')") == [(False,)]
    assert DENIED in world.lets_in("report", "report", "team")
    assert DENIED in world.lets_in("member", "member", "hr")
