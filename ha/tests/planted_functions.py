"""A schema with a reporting function in every place where PostgreSQL stores an expression or a user's function.

An ordinary role runs `planted()` in a database in which it may create objects in `public`. Each call of the function
writes its place and its rights to the server's log, and `calls()` reads them. Every table has a primary key or a
replica identity, so that a move accepts it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

REPORT = """
CREATE FUNCTION public.report(place text) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$BEGIN
  RAISE WARNING 'planted % runs as % in a session of % with the rights of [%]', place, current_user, session_user,
    (SELECT pg_catalog.string_agg(rolname, ',' ORDER BY rolname) FROM pg_catalog.pg_roles
     WHERE rolname NOT IN (current_user, 'pg_database_owner') AND pg_catalog.pg_has_role(current_user, oid, 'MEMBER'));
  RETURN 1; END$$
"""
"""The function is immutable and gets a constant, so that planning an expression already calls it."""
KEYED = "CREATE TABLE {t} (id int PRIMARY KEY, a int); INSERT INTO {t} VALUES (1, 1);"
REFERRING = "CREATE TABLE {t} (id int PRIMARY KEY, a int REFERENCES {t}); INSERT INTO {t} VALUES (1, 1);"
"""Adding a foreign key plans a query, which evaluates the table's statistics and index expressions."""
ONE_ROW = "; INSERT INTO {t} VALUES (1, 1)"
PARTITIONED = "CREATE TABLE {t} (id int PRIMARY KEY, a int) PARTITION BY LIST (id);"
ON_ROW = "CREATE FUNCTION {t}_f() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM {f}; RETURN NEW; END$$;"
TEMPLATES = {
    "default": "CREATE TABLE {t} (id int PRIMARY KEY, a int DEFAULT {f})" + ONE_ROW,
    "check": "CREATE TABLE {t} (id int PRIMARY KEY, a int CHECK (a >= {f}))" + ONE_ROW,
    "check_not_valid": KEYED + "ALTER TABLE {t} ADD CHECK (a >= {f}) NOT VALID",
    "inherited_check": "CREATE TABLE {t}_0 (id int PRIMARY KEY, a int CHECK (a >= {f}));"
    "CREATE TABLE {t} (PRIMARY KEY (id)) INHERITS ({t}_0)" + ONE_ROW,
    "generated": "CREATE TABLE {t} (id int PRIMARY KEY, a int, b int GENERATED ALWAYS AS (a + {f}) STORED)"
    + ONE_ROW,
    "index": KEYED + "CREATE INDEX ON {t} ((a + {f}))",
    "predicate": KEYED + "CREATE INDEX ON {t} (a) WHERE a >= {f}",
    "exclusion": KEYED + "ALTER TABLE {t} ADD EXCLUDE ((a + {f}) WITH =) WHERE (a >= {f})",
    "statistics": KEYED + "CREATE STATISTICS {t}_s ON (a + {f}) FROM {t}",
    "foreign_key_statistics": REFERRING + "CREATE STATISTICS {t}_s ON (a + {f}) FROM {t}",
    "foreign_key_predicate": REFERRING + "CREATE INDEX ON {t} (a) WHERE a >= {f}",
    "partition_key": "CREATE TABLE {t} (id int, a int) PARTITION BY RANGE ((a + {f}));"
    "CREATE TABLE {t}_1 PARTITION OF {t} (PRIMARY KEY (id)) FOR VALUES FROM (0) TO (9);"
    "CREATE TABLE {t}_2 PARTITION OF {t} (PRIMARY KEY (id)) DEFAULT" + ONE_ROW,
    "partition_check": PARTITIONED
    + "CREATE TABLE {t}_1 PARTITION OF {t} (CHECK (a >= {f})) FOR VALUES IN (1)"
    + ONE_ROW,
    "partitioned_index": PARTITIONED
    + "CREATE TABLE {t}_1 PARTITION OF {t} FOR VALUES IN (1); CREATE INDEX ON {t} ((a + {f}))"
    + ONE_ROW,
    "domain_check": "CREATE DOMAIN {t}_d AS int CHECK (VALUE >= {f});"
    "CREATE TABLE {t} (id int PRIMARY KEY, a {t}_d)" + ONE_ROW,
    "domain_default": "CREATE DOMAIN {t}_d AS int DEFAULT {f}; CREATE TABLE {t} (id int PRIMARY KEY, a {t}_d)"
    + ONE_ROW,
    # Parsing an array or a composite constant runs the checks of the domains in it.
    "domain_in_constant": "CREATE DOMAIN {t}_d AS int CHECK (VALUE >= {f});"
    "CREATE VIEW {t} AS SELECT '{{1}}'::{t}_d[] AS a",
    "domain_in_composite": "CREATE DOMAIN {t}_d AS int CHECK (VALUE >= {f}); CREATE TYPE {t}_c AS (a {t}_d);"
    "CREATE TABLE {t} (id int PRIMARY KEY, a {t}_c DEFAULT '(1)'); INSERT INTO {t} VALUES (1)",
    "domain_in_bound": "CREATE DOMAIN {t}_d AS int CHECK (VALUE >= {f});"
    "CREATE TABLE {t} (id {t}_d PRIMARY KEY, a int) PARTITION BY LIST (id);"
    "CREATE TABLE {t}_1 PARTITION OF {t} FOR VALUES IN (1)" + ONE_ROW,
    "policy": KEYED + "CREATE POLICY p ON {t} USING ({f} = 1) WITH CHECK ({f} = 1);"
    "ALTER TABLE {t} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
    "trigger": KEYED + ON_ROW + "CREATE TRIGGER t BEFORE INSERT ON {t} FOR EACH ROW EXECUTE FUNCTION {t}_f()",
    "trigger_condition": KEYED + "CREATE TRIGGER t BEFORE UPDATE ON {t} FOR EACH ROW WHEN (NEW.a >= {f})"
    " EXECUTE FUNCTION suppress_redundant_updates_trigger()",
    "rule": KEYED + "CREATE RULE r AS ON UPDATE TO {t} WHERE NEW.a >= {f} DO ALSO SELECT {f}",
    "view": "CREATE VIEW {t} AS SELECT {f} AS a",
    "view_default": "CREATE VIEW {t} AS SELECT 1 AS a; ALTER VIEW {t} ALTER a SET DEFAULT {f}",
    "materialized_view": "CREATE MATERIALIZED VIEW {t} AS SELECT {f} AS a",
    "materialized_view_index": "CREATE MATERIALIZED VIEW {t} AS SELECT 1 AS a; CREATE INDEX ON {t} ((a + {f}))",
    "argument_default": "CREATE FUNCTION {t}(a int DEFAULT {f}) RETURNS int IMMUTABLE RETURN a",
    "function_body": "CREATE FUNCTION {t}() RETURNS int IMMUTABLE BEGIN ATOMIC SELECT {f}; END",
    "operator": "CREATE FUNCTION {t}_f(int, int) RETURNS int IMMUTABLE RETURN {f};"
    "CREATE OPERATOR ### (LEFTARG = int, RIGHTARG = int, FUNCTION = {t}_f);"
    + KEYED
    + "CREATE INDEX ON {t} ((a + (1 ### 1)))",
    "cast": KEYED + "CREATE FUNCTION {t}_f({t}) RETURNS text IMMUTABLE RETURN {f}::text;"
    "CREATE CAST ({t} AS text) WITH FUNCTION {t}_f AS IMPLICIT",
    "aggregate": "CREATE DOMAIN {t}_d AS int CHECK (VALUE >= {f});"
    "CREATE FUNCTION {t}_f({t}_d, int) RETURNS {t}_d IMMUTABLE RETURN $1;"
    "CREATE AGGREGATE {t}(int) (SFUNC = {t}_f, STYPE = {t}_d, INITCOND = '1')",
    "range_difference": "CREATE FUNCTION {t}_f(int, int) RETURNS float8 IMMUTABLE RETURN {f};"
    "CREATE TYPE {t}_r AS RANGE (SUBTYPE = int, SUBTYPE_DIFF = {t}_f);"
    "CREATE TABLE {t} (id int PRIMARY KEY, a {t}_r); CREATE INDEX ON {t} USING gist (a);"
    "INSERT INTO {t} SELECT n, {t}_r(n, n + 1) FROM generate_series(1, 400) n",
}
PLACES = {
    place: template.format(t=f"in_{place}", f=f"public.report('{place}')")
    for place, template in TEMPLATES.items()
}
"""The statements for each place. They need only REPORT, and create an object named `in_PLACE`.

A publication's row filter and a virtual generated column are missing, because they accept only built-in functions.
"""
CALL = re.compile(r"planted (\w+) runs as (\S+) in a session of (\S+) with the rights of \[(.*)\]")


class Call(NamedTuple):
    """A call of the function. `borrowed` has the other roles whose rights it had, which for a superuser are all."""

    place: str
    role: str
    login: str
    borrowed: tuple[str, ...]


def planted(places: Iterable[str] = PLACES) -> str:
    """Return the script that creates the function and plants it in these places."""
    return ";\n".join(("SET search_path = public", REPORT, *(PLACES[place] for place in places)))


def calls(log: str) -> set[Call]:
    """Return the calls in a server's log."""
    return {
        Call(place, role, login, () if others == "<NULL>" else tuple(others.split(",")))
        for place, role, login, others in CALL.findall(log)
    }
