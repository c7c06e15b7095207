"""Send PostgreSQL's regression database through partial restores: `python3 -m e2e.regression.restores SUITE`.

SUITE is the folder of the regression tests. This runs its own servers, and exits with 1 if a copy differs.
"""

from __future__ import annotations

import difflib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from ha.backup.partial.request import Refused
from ha.backup.tests.partial_restore_servers import Servers, dump, sql, two_servers
from ha.tests.local_postgres import BINARIES, local_postgres

NAME = "regression"
USER = "postgres" if os.getuid() == 0 else None
"""PostgreSQL refuses to run as root."""
FOR_SUPERUSERS = """
SELECT format('DROP %s IF EXISTS %s CASCADE', type, identity) FROM (
    SELECT p.tableoid, p.oid FROM pg_proc p JOIN pg_language l ON l.oid = prolang
        WHERE prokind <> 'a' AND (NOT lanpltrusted OR proleakproof OR prosupport <> 0)
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = p.tableoid AND objid = p.oid AND deptype = 'i')
    UNION ALL SELECT tableoid, oid FROM pg_proc WHERE prokind = 'a' AND oid IN
        (SELECT aggfnoid FROM pg_aggregate WHERE aggtranstype = 'internal'::regtype)
    UNION ALL SELECT tableoid, oid FROM pg_type WHERE NOT typisdefined
    UNION ALL SELECT tableoid, oid FROM pg_cast WHERE castmethod = 'b'
    UNION ALL SELECT tableoid, oid FROM pg_opfamily
    UNION ALL SELECT tableoid, oid FROM pg_am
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


def build(suite: Path, data: Path) -> None:
    """Create a data directory with the regression database, and a copy of that database as the backup."""
    programs = BINARIES[-1].parent
    options = "--no-sync", "--locale=C", "--encoding=UTF8", "--username=postgres", "--auth=trust"

    def initdb(folder: Path) -> None:
        subprocess.run(
            [programs / "initdb", *options, folder], user=USER, check=True, stdout=subprocess.DEVNULL
        )

    with local_postgres(initdb) as server:
        regress: list[str | Path] = [
            *(programs.parent / "lib/pgxs/src/test/regress/pg_regress", f"--bindir={programs}"),
            *(f"--host={server.folder}", f"--port={server.port}", "--user=postgres", "--max-connections=2"),
            *(f"--inputdir={suite}", f"--dlpath={suite}", f"--schedule={suite}/parallel_schedule"),
        ]
        # Only the objects matter here, not whether each test prints what it should.
        assert (
            subprocess.run(
                regress, cwd=server.folder, user=USER, stdout=subprocess.DEVNULL, check=False
            ).returncode
            < 2
        )
        sql(server, "postgres", f"CREATE DATABASE {NAME}_backup TEMPLATE {NAME}")
        copy = ["pg_basebackup", f"--host={server.folder}", f"--port={server.port}", "--username=postgres"]
        subprocess.run(
            [programs / copy[0], *copy[1:], "--checkpoint=fast", "--no-sync", "-D", data], check=True
        )


def copy_data(data: Path, target: Path) -> None:
    """Copy a data directory for a server."""
    shutil.copytree(data, target)
    if USER:
        subprocess.run(["chown", "-R", USER, target], check=True)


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


def differences(expected: list[str], found: list[str]) -> list[str]:
    """Return the lines that only one of two dumps has."""
    if expected == found:
        return []
    return [line for line in difflib.unified_diff(expected, found, n=0, lineterm="") if line[0] in "+-"][2:]


def restore_tables(servers: Servers) -> Iterator[str]:
    """Replace one table of each kind with its copy, by the printed SQL. Yield what is wrong."""
    live = servers.live
    tables = sql(live, NAME, f"SET search_path = pg_catalog; {KINDS}")
    assert tables
    for schema, name, table in tables:
        sql(live, "postgres", f"DROP DATABASE {NAME}")
        sql(live, "postgres", f"CREATE DATABASE {NAME} TEMPLATE {NAME}_backup")
        before = dump(live, NAME, "--schema-only")
        sql(live, NAME, f"DROP TABLE {table} CASCADE")
        try:
            manifest = servers.restore("back", name, NAME, schema=schema, allow_publication=True)
        except Refused as refusal:
            print(f"{table}: refused: {refusal}", flush=True)
            if not any(why in str(refusal) for why in ("nothing was copied", "no longer exists", "unlogged")):
                yield f"{table} was refused too late: {refusal}"
            continue
        sql(live, NAME, " ".join(manifest.put_back))
        changed = differences(before, dump(live, NAME, "--schema-only"))
        lost = [
            what for what in manifest.left_out if not what.startswith(("the foreign key", "the effect of"))
        ]
        print(f"{table}: {len(changed)} lines differ, {len(lost)} things are not restored", flush=True)
        if servers.differences or (changed and not lost):
            yield f"{table} differs: {servers.differences} {changed}"


def restore_database(servers: Servers) -> Iterator[str]:
    """See the database refused, drop what only a superuser can create, and restore it. Yield what is wrong."""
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


def main(suite: Path) -> int:
    """Run the restores, and print what is wrong."""
    with TemporaryDirectory() as folder:
        data = Path(folder, "data")
        build(suite, data)
        with two_servers(partial(copy_data, data)) as servers:
            wrong = [*restore_tables(servers), *restore_database(servers)]
    print("\n".join(wrong) or "every copy is equal")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
