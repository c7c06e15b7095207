"""Move a table of the scratch copy into the new schema, and cut it off from everything that is live.

The archive then has the new name, and the names of its indexes and sequences cannot collide with live ones. Each change
is recorded with the statement that undoes it, for the user who puts the copy in the original's place.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ha.backup.partial.destination import lend_access
from ha.backup.partial.request import Manifest, Refused, Request
from ha.backup.partial.sessions import Sessions
from ha.loader.archive import read_search_path
from ha.loader.empty_database import install_guard, remove_guard
from ha.loader.ownership import read_ownership
from ha.loader.session import Session, quoted

__all__ = ["choose_table", "isolate_table"]

TABLES = """
SELECT nspname, relname, c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND c.oid >= 16384
AND lower(relname) = lower(%s::name) ORDER BY 1, 2
"""
TREE = """
WITH RECURSIVE tree (id) AS (SELECT %s::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = id)
SELECT id FROM tree
"""
"""A table, followed by its partitions and the tables that inherit from it."""
FACTS = """
SELECT pg_get_userbyid(relowner), nspname, quote_ident(nspname), relpersistence = 'u' AND relkind = 'r',
    (SELECT sum(pg_total_relation_size(id))::bigint FROM unnest(%(tree)s::oid[]) id)
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = (%(tree)s::oid[])[1]
"""
NAMES = "SELECT id::regclass::text FROM unnest(%(tree)s::oid[]) id"
MOVES = """
SELECT format('ALTER %%s %%s.%%I SET SCHEMA %%I', kind, origin::regnamespace, name, %(schema)s),
    format('ALTER %%s %%I.%%I SET SCHEMA %%s;', kind, %(schema)s, name, origin::regnamespace)
FROM (SELECT 'TABLE', relnamespace, relname, oid FROM pg_class WHERE oid = ANY (%(tree)s::oid[])
    UNION ALL SELECT 'STATISTICS', stxnamespace, stxname, oid FROM pg_statistic_ext
    WHERE stxrelid = ANY (%(tree)s::oid[])) moved (kind, origin, name, id) ORDER BY kind DESC, id
"""
LINKS = """
SELECT conrelid::regclass::text AS changed, format('DROP CONSTRAINT %%I', conname) AS change, 1 AS turn
FROM pg_constraint WHERE contype = 'f' AND conparentid = 0 AND (
    conrelid = ANY (%(tree)s::oid[]) AND confrelid <> ALL (%(tree)s::oid[])
    OR ARRAY[conrelid, confrelid] && ARRAY(SELECT relid::oid FROM pg_partition_ancestors((%(tree)s::oid[])[1])
                                           WHERE relid <> ALL (%(tree)s::oid[])))
UNION ALL
SELECT (CASE WHEN relispartition THEN inhparent ELSE inhrelid END)::regclass::text,
    CASE WHEN relispartition THEN 'DETACH PARTITION ' || inhrelid::regclass
        ELSE 'NO INHERIT ' || inhparent::regclass END, 2
FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid
WHERE inhrelid = ANY (%(tree)s::oid[]) AND inhparent <> ALL (%(tree)s::oid[])
ORDER BY turn
"""
"""The changes that cut the table's links to other tables. With those links, the load would attach it to live tables."""
PARENTS = """
SELECT CASE WHEN relispartition
    THEN format('ALTER TABLE %%s ATTACH PARTITION %%s %%s;', inhparent::regclass, inhrelid::regclass,
        pg_get_expr(relpartbound, c.oid))
    ELSE format('ALTER TABLE %%s INHERIT %%s;', inhrelid::regclass, inhparent::regclass) END
FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid
WHERE inhrelid = ANY (%(tree)s::oid[]) AND inhparent <> ALL (%(tree)s::oid[]) ORDER BY inhrelid, inhseqno
"""
FOREIGN_KEYS = """
SELECT format('ALTER TABLE %%s %%sADD CONSTRAINT %%I %%s', conrelid::regclass,
        CASE WHEN NOT is_crossing THEN format('DROP CONSTRAINT IF EXISTS %%I, ', conname) END,
        conname, pg_get_constraintdef(oid)),
    format('COMMENT ON CONSTRAINT %%I ON %%s IS ', conname, conrelid::regclass)
        || quote_literal(obj_description(oid, 'pg_constraint')) || ';'
FROM pg_constraint,
    LATERAL (SELECT (conrelid = ANY (%(tree)s::oid[])) <> (confrelid = ANY (%(tree)s::oid[]))) link (is_crossing)
WHERE contype = 'f' AND conparentid = 0 AND (is_crossing OR confrelid <> ALL (%(tree)s::oid[])
    AND confrelid IN (SELECT relid::oid FROM pg_partition_ancestors((%(tree)s::oid[])[1]))) ORDER BY 1
"""
"""The keys from and to other tables. Dropping a partition also drops those to its parents, but detaching does not."""
PUBLICATIONS = """
SELECT format('ALTER PUBLICATION %%I ADD TABLE ONLY %%s%%s%%s;', pubname, prrelid::regclass,
    (SELECT ' (' || string_agg(quote_ident(attname), ', ' ORDER BY attnum) || ')' FROM pg_attribute
        WHERE attrelid = prrelid AND attnum = ANY (prattrs)),
    ' WHERE (' || pg_get_expr(prqual, prrelid) || ')')
FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid WHERE prrelid = ANY (%(tree)s::oid[]) ORDER BY 1
"""
ACTIONS = """
SELECT id, format('%%s %%I', kind, name), CASE state WHEN 'A' THEN 'ALWAYS ' WHEN 'R' THEN 'REPLICA ' ELSE '' END
FROM (SELECT tgrelid, 'TRIGGER', tgname, tgenabled FROM pg_trigger WHERE NOT tgisinternal
    UNION ALL SELECT ev_class, 'RULE', rulename, ev_enabled FROM pg_rewrite) actions (id, kind, name, state)
WHERE id = ANY (%(tree)s::oid[]) AND state <> 'D' ORDER BY 1, 2
"""
"""The triggers and rules that are enabled. In the copy they would change live tables and large objects."""
PARTS = """
WITH RECURSIVE parts (catalog, id) AS (
    SELECT 'pg_class'::regclass::oid, unnest(%(tree)s::oid[])
    UNION SELECT classid, objid FROM pg_depend JOIN parts ON (refclassid, refobjid) = (catalog, id)
    WHERE deptype IN ('a', 'i'))
"""
"""The tables, and all that is dropped with them without CASCADE."""
NEEDS = """
SELECT DISTINCT type, object_names, object_args
FROM parts JOIN pg_depend ON (classid, objid) = (catalog, id),
    pg_identify_object_as_address(refclassid, refobjid, refobjsubid)
WHERE deptype = 'n' AND refobjid >= 16384 AND refclassid <> 'pg_namespace'::regclass
AND (refclassid, refobjid) NOT IN (TABLE parts) ORDER BY 1, 2, 3
"""
LEFT_OUT = """
SELECT DISTINCT pg_describe_object(classid, objid, objsubid) || ', which depends on the table'
FROM parts JOIN pg_depend ON (refclassid, refobjid) = (catalog, id)
WHERE deptype = 'n' AND (classid, objid) NOT IN (TABLE parts)
AND NOT EXISTS (SELECT FROM pg_constraint c WHERE (c.tableoid, c.oid) = (classid, objid) AND contype = 'f')
AND NOT EXISTS (SELECT FROM pg_rewrite r WHERE (r.tableoid, r.oid) = (classid, objid) AND rulename = '_RETURN')
UNION SELECT 'the rows of the unlogged table ' || oid::regclass FROM pg_class
WHERE oid = ANY (%(tree)s::oid[]) AND relkind = 'r' AND relpersistence = 'u'
UNION SELECT DISTINCT 'the use of the tablespace ' || spcname
FROM pg_class c JOIN pg_tablespace t ON t.oid = reltablespace
WHERE (c.tableoid, c.oid) IN (TABLE parts)
UNION SELECT format('large objects that the column %%I refers to; --database restores them', attname)
FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
WHERE attrelid = ANY (%(tree)s::oid[]) AND attnum > 0 AND 'oid'::regtype IN (t.oid, typbasetype, typelem)
AND EXISTS (SELECT FROM pg_largeobject_metadata)
UNION SELECT format('that %%s only inherited its columns; after INHERIT, it keeps those that its parent drops',
    inhrelid::regclass)
FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid
WHERE inhrelid = ANY (%(tree)s::oid[]) AND inhparent <> ALL (%(tree)s::oid[]) AND NOT relispartition
ORDER BY 1
"""
VIEWS = """
, reads (reader, catalog, id) AS (
    SELECT DISTINCT ev_class, refclassid, refobjid
    FROM pg_rewrite r JOIN pg_depend ON (classid, objid) = (r.tableoid, r.oid)
    WHERE rulename = '_RETURN' AND deptype = 'n' AND refobjid <> ev_class),
views (id, depth) AS (
    SELECT reader, 1 FROM reads JOIN parts USING (catalog, id)
    UNION SELECT reader, depth + 1 FROM reads JOIN views USING (id)
    WHERE catalog = 'pg_class'::regclass AND depth < 100)
SELECT format(E'%%s, which depends on the table. This creates it again, without privileges:\\n'
        'CREATE %%2$s %%3$s%%4$s AS\\n%%5$s%%6$s;\\nALTER %%2$s %%3$s OWNER TO %%7$I;',
    pg_describe_object(c.tableoid, c.oid, 0), CASE relkind WHEN 'm' THEN 'MATERIALIZED VIEW' ELSE 'VIEW' END,
    c.oid::regclass,
    (SELECT ' WITH (' || string_agg(format('%%I = %%L', option_name, option_value), ', ') || ')'
        FROM pg_options_to_table(reloptions)),
    rtrim(pg_get_viewdef(c.oid), ';'), CASE relkind WHEN 'm' THEN ' WITH NO DATA' END, pg_get_userbyid(relowner))
FROM (SELECT id, max(depth) AS depth FROM views GROUP BY id) found JOIN pg_class c ON c.oid = id ORDER BY depth, id
"""
"""The views that DROP TABLE ... CASCADE drops, each after those that it reads. Views can form a cycle.

A materialized view stays empty, because filling it would run its query with the rights of whoever pastes this.
"""
ENTER = """
SELECT format('GRANT USAGE ON SCHEMA %%s TO %%I', relnamespace::regnamespace, %s) FROM pg_class WHERE oid = %s::regclass
"""
USERS_FUNCTIONS = """
SELECT FROM pg_proc JOIN pg_roles r ON r.oid = proowner WHERE NOT rolsuper AND provolatile <> 'v' LIMIT 1
"""
"""Attaching a partition and validating a foreign key plan expressions, which evaluates such functions."""


