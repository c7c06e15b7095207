"""Moves that start from Bitnami's defaults, or from what the previous release has left."""

from contextlib import closing
from dataclasses import replace

import pytest

from ha.databases.declared import Role
from ha.move.state import State
from ha.move.tests.servers import PASSWORDS
from ha.move.tests.test_move_with_servers import LEDGER, LEFTOVERS, ids
from ha.tests.local_postgres import rows

pytestmark = pytest.mark.full

NAME = "kube_flask_move_0a1b2c3d"
MARKS = f"CREATE SCHEMA {NAME}; CREATE TABLE {NAME}.mark (one boolean PRIMARY KEY, at_ms bigint NOT NULL)"


def test_an_application_that_logs_in_as_postgres_gets_an_ordinary_owner(move):
    move.source.sql("DROP DATABASE shop", "postgres")
    move.source.sql(
        """DROP ROLE shop, report; CREATE EXTENSION pg_trgm; CREATE SCHEMA app; CREATE TYPE app.mood AS ENUM ('ok');
        CREATE TYPE pair AS (a int); CREATE DOMAIN amount AS int; CREATE SEQUENCE invoice;
        CREATE TABLE ledger (id serial PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY, how app.mood);
        CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF parts DEFAULT;
        CREATE PROCEDURE p(a int) LANGUAGE sql AS '';
        CREATE VIEW app.v AS TABLE ledger; CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'""",
        "postgres",
    )
    move.config["databases"] = {"shop": "postgres"}
    assert "move.create_owner" in move.blockers()
    move.config["create_owner"] = True
    move.source.sql("CREATE TABLE keyless (a int)", "postgres")
    assert ["keyless" in one for one in move.tick()["blockers"]] == [True]
    assert move.source.sql("SELECT FROM pg_roles WHERE rolname = 'shop'", "postgres") == []
    move.source.sql("DROP TABLE keyless", "postgres")
    with closing(move.source.connect("postgres")):
        notes = "\n".join(move.until_ready()["notes"])
    assert "cannot lock out postgres from a local socket" in notes
    assert "roles.shop.in" not in notes
    with closing(move.source.log_in(database="postgres")) as session:
        rows(session, "INSERT INTO app.v (how) VALUES ('ok'); INSERT INTO parts VALUES (nextval('invoice'))")
    assert move.switch()["equal"]
    assert ids(move.target) == {1}
    with closing(move.target.log_in()) as session:
        rows(
            session,
            "ALTER TABLE ledger ADD more int; CREATE TABLE next (); CREATE TABLE app.next (); CALL p(f())",
        )
        assert rows(session, "SELECT pg_has_role('postgres', 'MEMBER')") == [(False,)]


def test_a_group_role_keeps_its_table_and_gets_no_login(move):
    for side in (move.source, move.target):
        side.sql("CREATE ROLE team", "postgres")
    move.source.sql(f"{LEDGER}; RESET ROLE; ALTER TABLE ledger OWNER TO team")
    roles = {**move.declared.roles, "team": Role(databases=("shop",), login=False)}
    move.declared = replace(move.declared, roles=roles)
    move.until_ready()
    assert move.switch()["equal"]
    owner = "SELECT rolname, rolcanlogin FROM pg_class JOIN pg_roles r ON r.oid = relowner WHERE relname = 'ledger'"
    assert (move.target.sql(owner), move.target.is_open) == ([("team", False)], True)


@pytest.mark.parametrize("phase", ["following", "switching", "switched"])
def test_a_move_of_the_previous_release_is_finished_or_copied_again(move, phase):
    closed = [] if phase == "following" else list(PASSWORDS)
    move.source.sql(f"""{LEDGER}; RESET ROLE; {MARKS}; CREATE PUBLICATION {NAME} FOR TABLE {NAME}.mark, ledger;
        CREATE ROLE {NAME} LOGIN BYPASSRLS IN ROLE shop; GRANT CONNECT ON DATABASE shop TO {NAME};
        {"".join(f"ALTER ROLE {role} NOLOGIN;" for role in closed)}""")
    move.source.sql(f"SELECT pg_create_logical_replication_slot('{NAME}_1_0', 'pgoutput')")
    move.tick()
    move.target.sql(f"""{LEDGER}; RESET ROLE; CREATE ROLE kube_flask_move LOGIN BYPASSRLS IN ROLE shop, report;
        {MARKS}; ALTER SCHEMA {NAME} OWNER TO kube_flask_move; ALTER TABLE {NAME}.mark OWNER TO kube_flask_move;
        CREATE SUBSCRIPTION kube_flask_move CONNECTION '' PUBLICATION {NAME} WITH (connect = false)""")
    if phase != "switched":
        move.target.sql("ALTER ROLE shop NOLOGIN; ALTER ROLE report NOLOGIN")
    state = State(NAME, {"shop": "shop"}, phase, "first", "127.0.0.1", sorted(PASSWORDS), closed, 1)
    move.context.save(replace(state, is_loaded=True, is_published=True))
    move.epoch += 1
    if phase == "switched":
        move.run_until(lambda status: status["finished"])
    else:
        move.until_ready()
        assert move.switch()["equal"]
    assert (move.source.is_open, move.target.is_open, ids(move.target)) == (False, True, {1})
    assert move.source.sql(LEFTOVERS) == move.target.sql(LEFTOVERS) == []
