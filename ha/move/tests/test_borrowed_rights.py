"""No function of a user runs with another role's rights during a move."""

from contextlib import closing

import pytest

from ha.move.tests.servers import refusal
from ha.tests.local_postgres import rows
from ha.tests.planted_functions import PLACES, calls, planted

pytestmark = [pytest.mark.full, pytest.mark.privileges]


def test_planted_functions_borrow_no_rights(move):
    if move.source.major < 14:
        pytest.skip("the planted schema needs PostgreSQL 14")
    move.source.sql("GRANT CREATE ON SCHEMA public TO report")
    with closing(move.source.log_in("report")) as session:
        rows(session, planted())
        known = len(move.source.log)
        move.until_ready()
        # Before PostgreSQL 16, which is no real target, the tests' subscription belongs to the superuser.
        if move.target.major >= 16:
            for place in (
                "check",
                "generated",
                "index",
                "predicate",
                "domain_check",
                "policy",
                "partition_key",
            ):
                rows(session, f"INSERT INTO in_{place} VALUES (2, 1); UPDATE in_{place} SET a = 2")
    assert move.switch()["equal"]
    seen = calls(move.source.log[known:] + move.target.log)
    assert {one.role for one in seen} == {
        *("report", move.context.state.name, "kube_flask.loader.move", "kube_flask.loader.move.reader")
    }
    assert [one for one in seen if one.borrowed or one.login == "postgres"] == []
    assert len({one.place for one in seen}) > len(PLACES) / 2


def test_planted_functions_borrow_no_rights_on_the_way_back(move):
    if move.source.major < 14:
        pytest.skip("the planted schema needs PostgreSQL 14")
    move.config["pause"] = True
    move.source.sql("GRANT CREATE ON SCHEMA public TO report")
    with closing(move.source.log_in("report")) as session:
        rows(session, planted())
    move.until_ready()
    move.switch()
    places = {"check", "generated", "index", "predicate", "domain_check", "exclusion", "partition_key"}
    with closing(move.target.log_in("report")) as session:
        for place in (*places, "policy", "trigger", "rule", "foreign_key_statistics"):
            rows(session, f"INSERT INTO in_{place} VALUES (2, 2)")
    there, here = len(move.source.log), len(move.target.log)
    move.mover.command("reopen")
    assert move.run_until(lambda status: status["finished"])["phase"] == "reopened"
    on_source = calls(move.source.log[there:])
    assert places <= {one.place for one in on_source}
    assert {(one.role, one.login, one.borrowed) for one in on_source | calls(move.target.log[here:])} == {
        (role, role, ()) for role in (move.context.state.name, "kube_flask.loader.move.reader")
    }


@pytest.mark.parametrize(
    "place",
    [
        "CREATE TABLE report.t (id int PRIMARY KEY CHECK (report.peek() >= 0)); INSERT INTO report.t VALUES (1)",
        "CREATE MATERIALIZED VIEW report.t AS SELECT report.peek()",
    ],
)
def test_a_function_cannot_grant_itself_another_roles_table(move, place):
    move.source.sql(f"""
        CREATE SCHEMA report AUTHORIZATION report; SET ROLE shop; CREATE TABLE secret (id int PRIMARY KEY);
        RESET ROLE; SET SESSION AUTHORIZATION report;
        CREATE FUNCTION report.peek() RETURNS int LANGUAGE plpgsql AS $$BEGIN
            GRANT SELECT ON public.secret TO report; RETURN 1; EXCEPTION WHEN others THEN RETURN 0; END$$;
        {place}""")
    move.until_ready()
    assert move.switch()["equal"]
    with closing(move.target.log_in("report")) as session:
        assert "permission denied" in refusal(lambda: rows(session, "TABLE secret"))


def test_a_function_cannot_change_another_roles_table_after_its_comparison_on_the_way_back(move):
    move.source.sql("""
        CREATE SCHEMA report AUTHORIZATION report; SET ROLE shop;
        CREATE TABLE kept (id int PRIMARY KEY); INSERT INTO kept VALUES (1);
        RESET ROLE; SET SESSION AUTHORIZATION report;
        CREATE FUNCTION report.empty() RETURNS int LANGUAGE plpgsql AS $$BEGIN
            DELETE FROM public.kept WHERE current_user ~ '^kube_flask_move_';
            RETURN 1; EXCEPTION WHEN others THEN RETURN 0; END$$;
        CREATE FUNCTION report.one() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN report.empty(); END';
        CREATE TABLE report.t (id int PRIMARY KEY); CREATE INDEX ON report.t ((id + report.one()))""")
    move.until_ready()
    assert move.switch()["equal"]
    move.mover.command("reopen")
    assert move.run_until(lambda status: status["finished"])["phase"] == "reopened"
    assert move.source.sql("TABLE kept") == [(1,)]


def test_no_role_of_the_move_outlives_the_load_with_both_a_login_and_memberships(move):
    move.until_ready()
    assert move.target.sql("""
        SELECT rolname, rolpassword IS NOT NULL, EXISTS (SELECT FROM pg_auth_members WHERE member = r.oid)
        FROM pg_authid r WHERE rolname ~ '^kube_flask' ORDER BY 1""") == [
        ("kube_flask.loader.move.reader", True, False),
        ("kube_flask_move", False, True),
    ]
