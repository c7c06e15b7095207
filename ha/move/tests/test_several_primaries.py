"""What the operator learns about a source with two primaries."""

import pytest

from ha.move import several_primaries
from ha.move.scope import Scope
from ha.move.several_primaries import Rows, describe, rows_only_in
from ha.move.source import Source, locate
from ha.move.tests.servers import ADMIN_PASSWORD, server

WITNESS = """
CREATE FUNCTION witness() RETURNS int IMMUTABLE LANGUAGE plpgsql
    AS $$ BEGIN RAISE WARNING 'ran as %', upper(current_user); RETURN 1; END $$;
CREATE TABLE orders AS SELECT n FROM generate_series(1, 5000) n; CREATE INDEX ON orders ((n + witness()))
"""


def rows(text):
    made = Rows()
    for row in text.encode().split():
        made.write(row)
    return made


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [("a b", "b a", (0, 0)), ("a b c", "a", (2, 0)), ("a b", "a c", (1, 1)), ("a a", "a", (1, 0))],
)
def test_rows_count_for_the_side_that_has_them(one, other, expected):
    assert (rows_only_in(rows(one), rows(other)), rows_only_in(rows(other), rows(one))) == expected


@pytest.mark.full
def test_each_primary_is_shown_with_the_rows_that_only_it_has(move, monkeypatch):
    first = move.source
    first.sql(f"SET ROLE shop; {WITNESS}")
    with server("SOURCE", standby_of=first) as second, Scope() as scope:
        second.sql("SELECT pg_promote()")
        first.sql("SET ROLE shop; INSERT INTO orders SELECT generate_series(6001, 6003)")
        second.sql("SET ROLE shop; CREATE TABLE later AS SELECT 1 AS n")
        logins = (Source("move", "postgres", ADMIN_PASSWORD, one.port) for one in (first, second))
        primaries = [locate(scope, login, ["127.0.0.1"], "shop") for login in logins]

        _, former, promoted, advice = describe(primaries, ["shop"])
        assert "timeline 1" in former
        assert former.endswith("(3 in shop.public.orders)")
        assert "timeline 2" in promoted
        assert promoted.endswith("(1 in shop.public.later)")
        assert "dump each" in advice
        assert "ran as POSTGRES" not in first.log + second.log

        monkeypatch.setattr(several_primaries, "READ_S", 0)
        assert all("not all tables could be compared" in line for line in describe(primaries, ["shop"])[1:3])
