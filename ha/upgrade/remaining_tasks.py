"""List what an upgrade makes outdated: indexes, which the agent rebuilds, and stored values and extensions.

An index that was built with other rules for case, word boundaries or sorting silently misses rows. From PostgreSQL 18
on, full-text search and pg_trgm follow the database's locale provider instead of libc. Each major version also has a
newer Unicode version for the builtin provider, and may come with another ICU.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from ha.postgres.server import Server
from ha.upgrade.checks import databases, in_each_database, query_catalog

__all__ = [
    "ICU_VERSION",
    "Index",
    "icu_version",
    "stale_indexes",
    "stale_values",
    "tasks_after_upgrade",
    "text_tasks",
]

TEXT_RULES = r"""
WITH here AS (
    SELECT datlocprovider <> 'c' AS has_new_rules FROM pg_database WHERE datname = current_database()
), sensitive AS (
    -- The catalogs do not show what a user's function does, so it counts too. OIDs below 16384 are initdb's.
    SELECT f.oid FROM pg_proc f JOIN pg_language l ON l.oid = f.prolang, here
    WHERE has_new_rules AND (
        f.prorettype IN ('tsvector'::regtype, 'tsquery'::regtype) OR f.probin ~ '/(pg_trgm|citext|ltree)$'
        OR f.proname ~ '^(lower$|upper$|initcap$|ts_|regexp_|(text|bpchar|name)(ic|regex))'
            AND 'text'::regtype = ANY (f.proargtypes)
        OR f.oid >= 16384 AND l.lanname NOT IN ('c', 'internal'))
), expression AS (
    SELECT 'pg_index' AS catalog, indexrelid AS id, concat(indexprs, indpred) AS tree FROM pg_index
    UNION ALL SELECT 'pg_attrdef', oid, adbin::text FROM pg_attrdef
), affected AS (
    SELECT catalog, id FROM expression, regexp_matches(tree, ':(?:op)?funcid (\d+)', 'g') AS called (ids)
    WHERE ids[1]::oid IN (SELECT oid FROM sensitive)
    UNION SELECT 'pg_index', indexrelid FROM pg_index JOIN pg_opclass c ON c.oid = ANY (indclass)
    WHERE c.opcfamily IN (SELECT amprocfamily FROM pg_amproc WHERE amproc::oid IN (SELECT oid FROM sensitive))
    UNION SELECT 'pg_index', unnest(%(warned)s::oid[])
), relation AS (
    SELECT oid, oid::regclass::text AS name, relkind, relowner::regrole::text AS owner FROM pg_class
    WHERE oid >= 16384 AND relpersistence <> 't'
)
"""
TEXT_INDEXES = f"{TEXT_RULES} SELECT id FROM affected WHERE catalog = 'pg_index'"
TEXT_TASKS = f"""{TEXT_RULES}, task (step, text) AS (
    -- An UPDATE recomputes a generated column only if it assigns to a column that the expression reads.
    SELECT 1, concat(
        'as the role ', owner, ': UPDATE ONLY ', name, ' SET ', source, ' = ', source,
        ' WHERE ', quote_ident(attname), '::text IS DISTINCT FROM (', pg_get_expr(adbin, adrelid), ')::text')
    FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) JOIN relation r ON r.oid = adrelid,
    LATERAL (
        SELECT min(quote_ident(s.attname)) AS source FROM pg_depend
        JOIN pg_attribute s ON (s.attrelid, s.attnum) = (refobjid, refobjsubid)
        WHERE (classid, objid, refclassid) = ('pg_attrdef'::regclass, d.oid, 'pg_class'::regclass)
          AND s.attgenerated = '' AND s.attidentity <> 'a'
    ) AS read
    WHERE relkind = 'r' AND attgenerated = 's' AND source IS NOT NULL
      AND d.oid IN (SELECT id FROM affected WHERE catalog = 'pg_attrdef')
    UNION ALL SELECT 2, concat('recompute the tsvector column ', quote_ident(attname), ' of ', name)
    FROM pg_attribute JOIN relation ON oid = attrelid, here
    WHERE has_new_rules AND relkind = 'r' AND atttypid = 'tsvector'::regtype AND attgenerated = ''
    UNION ALL SELECT 3, 'REFRESH MATERIALIZED VIEW ' || name FROM relation, here
    WHERE relkind = 'm' AND (oid = ANY (%(warned)s::oid[]) OR has_new_rules
        AND oid IN (SELECT attrelid FROM pg_attribute WHERE atttypid = 'tsvector'::regtype))
    UNION ALL SELECT 4, concat('check that the rows of ', name, ' still satisfy its constraints and partition bounds')
    FROM relation WHERE relkind IN ('r', 'p') AND oid = ANY (%(warned)s::oid[])
)
SELECT text FROM task ORDER BY step, text
"""
OUTDATED = """
SELECT 'ALTER EXTENSION ' || quote_ident(name) || ' UPDATE' FROM pg_available_extensions
WHERE installed_version <> default_version
"""
ICU_VERSION = "SELECT pg_collation_actual_version(oid) FROM pg_collation WHERE collname = 'und-x-icu'"
ICU_INDEXES = r"""
WITH RECURSIVE icu AS (
    SELECT c.oid FROM pg_collation c, pg_database
    WHERE datname = current_database() AND 'i' = CASE collprovider WHEN 'd' THEN datlocprovider ELSE collprovider END
), part (whole, type, collate_by) AS (
    SELECT reltype, atttypid, attcollation FROM pg_class JOIN pg_attribute ON attrelid = oid WHERE attnum > 0
    UNION ALL SELECT oid, greatest(typelem, typbasetype), typcollation FROM pg_type
    UNION ALL SELECT unnest(ARRAY[rngtypid, rngmultitypid]), rngsubtype, rngcollation FROM pg_range
    -- GiST and BRIN indexes can store any range as the type anyrange.
    UNION ALL SELECT 'anyrange'::regtype, rngtypid, 0 FROM pg_range
    -- jsonb compares its strings by the database's collation, which has the OID 100.
    UNION ALL SELECT 'jsonb'::regtype, 0, 100
), sorted (type) AS (
    SELECT whole FROM part WHERE collate_by IN (TABLE icu) AND whole <> 0
    UNION SELECT whole FROM part JOIN sorted USING (type) WHERE whole <> 0
)
SELECT indexrelid FROM pg_index WHERE indcollation::oid[] && ARRAY(TABLE icu)
UNION SELECT indexrelid
FROM pg_index, regexp_matches(concat(indexprs, indpred), ':inputcollid (\d+)', 'g') AS used (ids)
WHERE ids[1]::oid = ANY (ARRAY(TABLE icu))
UNION SELECT indexrelid FROM pg_index JOIN pg_depend ON (classid, objid) = ('pg_class'::regclass, indexrelid)
JOIN pg_attribute ON (refclassid, refobjid, refobjsubid) = ('pg_class'::regclass, attrelid, attnum)
WHERE num_nonnulls(indexprs, indpred) > 0 AND attcollation = ANY (ARRAY(TABLE icu) || 0::oid) AND atttypid IN (
    TABLE sorted UNION SELECT oid FROM pg_type WHERE typcollation <> 0)
