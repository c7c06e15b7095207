"""What must be rebuilt after an upgrade, on a real server."""

import pytest

from ha.upgrade.remaining_tasks import text_tasks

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


def test_only_what_depends_on_text_rules_outside_libc_is_listed(server):
    tasks = [task.removeprefix("in the database icu: ") for task in text_tasks(server, {})]
    assert tasks == [
        *(f"REINDEX INDEX CONCURRENTLY public.{name}" for name in ("search", "trigram", "wrapped")),
        "REINDEX INDEX public.once",
        f"as the role postgres: {RECOMPUTE}",
        "recompute the tsvector column filled of public.w",
        "REFRESH MATERIALIZED VIEW public.m",
    ]
    for statement in (*tasks[:4], RECOMPUTE, tasks[-1]):
        server.run(statement, "icu")


def test_each_relation_that_pg_upgrade_warns_about_gets_a_task(server):
    [oids] = server.run("SELECT 'plain'::regclass::oid, 'm'::regclass::oid, 'w'::regclass::oid", "libc")
    assert [task for task in text_tasks(server, {"libc": oids}) if "libc" in task] == [
        "in the database libc: REINDEX INDEX CONCURRENTLY public.plain",
        "in the database libc: REFRESH MATERIALIZED VIEW public.m",
        "in the database libc: check that the rows of public.w still satisfy its constraints and partition bounds",
    ]
