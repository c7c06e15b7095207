"""What must be rebuilt after an upgrade, on a real server."""

import pytest

from e2e.clients.page import sections
from e2e.support.documented import ROOT
from ha.upgrade.remaining_tasks import stale_indexes, stale_values, text_tasks

pytestmark = pytest.mark.full

SCHEMA = """
CREATE EXTENSION pg_trgm;
CREATE FUNCTION shout(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN upper($1); END';
CREATE TABLE w (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, t text, filled tsvector, span int4range,
    words tsvector GENERATED ALWAYS AS (to_tsvector('simple', id::text || t)) STORED,
    size int GENERATED ALWAYS AS (length(t)) STORED, CONSTRAINT once EXCLUDE (upper(t) WITH =));
INSERT INTO w (t) VALUES ('a');
CREATE INDEX search ON w USING gin (to_tsvector('simple', t));
CREATE INDEX trigram ON w USING gist (t gist_trgm_ops);
CREATE INDEX wrapped ON w (shout(t));
CREATE INDEX plain ON w (t, lower(span)) WHERE t <> '';
CREATE MATERIALIZED VIEW m AS SELECT words FROM w;
"""
RECOMPUTE = (
    "UPDATE ONLY public.w SET t = t "
    "WHERE words::text IS DISTINCT FROM (to_tsvector('simple'::regconfig, ((id)::text || t)))::text"
)


@pytest.fixture(scope="module", autouse=True)
def _databases(server):
    server.run("CREATE DATABASE icu TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en-US'")
    server.run("CREATE DATABASE libc TEMPLATE template0 LOCALE_PROVIDER libc")
    for database in ("icu", "libc"):
        server.run(SCHEMA, database)


def names(server, database, warned=None, *, has_new_icu=False):
    found = stale_indexes(server, database, warned or {}, has_new_icu=has_new_icu)
    return {index.name.removeprefix("public.") for index in found}


def test_only_what_depends_on_text_rules_outside_libc_is_listed(server):
    tasks = [task.removeprefix("in the database icu: ") for task in text_tasks(server, {})]
    assert tasks == [
        f"as the role postgres: {RECOMPUTE}",
        "recompute the tsvector column filled of public.w",
        "REFRESH MATERIALIZED VIEW public.m",
    ]
    assert (names(server, "icu"), names(server, "libc")) == ({"search", "trigram", "wrapped", "once"}, set())
    for statement in (RECOMPUTE, tasks[-1]):
        server.run(statement, "icu")


def test_stored_values_that_would_be_outdated_stop_the_upgrade(server):
    tasks = text_tasks(server, {})
    [problem] = stale_values(tasks)
    assert "--recompute-later\n  in the database icu: as the role postgres: UPDATE" in problem
    assert stale_values([task for task in tasks if "database icu" not in task]) == []


def test_each_relation_that_pg_upgrade_warns_about_gets_a_task(server):
    [oids] = server.run("SELECT 'plain'::regclass::oid, 'm'::regclass::oid, 'w'::regclass::oid", "libc")
    assert [task for task in text_tasks(server, {"libc": oids}) if "libc" in task] == [
        "in the database libc: REFRESH MATERIALIZED VIEW public.m",
        "in the database libc: check that the rows of public.w still satisfy its constraints and partition bounds",
    ]
    assert names(server, "libc", {"libc": oids}) == {"plain"}


SORTED = """
CREATE TYPE pair AS (n int, t text);
CREATE TYPE words AS RANGE (subtype = text, collation = "en-x-icu");
CREATE DOMAIN document AS jsonb;
CREATE TABLE s (n int, t text, d document, ds jsonb[], p pair, w words, m words_multirange, during tstzrange);
CREATE INDEX by_text ON s (t);
CREATE INDEX by_document ON s (d);
CREATE INDEX by_documents ON s (ds);
CREATE INDEX by_pair ON s (p);
CREATE INDEX by_words ON s USING gist (w);
CREATE INDEX by_many_words ON s (m);
CREATE INDEX by_elements ON s USING gin (ds);
CREATE INDEX by_bounds ON s USING gist (m);
CREATE INDEX by_blocks ON s USING brin (w);
CREATE INDEX by_predicate ON s (n) WHERE t < 'm';
CREATE INDEX by_row ON s (n) WHERE (t, n) < ('m', 1);
CREATE INDEX by_filter ON s (n) WHERE d > '"m"';
CREATE INDEX by_number ON s (n) WHERE n > 0;
CREATE INDEX by_bytes ON s (n, t COLLATE "C", during) INCLUDE (t, d);
CREATE INDEX by_keys ON s USING gin (d);
"""
BY_RANGES = {"words", "many_words", "bounds", "blocks"}


@pytest.mark.parametrize(
    ("database", "indexes"),
    [
        (
            "icu",
            {"text", "document", "documents", "elements", "pair", "predicate", "row", "filter", *BY_RANGES},
        ),
        ("libc", BY_RANGES),
    ],
)
def test_another_icu_needs_the_indexes_that_sort_text_inside_other_types(server, database, indexes):
    server.run(SORTED, database)
    found = names(server, database, has_new_icu=True)
    assert {name.removeprefix("by_") for name in found if name.startswith("by_")} == indexes
    assert not [name for name in names(server, database) if name.startswith("by_")]


BOOKINGS = "CREATE TABLE s (during tstzrange, CONSTRAINT by_time EXCLUDE USING gist (during WITH &&));"
DOCUMENT_RANGES = """
CREATE TYPE documents AS RANGE (subtype = jsonb); CREATE TABLE s (r documents); CREATE INDEX by_range ON s (r)
"""


@pytest.mark.parametrize(
    ("database", "schema", "has_text"),
    [("sorted", SORTED, True), ("documents", DOCUMENT_RANGES, True), ("bookings", BOOKINGS, False)],
    ids=["sorted", "documents", "bookings"],
)
def test_the_collation_runbook_rebuilds_at_least_the_same_indexes(server, database, schema, has_text):
    blocks = sections(ROOT / "docs/how-to/troubleshooting.md")["CollationChanged"]
    [script] = [block.text for block in blocks if "REINDEX" in block.text]
    server.run(f"CREATE DATABASE {database} TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en-US'")
    try:
        server.run(schema, database)
        query = script.removeprefix("\\connect shop").replace("\\gexec", "")
        rebuilt = {statement.rpartition("public.")[2] for (statement,) in server.run(query, database)}
        needed = names(server, database, has_new_icu=True)
    finally:
        server.run(f"DROP DATABASE {database}")
    assert rebuilt >= needed
    assert bool(rebuilt) == bool(needed) == has_text