UNION SELECT indexrelid FROM pg_index
JOIN pg_attribute ON attrelid = indexrelid AND attnum <= indnkeyatts AND attcollation = 0
JOIN pg_opclass o ON o.oid = indclass[attnum - 1] JOIN pg_am am ON am.oid = opcmethod
WHERE amname <> 'hash' AND (amname <> 'gin' OR opcname = 'array_ops') AND atttypid IN (TABLE sorted)
"""
"""An index shows no collation for jsonb, or for the text in a composite type or a range, so the types are searched.

An expression or a predicate counts if it uses such a column. The cases are a UNION, because OR would
search the types again for each index.
"""
DESCRIBE = """
SELECT oid, oid::regclass::text, relpages::bigint * current_setting('block_size')::int FROM pg_class
WHERE oid >= 16384 AND relkind = 'i' AND relpersistence <> 't' AND oid IN ({}) ORDER BY 2
"""


class Index(NamedTuple):
    """An index. `size` is an estimate in bytes."""

    oid: int
    name: str
    size: int


def _task(database: str, text: str) -> str:
    return f"in the database {database}: {text}"


def stale_indexes(
    server: Server, database: str, warned: Mapping[str, Collection[int]], *, has_new_icu: bool = False
) -> list[Index]:
    """Return the indexes that can miss rows on the new version. Raises psycopg2.Error.

    warned: for each database, the OIDs of the relations that pg_upgrade has warned about.
    has_new_icu: the new version has another ICU, which may sort differently. PostgreSQL does not notice that.
    """
    queries = [_with_oids(TEXT_INDEXES, warned.get(database, ())), *[ICU_INDEXES] * has_new_icu]
    query = DESCRIBE.format(" UNION ".join(f"({one})" for one in queries))
    return [Index(*row) for row in query_catalog(server, database, query)]


def text_tasks(server: Server, warned: Mapping[str, Collection[int]]) -> list[str]:
    """Return the stored values that the new version would compute differently. Raises psycopg2.Error."""
    return [
        _task(database, text)
        for database in databases(server)
        for (text,) in query_catalog(server, database, _with_oids(TEXT_TASKS, warned.get(database, ())))
    ]


def stale_values(tasks: Sequence[str]) -> list[str]:
    """Return a message if there are `text_tasks`. The agent cannot do them, because they run users' code."""
    if not tasks:
        return []
    lines = "".join(f"\n  {task}" for task in tasks)
    return [
        "the new version computes some stored values differently, so searches could miss rows: keep the "
        f"applications stopped until you have done this after the upgrade, and add --recompute-later{lines}"
    ]


def _with_oids(query: str, oids: Collection[int]) -> str:
    return query % {"warned": f"ARRAY{sorted(oids)}"}


def icu_version(server: Server) -> str:
    """Return the version of the running server's ICU collations. Raises psycopg2.Error."""
    return "".join(version for (version,) in server.query(ICU_VERSION))


def tasks_after_upgrade(server: Server) -> list[str]:
    """Return the statements that update the extensions, which keep their versions. Raises psycopg2.Error."""
    return [_task(*row) for row in in_each_database(server, OUTDATED)]