def isolate_table(sessions: Sessions, inside: Session, request: Request) -> Manifest:
    """Isolate the table and its partitions. Return the manifest, without the archive's contents and the digests."""
    oid = choose_table(request, inside.rows(TABLES, (request.table,)))
    values = {"tree": inside.column(TREE, (oid,)), "schema": request.new_name}
    [(owner, schema, origin, is_unlogged, size)] = inside.rows(FACTS, values)
    if is_unlogged:
        raise Refused(f"{request.table!r} was an unlogged table, whose rows are in no backup")
    if schema == request.new_name:
        raise Refused(
            f"the table was in the schema {schema!r} at {request.at}; choose another name with --as"
        )
    if inside.rows("SELECT FROM pg_namespace WHERE nspname = %s", (request.new_name,)):
        # The live database no longer has this schema, which may have been an earlier copy.
        inside.run("ALTER SCHEMA {} RENAME TO {}", request.new_name, f"{request.role}.former")
    # These name the tables as they were before the move.
    names = dict(zip(values["tree"], inside.column(NAMES, values), strict=True))
    keys, moves = inside.rows(FOREIGN_KEYS, values), inside.rows(MOVES, values)
    links = [*inside.column(PARENTS, values), *(f"{key};" for key, _ in keys)]
    rest = [*(comment for _, comment in keys if comment), *inside.column(PUBLICATIONS, values)]
    left_out = inside.column(PARTS + LEFT_OUT, values) + inside.column(PARTS + VIEWS, values)
    inside.run("CREATE SCHEMA {}", request.new_name)
    for move, _ in moves:
        inside.rows(move)
    ownership = read_ownership(inside, request.new_name)
    path = read_search_path(inside, owner, [schema])
    lend_access(inside, request.role, owner, inside.rows(PARTS + NEEDS, values))
    actions = _cut_off(sessions, inside, request, values, path)
    enable = [f"ALTER TABLE ONLY {names[table]} ENABLE {mode}{action};" for table, action, mode in actions]
    back = [*(undo for _, undo in moves), *enable, *links, *rest]
    caution = f"that SQL can run users' functions with your rights. Unless you trust them, log in as {owner} for it."
    return Manifest(
        owner,
        size,
        search_path=path,
        ownership=ownership,
        left_out=left_out,
        put_back=["BEGIN;", *back, f"DROP SCHEMA {quoted(request.new_name)};", "COMMIT;"],
        caution=caution if links and inside.rows(USERS_FUNCTIONS) else "",
        tables=inside.column(NAMES, values),
        origin=origin,
        needs=inside.rows(PARTS + NEEDS, values),
    )


