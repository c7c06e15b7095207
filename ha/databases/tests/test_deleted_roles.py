"""On a real PostgreSQL: removing an entry or a group never adds a right, and takes back what the agent gave."""

from dataclasses import replace

import pytest

from ha.databases.declared import Role
from ha.databases.tests import test_role_attributes
from ha.databases.tests.test_role_attributes import DENIED, HR, declared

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


@pytest.fixture
def with_report(world):
    world.run("CREATE TABLE t ()", dbname="team")
    world.follow(declared(readers=READERS, report=REPORT))
    world.query("GRANT pg_checkpoint TO report")
    assert world.run("TABLE t", user="report", dbname="team") == ""
    return world


@pytest.mark.parametrize(
    "before",
    [
        pytest.param(Role("db-report", databases=("team",), member_of=("readers",)), id="its last group"),
        pytest.param(Role("db-report", databases=("team",)), id="its last database"),
    ],
)
def test_a_role_gains_no_database_by_losing(world, before):
    world.follow(declared(["hr"], hr=HR, readers=READERS, report=before))
    everywhere = Role("db-report", databases=("team", "hr"), names_no_database=True)
    world.follow(declared(["hr"], hr=HR, readers=READERS, report=everywhere))
    assert DENIED in world.lets_in("report", "report", "hr")
    assert "does not open hr to it" in world.warnings


def test_a_role_that_never_named_a_database_gets_each_new_one(world):
    everywhere = Role("db-report", databases=("team",), names_no_database=True)
    world.follow(declared(report=everywhere))
    world.follow(declared(["hr"], hr=HR, report=replace(everywhere, databases=("team", "hr"))))
    assert (world.lets_in("report", "report", "hr"), world.warnings) == ("yes", "")


def test_a_deleted_role_keeps_only_what_an_administrator_granted(with_report):
    world = with_report
    world.follow(declared(readers=READERS))
    assert world.query(RIGHTS) == [(False, False, False, 7, ["pg_checkpoint"])]
    assert (DENIED in world.lets_in("report", "report", "team"), world.warnings) == (True, "")
    world.query("GRANT readers TO report; ALTER ROLE report REPLICATION")
    world.follow()
    assert world.query(RIGHTS) == [(False, False, True, 7, ["pg_checkpoint", "readers"])]
    assert world.warnings == ""


def test_a_role_that_is_declared_again_gets_everything_back(with_report):
    world, before = with_report, with_report.query(RIGHTS)
    world.follow(declared(readers=READERS))
    world.follow(declared(readers=READERS, report=REPORT))
    assert world.query(RIGHTS) == before


def test_a_deleted_role_that_was_dropped_is_not_created_again(with_report):
    world = with_report
    world.query("REVOKE CONNECT ON DATABASE team FROM report; DROP ROLE report")
    world.follow(declared(readers=READERS))
    assert (world.query(RIGHTS), world.warnings) == ([], "")


def test_what_an_earlier_release_left_behind_is_reported_with_a_command_that_works(with_report):
    world, before = with_report, with_report.query(RIGHTS)
    world.query("DELETE FROM kube_flask.applied WHERE kind = 'declared'", "repmgr")
    world.follow(declared(readers=READERS))
    assert world.query(RIGHTS) == before
    world.query(world.warnings.partition("run as postgres: ")[2])
    world.follow()
    assert (world.query(RIGHTS), world.warnings) == ([(False, False, False, 7, ["pg_checkpoint"])], "")
