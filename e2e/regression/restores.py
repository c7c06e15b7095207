"""Send PostgreSQL's regression database through partial restores.

Run `python3 -m e2e.regression.restores database`, or `tables [SCHEMA.TABLE ...]`. It exits with 1 if a copy differs.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator, Sequence

import psycopg2

from e2e.regression.database import NAME, copy_data, differences, verdict
from ha.backup.partial.request import Refused
from ha.backup.tests.partial_restore_servers import Servers, dump, sql, two_servers
from ha.tests import local_postgres

START_S = 600
EQUAL = "equal"
BEFORE_THE_COPY = "nothing was copied", "no longer exists", "unlogged"
"""Parts of the refusals that come before anything is loaded."""
FOR_SUPERUSERS = """
SELECT format('DROP %s IF EXISTS %s CASCADE', replace(type, '-', ' '), identity) FROM (
    SELECT p.tableoid, p.oid FROM pg_proc p JOIN pg_language l ON l.oid = prolang
        WHERE prokind <> 'a' AND (NOT lanpltrusted OR proleakproof OR prosupport <> 0)
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = p.tableoid AND objid = p.oid AND deptype = 'i')
    UNION ALL SELECT tableoid, oid FROM pg_proc WHERE prokind = 'a' AND oid IN
        (SELECT aggfnoid FROM pg_aggregate WHERE aggtranstype = 'internal'::regtype)
    UNION ALL SELECT tableoid, oid FROM pg_type WHERE NOT typisdefined
    UNION ALL SELECT tableoid, oid FROM pg_cast WHERE castmethod = 'b'
    UNION ALL SELECT tableoid, oid FROM pg_opfamily
    UNION ALL SELECT tableoid, oid FROM pg_am
    UNION ALL SELECT tableoid, oid FROM pg_transform
    UNION ALL SELECT tableoid, oid FROM pg_foreign_data_wrapper
    UNION ALL SELECT tableoid, oid FROM pg_event_trigger
) objects (catalog, id), pg_identify_object(catalog, id, 0) WHERE id >= 16384
"""
"""Drops what only a superuser can create."""
KINDS = """
SELECT DISTINCT ON (kind) nspname, relname, c.oid::regclass::text
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace,
LATERAL (SELECT ROW(relkind, relispartition, relhassubclass, relhasrules, relrowsecurity, relreplident, reloftype <> 0,
    relpersistence, EXISTS (SELECT FROM pg_inherits WHERE inhrelid = c.oid),
    EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND NOT tgisinternal),
    EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = c.oid),
    EXISTS (SELECT FROM pg_constraint WHERE confrelid = c.oid),
    ARRAY(SELECT DISTINCT contype FROM pg_constraint WHERE conrelid = c.oid AND contype IN ('f', 'x') ORDER BY 1),
    (SELECT max(attidentity::text || attgenerated::text) FROM pg_attribute WHERE attrelid = c.oid))::text
) kinds (kind)
WHERE relkind IN ('r', 'p') AND c.oid >= 16384 ORDER BY kind, relpages DESC, 1, 2
"""
"""Selects the largest table for each combination of features."""
PRUNE = """
DO $$DECLARE name text; BEGIN
  FOR name IN WITH RECURSIVE link (a, b) AS (
      SELECT inhrelid, inhparent FROM pg_inherits UNION SELECT conrelid, confrelid FROM pg_constraint
      WHERE contype = 'f'
    ), kept (id) AS (
      SELECT unnest(ARRAY{}::regclass[])::oid
      UNION SELECT CASE id WHEN a THEN b ELSE a END FROM kept JOIN link ON id IN (a, b))
    SELECT oid::regclass FROM pg_class
    WHERE relkind IN ('r', 'p') AND oid >= 16384 AND oid NOT IN (TABLE kept) ORDER BY oid DESC
  LOOP
    BEGIN EXECUTE 'DROP TABLE IF EXISTS ' || name; EXCEPTION WHEN dependent_objects_still_exist THEN END;
    COMMIT;
  END LOOP;
