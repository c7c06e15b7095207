"""Which schemas need `--trust-functions`, on a real server."""

import subprocess

import pytest

from ha.tests.local_postgres import BINARIES
from ha.tests.planted_functions import PLACES, calls, planted
from ha.upgrade.untrusted_code import REACHED, untrusted_code

pytestmark = [pytest.mark.full, pytest.mark.privileges]

BASE = """
CREATE ROLE app; GRANT ALL ON SCHEMA public TO app; CREATE EXTENSION hstore; CREATE EXTENSION pg_trgm; SET ROLE app;
CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';
CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE OPERATOR ### (RIGHTARG = int, FUNCTION = f);
CREATE TABLE t (a int, b text);
"""
WRAPPER = "RESET ROLE; CREATE FUNCTION g(int) RETURNS int IMMUTABLE {}; ALTER TABLE t ADD CHECK (g(a) > 0)"
REFUSED = {
    "check": "ALTER TABLE t ADD CHECK (f(a) > 0)",
    "check of a partition": "CREATE TABLE p (a int) PARTITION BY LIST (a);"
    "CREATE TABLE p1 PARTITION OF p (CHECK (a > f(0))) FOR VALUES IN (1)",
    "statistics": "CREATE STATISTICS s ON (a + f(1)) FROM t",
    "partial index": "CREATE INDEX ON t (a) WHERE a > f(1)",
    "expression index": "CREATE INDEX ON t (f(a))",
    "exclusion": "ALTER TABLE t ADD EXCLUDE (f(a) WITH =)",
    "default": "ALTER TABLE t ALTER a SET DEFAULT f(1)",
    "operator in a generated column": "ALTER TABLE t ADD c int GENERATED ALWAYS AS (### 1) STORED",
    "partition key": "CREATE TABLE p (a int) PARTITION BY LIST ((a + f(1)))",
    "domain constraint": "CREATE DOMAIN d AS int CHECK (f(VALUE) > 0)",
    "domain default": "CREATE DOMAIN d AS int DEFAULT f(1)",
    "policy": "CREATE POLICY p ON t USING (f(a) > 0)",
    "rule": "CREATE RULE r AS ON INSERT TO t DO ALSO SELECT f(1)",
    "trigger condition": "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW WHEN (f(1) > 0) EXECUTE FUNCTION fire()",
    "cast": "CREATE TYPE e AS ENUM (); CREATE FUNCTION c(text) RETURNS e RETURN NULL::e;"
    "CREATE CAST (text AS e) WITH FUNCTION c",
    "SQL in a domain": "CREATE DOMAIN d AS int CHECK (query_to_xml('SELECT f(1)', true, true, '') IS NOT NULL)",
    "view in a domain": "CREATE DOMAIN d AS int CHECK (table_to_xml('t', true, true, '') IS NOT NULL)",
    "file in a domain": "CREATE DOMAIN d AS int CHECK (pg_read_file('PG_VERSION') <> '')",
    "parsed body of a superuser": WRAPPER.format("RETURN f($1)"),
    "text body of a superuser": WRAPPER.format("LANGUAGE sql AS 'SELECT public.F ($1)'"),
    "overloaded function": "ALTER TABLE t ADD CHECK (hstore(ROW(1, '')::t) IS NOT NULL);"
    "CREATE FUNCTION hstore(t) RETURNS hstore IMMUTABLE RETURN NULL::hstore",
    "overloaded operator": "ALTER TABLE t ADD CHECK ((ROW(1, '')::t #= ''::hstore) IS NOT NULL);"
    "CREATE FUNCTION o(t, hstore) RETURNS t RETURN $1;"
    "CREATE OPERATOR #= (LEFTARG = t, RIGHTARG = hstore, FUNCTION = o)",
}
ACCEPTED = {
    "trigger": "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW WHEN (NEW.a > 0) EXECUTE FUNCTION fire()",
    "views": "CREATE VIEW v AS SELECT f(1), ### 1 AS b; CREATE MATERIALIZED VIEW m AS SELECT f(1)",
    "functions": "CREATE FUNCTION g(a int DEFAULT f(1)) RETURNS int RETURN f(a)",
    "aggregate in a view": "CREATE AGGREGATE g(*) (SFUNC = f, STYPE = int); CREATE VIEW v AS SELECT g(*)",
    "built-in functions": "ALTER TABLE t ADD c int GENERATED ALWAYS AS (abs(a)) STORED,"
    "ADD u uuid DEFAULT gen_random_uuid();"
    "CREATE DOMAIN past AS timestamptz CHECK (VALUE < now()); CREATE TYPE r AS RANGE (SUBTYPE = text)",
    "extensions": "CREATE INDEX ON t USING gin (b gin_trgm_ops); ALTER TABLE t ADD CHECK (hstore(t) ? b)",
    "a superuser's own function": WRAPPER.format("LANGUAGE sql AS 'SELECT abs($1)'"),
}


def reached(server, schema):
    """Return what the check finds in a schema, which is then rolled back."""
    return server.run(f"BEGIN; {BASE}; {schema}; RESET ROLE; {REACHED}")


@pytest.mark.parametrize("case", REFUSED)
def test_a_stored_expression_that_reaches_a_users_code_is_found(server, case):
    assert len(reached(server, REFUSED[case])) == 1


@pytest.mark.parametrize("case", ACCEPTED)
def test_ordinary_schemas_need_no_flag(server, case):
    assert reached(server, ACCEPTED[case]) == []


NEED_NO_FLAG = ("trigger", "view", "materialized_view", "argument_default", "function_body")
AS_OWNER = "GRANT ALL ON SCHEMA public TO owner; SET ROLE owner;"


@pytest.fixture(scope="module")
def owner(server):
    server.run("CREATE ROLE owner")


@pytest.mark.usefixtures("owner")
@pytest.mark.parametrize("place", PLACES)
def test_a_planted_function_needs_the_flag_outside_triggers_views_and_functions(server, place):
    found = server.run(f"BEGIN; {AS_OWNER} {planted([place])}; RESET ROLE; {REACHED}")
    assert bool(found) is (place not in NEED_NO_FLAG)


@pytest.mark.usefixtures("owner")
def test_loading_a_schema_that_needs_no_flag_runs_no_planted_function(server):
    """A partition's constraint is added to show that this load does run the functions that it can reach."""
    postgres, programs = server.postgres, BINARIES[-1].parent
    login = f"--host={postgres.folder}", f"--port={postgres.port}", "--username=postgres"
    for name in ("source", "target"):
        server.run(f"CREATE DATABASE {name}")
    server.run(AS_OWNER + planted([*NEED_NO_FLAG, "partition_check"]), "source")
    dump = subprocess.check_output([programs / "pg_dump", *login, "--schema-only", "source"], text=True)
    load = [programs / "psql", *login, "--no-psqlrc", "--set=ON_ERROR_STOP=1", "target"]
    warnings = subprocess.run(load, input=dump, capture_output=True, text=True, check=True).stderr
    for name in ("source", "target"):
        server.run(f"DROP DATABASE {name} WITH (FORCE)")
    assert {(call.place, call.role) for call in calls(warnings)} == {("partition_check", "postgres")}


def test_the_message_names_each_function_and_its_users(server):
    assert untrusted_code(server) == []
    server.run("CREATE DATABASE shop")
    server.run(f"{BASE.replace('app', 'shop')}; {REFUSED['check']}", "shop")
    [message] = untrusted_code(server)
    assert message.endswith(
        "--trust-functions\n  public.f(integer) in the database shop, used by constraint t_a_check on table public.t"
    )