def choose_table(request: Request, similar: Sequence[tuple[str, str, int]]) -> int:
    """Return the requested table's OID, given the schemas, names and OIDs of candidates. Raises Refused."""
    found = {
        schema: oid
        for schema, name, oid in similar
        if name == request.table and request.schema in ("", schema)
    }
    if len(found) == 1 or "public" in found:
        return found.get("public") or next(iter(found.values()))
    if found:
        raise Refused(
            f"the schemas {', '.join(found)} each have {request.table!r}: write DATABASE.SCHEMA.TABLE"
        )
    wanted = ".".join(filter(None, (request.schema, request.table)))
    others = ", ".join(f"{schema}.{name}" for schema, name, _ in similar)
    advice = f"it had {others}" if others else "check the name, or choose a time before the table was dropped"
    raise Refused(f"the database {request.database!r} had no table {wanted!r} at {request.at}; {advice}")


def _cut_off(
    sessions: Sessions, inside: Session, request: Request, values: dict[str, Any], path: Sequence[str]
) -> list[Any]:
    """Hand the tables to the temporary role, cut their links, and disable their triggers and rules. Return those."""
    names = dict(zip(values["tree"], inside.column(NAMES, values), strict=True))
    links = inside.rows(LINKS, values)
    for table in {*names.values(), *(table for table, _, _ in links)}:
        inside.rows(f"ALTER TABLE {table} OWNER TO {quoted(request.role)}")
        inside.run_generated(ENTER, (request.role, table))
    install_guard(inside, sessions.loader)
    # Not as the superuser, because detaching a partition evaluates the expressions of the partition key.
    with sessions.as_loader(request.database, path) as session:
        for table, change, _ in links:
            session.rows(f"ALTER TABLE {table} {change}")
        # Detaching has removed the triggers that came from the parent, and attaching creates them again.
        actions = inside.rows(ACTIONS, values)
        for table, action, _ in actions:
            session.rows(f"ALTER TABLE ONLY {names[table]} DISABLE {action}")
    remove_guard(inside, sessions.loader)
    return actions