END$$
"""
"""Drops the tables that have no link to the selected ones, because each restore dumps the catalogs several times."""


def back_up(servers: Servers) -> None:
    """Keep a copy of the database on both servers."""
    for server in (servers.scratch, servers.live):
        sql(server, "postgres", f"CREATE DATABASE {NAME}_backup TEMPLATE {NAME} STRATEGY file_copy")


def reloaded(servers: Servers, database: str) -> list[str]:
    """Return the dump of a database after the superuser has loaded its dump, which rewrites some expressions."""
    live = servers.live
    sql(live, "postgres", "CREATE DATABASE reloaded TEMPLATE template0")
    psql = ["psql", "-qX", f"--host={live.folder}", f"--port={live.port}", "--username=postgres", "reloaded"]
    script = "\n".join(dump(live, database, "--no-publications", "--no-subscriptions"))
    subprocess.run(
        [*psql, "--set=ON_ERROR_STOP=1"], input=script.encode(), stdout=subprocess.DEVNULL, check=True
    )
    found = dump(live, "reloaded")
    sql(live, "postgres", "DROP DATABASE reloaded")
    return found


def restore_table(
    servers: Servers, schema: str, name: str, table: str, before: list[str]
) -> tuple[str, bool]:
    """Drop a table, and put its copy back by the printed SQL. Return the outcome, and whether it is acceptable."""
    live = servers.live
    sql(live, NAME, f"DROP TABLE {table} CASCADE")
    try:
        manifest = servers.restore("back", name, NAME, schema=schema, allow_publication=True)
        sql(live, NAME, " ".join(manifest.put_back))
    except Refused as refusal:
        return f"refused: {refusal}", any(why in str(refusal) for why in BEFORE_THE_COPY)
    except psycopg2.Error as error:
        return f"failed: {error}", False
    if servers.differences:
        return f"differs in {servers.differences}", False
    if not (changed := differences(before, dump(live, NAME, "--schema-only"))):
        return EQUAL, True
    lost = [what.partition("\n")[0] for what in manifest.left_out]
    return f"without {lost}, the schema differs in {changed}", bool(lost)


def restore_tables(servers: Servers, only: Sequence[str]) -> Iterator[str]:
    """Restore one table of each kind, or `only` those of them. Yield what is wrong."""
    live = servers.live
    tables = [
        row for row in sql(live, NAME, f"SET search_path = pg_catalog; {KINDS}") if row[2] in only or not only
    ]
    assert tables
    for server in (servers.scratch, live):
        sql(server, NAME, PRUNE.format([table for _, _, table in tables]))
    back_up(servers)
    before = dump(live, NAME, "--schema-only")
    for schema, name, table in tables:
        outcome, is_acceptable = restore_table(servers, schema, name, table, before)
        print(f"{table}: {outcome}", flush=True)
        if not is_acceptable:
            yield f"{table}: {outcome}"
        if outcome != EQUAL:
            sql(live, "postgres", f"DROP DATABASE {NAME} WITH (FORCE)")
            sql(live, "postgres", f"CREATE DATABASE {NAME} TEMPLATE {NAME}_backup STRATEGY file_copy")


def restore_database(servers: Servers) -> Iterator[str]:
    """See the database refused, drop what only a superuser can create, and restore it. Yield what is wrong."""
    back_up(servers)
    try:
        servers.restore("whole", database=NAME)
        yield "a role without privileges created C functions"
    except Refused as refusal:
        if "nothing was copied" not in str(refusal):
            yield f"the database was refused too late: {refusal}"
    for server, database in ((servers.scratch, NAME), (servers.live, f"{NAME}_backup")):
        for (drop,) in sql(server, database, FOR_SUPERUSERS):
            sql(server, database, drop)
    manifest = servers.restore("whole", database=NAME)
    print(f"the database: {len(manifest.definitions)} objects, not restored: {manifest.left_out}", flush=True)
    yield from servers.differences
    yield from differences(reloaded(servers, f"{NAME}_backup"), dump(servers.live, "whole"))


def main(what: str, *only: str) -> int:
    """Run the restores of "tables" or of the "database", and print what is wrong."""
    # The unit tests' limit is for empty servers.
    local_postgres.START_S = START_S
    with two_servers(copy_data) as servers:
        return verdict(restore_tables(servers, only) if what == "tables" else restore_database(servers))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
